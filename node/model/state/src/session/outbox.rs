//! Tasks of a session group for other groups: publish wills and events, leave shared subscriptions, remove tokens.
//!
//! An entry stays until the other group has committed it, so it takes effect once, also if the leader changes. The
//! number of a will is also its token.

use std::collections::BTreeMap;

use super::event::ConnectionEvent;
use super::key;
use super::op::RequestNumber;
use super::record::Will;
use crate::changes::Changes;

/// All pending tasks, by number.
#[derive(Debug, Default)]
pub struct Outbox {
    entries: BTreeMap<u64, Entry>,
    /// Number of pending wills, by client id.
    wills: BTreeMap<String, usize>,
}

/// One pending task.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Entry {
    /// Client id of the session.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// The task. `None` is a task of a later version: the replica stops.
    #[prost(oneof = "Task", tags = "2, 3, 4, 5")]
    pub task: Option<Task>,
}

/// Kinds of tasks.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Task {
    /// Publish a will in its topic's partition.
    #[prost(message, tag = "2")]
    Will(Box<Will>),
    /// Leave a shared subscription.
    #[prost(message, tag = "3")]
    LeaveShare(LeaveShare),
    /// Remove the tokens of an ended session from a partition.
    #[prost(message, tag = "4")]
    ForgetTokens(ForgetTokens),
    /// Publish a lifecycle event. No CONNACK waits for it.
    #[prost(message, tag = "5")]
    Event(Box<ConnectionEvent>),
}

/// Leave a shared subscription.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LeaveShare {
    /// `$share/name/filter`.
    #[prost(string, tag = "1")]
    pub share: String,
    /// The last request of the client. A later join is kept.
    #[prost(message, required, tag = "2")]
    pub at: RequestNumber,
}

/// Remove the tokens of an ended session from a partition.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ForgetTokens {
    /// Incarnation of the session.
    #[prost(uint64, tag = "1")]
    pub incarnation: u64,
    /// The partition.
    #[prost(uint32, tag = "3")]
    pub partition: u32,
}

impl Outbox {
    /// Adds a task. Its number was never used before.
    pub(super) fn add(&mut self, number: u64, client_id: &str, task: Task, changes: &mut Changes) {
        let entry = Entry { client_id: client_id.to_owned(), task: Some(task) };
        changes.put(key::outbox(number), &entry);
        self.insert(number, entry);
    }

    /// Inserts an entry that is new or was loaded.
    pub(super) fn insert(&mut self, number: u64, entry: Entry) {
        if matches!(entry.task, Some(Task::Will(_))) {
            *self.wills.entry(entry.client_id.clone()).or_default() += 1;
        }
        self.entries.insert(number, entry);
    }

    /// Removes a task that the other group has committed. Returns the client id if it was its last pending will.
    pub(super) fn done(&mut self, number: u64, changes: &mut Changes) -> Option<String> {
        let entry = self.entries.remove(&number)?;
        changes.delete(key::outbox(number));
        if !matches!(entry.task, Some(Task::Will(_))) {
            return None;
        }
        let left = self.wills.get_mut(&entry.client_id)?;
        *left -= 1;
        (*left == 0).then(|| {
            self.wills.remove(&entry.client_id);
            entry.client_id
        })
    }

    /// The entry with this number, if it is pending.
    pub fn get(&self, number: u64) -> Option<&Entry> {
        self.entries.get(&number)
    }

    /// Entries with numbers above `after`, in order.
    pub fn entries_after(&self, after: u64) -> impl Iterator<Item = (u64, &Entry)> {
        self.entries.range(after + 1..).map(|(number, entry)| (*number, entry))
    }

    /// Lowest pending number.
    pub fn lowest_open(&self) -> Option<u64> {
        self.entries.keys().next().copied()
    }

    /// Whether a will of this client id is not committed in its partition yet.
    pub fn holds_will_of(&self, client_id: &str) -> bool {
        self.wills.contains_key(client_id)
    }
}
