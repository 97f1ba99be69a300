//! After a restore a client may hold Packet Identifiers of QoS 2 that its session does not know. It would take a new message with
//! such an identifier for a repeat, and discard it [MQTT-4.3.3-10]. So a PUBREL precedes each first PUBLISH, and frees the identifier.

/// The releases of one connection. They end when it has used each identifier once.
#[derive(Clone, Copy, Debug, Default)]
// Three bytes are what a session has to spare.
#[repr(Rust, packed)]
pub struct LostIds {
    /// Identifiers that it has still to release.
    left: u16,
    /// Whether the client has answered a release.
    is_answered: bool,
}

impl LostIds {
    /// Those of a new connection, by the window of its session.
    pub fn new(has_lost_ids: bool) -> Self {
        Self { left: if has_lost_ids { u16::MAX } else { 0 }, is_answered: false }
    }

    /// Whether the next identifier has to be released first.
    #[inline]
    pub fn release_next(&mut self) -> bool {
        let is_due = self.left > 0;
        self.left -= u16::from(is_due);
        is_due
    }

    /// A PUBCOMP has come that belongs to no flight.
    pub fn release_answered(&mut self) {
        self.is_answered = true;
    }

    /// Whether the next connection goes on. Some libraries close for a PUBREL that they do not expect, and get no second one.
    pub fn remain(self) -> bool {
        self.left == u16::MAX || self.left > 0 && self.is_answered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_end_with_the_last_identifier_or_with_a_connection_that_has_answered_none() {
        assert!(!LostIds::new(false).release_next() && !LostIds::new(false).remain());
        let mut ids = LostIds::new(true);
        assert!(ids.remain() && ids.release_next() && !ids.remain());
        ids.release_answered();
        assert!(ids.remain());
        assert_eq!((0..70_000).filter(|_| ids.release_next()).count(), 65_534);
        assert!(!ids.remain());
    }
}
