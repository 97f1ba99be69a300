//! The cases in which the checkers of order accept a late message, and how often each has occurred.

use std::collections::BTreeMap;
use std::fmt;

/// A reason for which a message may come after a later one. chaos/README.md has the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Excuse {
    FullDisk,
    Qos0Reconnect,
    CleanSubscriber,
    Timeout,
    StoredLate,
    Backlog,
    OldMessage,
    EarlierSentAgain,
    LaterSentAgain,
    InterruptedWill,
    Subscribe,
    RetainedOrder,
    NewDispatcher,
    Qos0OfMovedKey,
    AbsentMember,
    OtherDispatcher,
}

impl Excuse {
    fn name(self) -> &'static str {
        match self {
            Self::FullDisk => "late by a full disk",
            Self::Qos0Reconnect => "late by a reconnect at QoS 0",
            Self::CleanSubscriber => "late for a clean subscriber",
            Self::Timeout => "late by a timeout",
            Self::StoredLate => "late in the log",
            Self::Backlog => "late in a backlog",
            Self::OldMessage => "late by ten seconds",
            Self::EarlierSentAgain => "late as a repeat",
            Self::LaterSentAgain => "late behind a repeat",
            Self::InterruptedWill => "late behind a will",
            Self::Subscribe => "late during a SUBSCRIBE",
            Self::RetainedOrder => "late by the order of retained messages",
            Self::NewDispatcher => "late by a new dispatcher",
            Self::Qos0OfMovedKey => "late by a moved key at QoS 0",
            Self::AbsentMember => "late by an absent member",
            Self::OtherDispatcher => "late by a reshape with several dispatchers",
        }
    }
}

/// For each excuse, the first deliveries that have needed it.
#[derive(Clone, Debug, Default)]
pub struct Excuses(BTreeMap<Excuse, u64>);

impl Excuses {
    pub(super) fn add(&mut self, excuse: Excuse) {
        *self.0.entry(excuse).or_default() += 1;
    }

    /// Counts violations that the caller accepts, because a disk was full at times that the history does not have.
    pub fn add_full_disk(&mut self) {
        self.add(Excuse::FullDisk);
    }

    /// Name and count of each excuse that was used.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0.iter().map(|(excuse, count)| (excuse.name(), *count))
    }
}

impl fmt::Display for Excuses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<String> = self.counts().map(|(name, count)| format!("{count} {name}")).collect();
        if counts.is_empty() { f.write_str("none") } else { f.write_str(&counts.join(", ")) }
    }
}
