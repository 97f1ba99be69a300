//! The position of a session or shared subscription in a partition in which it does not keep up.

/// A partition in which the session lags.
#[derive(Clone, Copy, Debug)]
pub struct Lag {
    /// Partition.
    pub partition: u16,
    /// Next offset to read.
    pub next: u64,
    /// Whether the log reader was asked for entries.
    pub reading: bool,
    /// The log reader was asked for the messages of all subscriptions up to this offset. Newer subscriptions start
    /// there.
    pub requested_to: u64,
    /// Below this offset the feed of the partition may have been matched without the filters of this reader.
    pub fed_from: u64,
    /// Messages below this offset have waited for the retained ones of a new subscription.
    pub held_to: u64,
    /// What comes next for the reader.
    pub head: Head,
    /// Records below `next` that wait in memory for their turn.
    pub loaded: u32,
    /// Whether the other partitions no longer wait for its read.
    pub is_overdue: bool,
    /// Whether it began at a position of the session's record.
    pub is_resumed: bool,
}

/// What comes next in a partition, from early to late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Head {
    /// It is not read yet.
    Unknown,
    /// An entry with this stamp.
    Stamp(u64),
    /// Messages that wait for the retained ones of a new subscription.
    Held,
    /// Nothing that the worker has got.
    End,
}

impl Lag {
    /// A lag for which the log reader was not asked yet.
    pub fn new(partition: u16, next: u64) -> Self {
        Self {
            partition,
            next,
            reading: false,
            requested_to: u64::MAX,
            fed_from: 0,
            held_to: 0,
            head: Head::Unknown,
            loaded: 0,
            is_overdue: false,
            is_resumed: false,
        }
    }

    /// A lag in a partition that cannot be read yet. The other partitions treat it like one whose read gets no answer.
    pub fn stalled(partition: u16, next: u64) -> Self {
        Self { reading: true, ..Self::new(partition, next) }
    }

    /// Whether its next entry is known, and may be read.
    pub fn is_readable(&self) -> bool {
        !self.reading && matches!(self.head, Head::Stamp(_))
    }
}
