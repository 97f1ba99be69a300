//! SUBSCRIBEs and UNSUBSCRIBEs of a session that are not answered, as far as they hold up later packets.

use holdfast_node_state::session::record::Positions;

use super::Subscription;

/// Unanswered requests of one session.
#[derive(Debug, Default)]
pub struct OpenRequests {
    /// SUBSCRIBEs and UNSUBSCRIBEs that are not answered.
    pub unanswered: u16,
    /// SUBSCRIBEs among them whose subscriptions have no known start.
    pub unstarted: u16,
    /// Joins of shared subscriptions that hold up publishes until their dispatchers know the member.
    pub joining: u32,
    /// Subscriptions and positions of a resumed session until the subscriptions are in place.
    pub restoring: Option<Box<RestoringSession>>,
}

/// Subscriptions and positions in the record of a resumed session.
#[derive(Debug)]
pub struct RestoringSession {
    /// Subscriptions.
    pub subscriptions: Vec<Subscription>,
    /// Next offset in each partition where the record has one.
    pub positions: Positions,
    /// Offsets above them that it has got.
    pub ahead: Vec<holdfast_node_state::session::order::Ahead>,
}

impl OpenRequests {
    /// Counts a SUBSCRIBE that has arrived.
    pub fn add_subscribe(&mut self) {
        self.unanswered += 1;
        self.unstarted += 1;
    }

    /// Counts an UNSUBSCRIBE that has arrived.
    pub fn add_unsubscribe(&mut self) {
        self.unanswered += 1;
    }

    /// The start of a SUBSCRIBE is known, or it has failed.
    pub fn subscribe_started(&mut self) {
        self.unstarted -= 1;
    }

    /// A SUBACK or UNSUBACK is sent.
    pub fn answered(&mut self) {
        self.unanswered -= 1;
    }
}
