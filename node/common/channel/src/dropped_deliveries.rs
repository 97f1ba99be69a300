//! The last messages that sessions of this node have passed without a successful delivery, for the trace. They are only in memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};

use holdfast_node_base::cluster_time::{date, date_of};
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_base::routing::hash;
use holdfast_node_state::session::record::Positions;
use serde::{Deserialize, Serialize};

/// Drops that are kept. The oldest one gives way.
const DROPS_MAX: usize = 65_536;
/// The same for the cursors of resumed sessions.
const RESUMED_MAX: usize = 4_096;

/// Why a delivery has ended without success.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DropCause {
    /// A PUBACK or PUBREC had this Reason Code of 0x80 or above.
    Refused(u8),
    /// The message was larger than the Maximum Packet Size of the client.
    TooLarge,
    /// The message had expired.
    Expired,
}

/// One message that a session has passed.
#[derive(Clone, Copy, Debug)]
pub struct DroppedDelivery {
    /// [`hash`] of the client id.
    pub client: u64,
    /// Partition of the message.
    pub partition: u16,
    /// Its offset.
    pub offset: u64,
    /// Group time of the drop, ms.
    pub time: u64,
    /// Its cause.
    pub cause: DropCause,
}

/// What one node knows about the drops of one message.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FoundDrops {
    /// The causes by client id.
    pub causes: BTreeMap<String, DropCause>,
    /// The last date at which a client has resumed its session here before it had read the message, by client id.
    pub unread_at: BTreeMap<String, u64>,
    /// Date from which on the node remembers all drops. Dates are ms since 1970.
    pub remembers_since: u64,
}

/// The cursor with which a session was resumed. No message after it was dropped earlier, so a restart before hides no drop.
#[derive(Debug)]
struct ResumedCursor {
    /// [`hash`] of the client id.
    client: u64,
    /// Group time, ms.
    time: u64,
    next: Positions,
}

/// The drops of one node.
#[derive(Debug)]
pub struct DroppedDeliveries {
    /// The newest first.
    drops: Mutex<VecDeque<DroppedDelivery>>,
    /// The newest first.
    resumed: Mutex<VecDeque<ResumedCursor>>,
    /// Date of the start of the node, ms since 1970.
    started: u64,
}

impl Default for DroppedDeliveries {
    fn default() -> Self {
        Self { drops: Mutex::default(), resumed: Mutex::default(), started: date() }
    }
}

impl DroppedDeliveries {
    /// Notes a drop.
    pub fn add(&self, dropped: DroppedDelivery) {
        let mut drops = self.drops.lock().unwrap_or_else(PoisonError::into_inner);
        drops.truncate(DROPS_MAX - 1);
        drops.push_front(dropped);
    }

    /// Notes the cursor with which a client resumes its session at a group time.
    pub fn add_resumed(&self, client_id: &str, time: u64, next: &Positions) {
        let cursor = ResumedCursor { client: hash(client_id.as_bytes()), time, next: next.clone() };
        let mut resumed = self.resumed.lock().unwrap_or_else(PoisonError::into_inner);
        resumed.truncate(RESUMED_MAX - 1);
        resumed.push_front(cursor);
    }

    /// The drops of a message for some clients.
    pub fn find(&self, client_ids: &[String], message: HistoryPosition) -> FoundDrops {
        let drops = self.drops.lock().unwrap_or_else(PoisonError::into_inner);
        let mut causes = BTreeMap::new();
        for dropped in
            drops.iter().filter(|one| (one.partition, one.offset) == (message.partition, message.offset))
        {
            let client_id = client_ids.iter().find(|id| hash(id.as_bytes()) == dropped.client);
            causes.extend(client_id.map(|id| (id.clone(), dropped.cause)));
        }
        let forgotten_until = drops.get(DROPS_MAX - 1).map_or(0, |oldest| date_of(oldest.time) + 1);
        drop(drops);
        let unread_at = client_ids.iter().filter_map(|id| Some((id.clone(), self.unread_at(id, message)?)));
        FoundDrops {
            causes,
            unread_at: unread_at.collect(),
            remembers_since: self.started.max(forgotten_until),
        }
    }

    fn unread_at(&self, client_id: &str, message: HistoryPosition) -> Option<u64> {
        let client = hash(client_id.as_bytes());
        let is_before_message = |cursor: &&ResumedCursor| {
            cursor.next.get(message.partition.into()).is_none_or(|next| next <= message.offset)
        };
        let resumed = self.resumed.lock().unwrap_or_else(PoisonError::into_inner);
        let last = resumed.iter().filter(|cursor| cursor.client == client).find(is_before_message)?;
        Some(date_of(last.time))
    }
}
