//! Log cleaning between the threads: the hub leads a round, and the log reader does its reading, a step at a time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use holdfast_node_base::routing::Partition;
use holdfast_node_state::partition::bundles::{BundleIndex, BundleUpdate};
use holdfast_node_state::partition::dead_letters::LetterCount;
use holdfast_node_state::session::claims::Claim;

use crate::kept_history::{Keeper, KeptHistory};

/// Sessions that a report names.
pub const HOLDERS_MAX: usize = 5;

/// Used part of the available space above which offline sessions make room, with `retention.when_full = "drop_oldest"`. The rest
/// takes the messages until the files shrink.
pub const NEARLY_FULL_PERCENT: u64 = 80;

/// A request of the hub. Each but `End` is answered with a [`CleaningStep`] before the next one is sent.
#[derive(Debug)]
pub enum CleaningRequest {
    /// Further claims of the round.
    Claims(Vec<Claim>),
    /// All claims have come. Begin with this partition.
    Begin(CleaningTask),
    /// Go on with the partition.
    Continue,
    /// The round is over: free its memory.
    End,
}

/// The cleaning of one partition.
#[derive(Clone, Debug)]
pub struct CleaningTask {
    /// The partition.
    pub partition: Partition,
    /// Its index, with all earlier updates.
    pub index: BundleIndex,
    /// How far it may go.
    pub limits: CleaningLimits,
    /// A record that had expired at this group time is not owed. Unit: ms.
    pub expired_at: u64,
    /// Bytes of the log that the estimate reads, about.
    pub sample_bytes: u64,
    /// Bytes of bundles after which it stops.
    pub copy_bytes_max: u64,
}

/// What retention wants of a partition, and what it allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleaningLimits {
    /// No session has a position below this offset.
    pub session_floor: u64,
    /// The offset up to which age and size want the log cut, as far as only sessions prevent that.
    pub wanted_start: u64,
    /// The claims are complete for the offsets below this one.
    pub horizon: u64,
    /// `retention.hard_bytes`; `u64::MAX` if it is unset.
    pub hard_bytes: u64,
    /// The offset at which a log of that size would begin. 0: it fits.
    pub hard_start: u64,
    /// Whether a replica is on a low disk.
    pub is_disk_low: bool,
    /// `None`: a majority of its replicas has room, or refuses messages when it is full.
    pub room: Option<RoomLimits>,
}

/// What a partition may keep while its disks are short of room, with `retention.when_full = "drop_oldest"`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoomLimits {
    /// No integration, consumer group or replay needs the log below this offset, and the claims are complete there.
    pub cut_below: u64,
    /// The limit for [`RoomUse::history_bytes`].
    pub history_bytes_max: u64,
    /// The limit for [`RoomUse::offline_bytes`].
    pub offline_bytes_max: u64,
}

/// The bytes of a log, by what it takes to free them.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RoomUse {
    /// Those that have to stay.
    #[prost(uint64, tag = "1")]
    pub fixed_bytes: u64,
    /// Those that can be freed without a loss.
    #[prost(uint64, tag = "2")]
    pub history_bytes: u64,
    /// Those that are owed only to offline sessions and shared subscriptions.
    #[prost(uint64, tag = "3")]
    pub offline_bytes: u64,
    /// The part of `fixed_bytes` above the horizon. Nobody knows yet whether it is history.
    #[prost(uint64, tag = "4")]
    pub recent_bytes: u64,
}

/// The result of one request.
#[derive(Debug, Default)]
pub struct CleaningStep {
    /// Updates to propose, in order.
    pub updates: Vec<BundleUpdate>,
    /// The owed messages that they give up.
    pub loss: Option<Loss>,
    /// The messages of offline sessions that they leave out. Other sessions keep theirs, so the range does not become a gap.
    pub dropped: Option<Loss>,
    /// The messages of integrations that they leave out, for either reason.
    pub integration_losses: Vec<IntegrationLoss>,
    /// What the partition owes. It comes before the first update.
    pub estimate: Option<OwedEstimate>,
    /// The first group time at which one of the owed records that were read expires, ms.
    pub next_expiry: Option<u64>,
    /// Estimated memory of the claims, in bytes.
    pub claim_bytes: u64,
    /// How far the partition has come.
    pub progress: CleaningProgress,
}

/// How far the cleaning of a partition has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CleaningProgress {
    /// More steps follow.
    #[default]
    Running,
    /// All is done that this round can do.
    Done,
    /// The log could not be read. The next round tries again.
    Failed,
}

/// A session or shared subscription, and how much it is owed.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Holder {
    /// The client id, or `$share/name/filter`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Whether it is a shared subscription.
    #[prost(bool, tag = "2")]
    pub is_shared: bool,
    /// Bytes of its records.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
}

impl Holder {
    /// Adds up the bytes of each name, and returns the largest sums first.
    pub fn largest<'a>(all: impl Iterator<Item = &'a Self>) -> Vec<Self> {
        let mut sums = BTreeMap::new();
        for holder in all {
            *sums.entry((&holder.name, holder.is_shared)).or_default() += holder.bytes;
        }
        let mut largest: Vec<_> = sums
            .into_iter()
            .map(|((name, is_shared), bytes)| Self { name: name.clone(), is_shared, bytes })
            .collect();
        largest.sort_by_key(|holder| std::cmp::Reverse(holder.bytes));
        largest.truncate(HOLDERS_MAX);
        largest
    }
}

/// What one partition owes to the sessions that are behind.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct OwedEstimate {
    /// Bytes of the log.
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
    /// The part of them that is in bundles.
    #[prost(uint64, tag = "2")]
    pub kept_bytes: u64,
    /// Those that are owed most, in this order.
    #[prost(message, repeated, tag = "3")]
    pub holders: Vec<Holder>,
    /// `None`: the partition has no [`RoomLimits`], or no round has measured it since it has them.
    #[prost(message, optional, tag = "4")]
    pub room: Option<RoomUse>,
}

/// The figures of a partition's retention, as its leader reports them.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RetentionReport {
    /// As of the last round.
    #[prost(message, required, tag = "1")]
    pub owed: OwedEstimate,
    /// Bytes of the log.
    #[prost(uint64, tag = "2")]
    pub log_bytes: u64,
    /// `retention.hard_bytes` of the leader; `u64::MAX` if it is unset.
    #[prost(uint64, tag = "3")]
    pub hard_bytes: u64,
    /// Messages in bundles.
    #[prost(uint64, tag = "4")]
    pub kept_messages: u64,
    /// See [`CleanedLog::counted_below`].
    #[prost(uint64, tag = "5")]
    pub counted_below: u64,
    /// See [`CleanedLog::history_start`].
    #[prost(uint64, tag = "11")]
    pub history_start: u64,
    /// `None`: its history is within the limits.
    #[prost(message, optional, tag = "6")]
    pub kept_history: Option<KeptHistory>,
    /// The dead letters that are owed, by source.
    #[prost(btree_map = "string, message", tag = "10")]
    pub dead_letters: BTreeMap<String, LetterCount>,
}

impl RetentionReport {
    /// The owed part of the log. The estimate may be older than the last cut.
    pub fn owed_bytes(&self) -> u64 {
        self.owed.bytes.min(self.log_bytes)
    }

    /// The rest of the log.
    pub fn history_bytes(&self) -> u64 {
        self.log_bytes - self.owed_bytes()
    }

    /// The reader that keeps the whole log beyond its limits, if there is one.
    pub fn range_reader(&self) -> Option<&Keeper> {
        self.kept_history.as_ref().map(|kept| &kept.keeper).filter(|keeper| !keeper.name.is_empty())
    }

    /// The part of the log that stays until consumers read it.
    pub fn held_bytes(&self) -> u64 {
        if self.range_reader().is_some() { self.log_bytes } else { self.owed_bytes() }
    }

    /// The owed bytes as a share of the hard limit.
    pub fn hard_limit_ratio(&self) -> f64 {
        self.owed_bytes() as f64 / self.hard_bytes.max(1) as f64
    }
}

/// Why retention deletes owed messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossCause {
    /// A partition has reached `retention.hard_bytes`.
    HardLimit,
    /// A disk was low. Only events that releases up to 0.6.0 have stored have this cause.
    LowDisk,
    /// The disks of a majority are about to be full, and their sessions are offline.
    DropOldest,
    /// They are beyond a limit of their integration. From feature level 18 on.
    BacklogLimit,
}

impl LossCause {
    /// The cause as the end of a sentence.
    pub fn reason(self) -> &'static str {
        match self {
            Self::HardLimit => "a partition reached retention.hard_bytes",
            Self::LowDisk => "a disk was above storage.low",
            Self::DropOldest => "the disks were nearly full, and retention.when_full is drop_oldest",
            Self::BacklogLimit => "they were beyond backlog_max or backlog_age of their integration",
        }
    }
}

/// Owed messages that retention deletes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The cause.
    pub cause: LossCause,
    /// Their number. Without holders it is an upper bound.
    pub messages: u64,
    /// Those that lose most, in this order. Empty: they are not known.
    pub holders: Vec<Holder>,
}

impl Loss {
    /// Adds a later loss with the same cause.
    pub fn add(&mut self, later: &Self) {
        self.messages += later.messages;
        self.holders = Holder::largest(self.holders.iter().chain(&later.holders));
    }
}

/// Time without a loss that ends a period, so a partition that stays at its limit is one event. Unit: ms.
pub const LOSS_PERIOD_GAP: u64 = 600_000;

/// Messages of one integration that a step of cleaning leaves out. They leave no gap that the integration could find.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IntegrationLoss {
    /// Its session, and the bytes of the messages.
    pub holder: Holder,
    /// [`LossCause::BacklogLimit`], or [`LossCause::DropOldest`] for a part of [`CleaningStep::dropped`].
    pub cause: LossCause,
    /// Their number.
    pub messages: u64,
    /// From the first of them to the last.
    pub offsets: Range<u64>,
}

/// Losses of one node that have one cause and follow each other closely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LossPeriod {
    /// Group time of the first one, ms.
    pub from: u64,
    /// Group time of the last one, ms.
    pub to: u64,
    /// Their sum.
    pub total: Loss,
}

/// A bundle index as of a cut of its log. Bundles never change, so it is right until the next cut.
#[derive(Debug, Default)]
pub struct IndexAtCut {
    /// The start of the log.
    pub start: u64,
    /// The index.
    pub index: BundleIndex,
}

/// What all threads know of the cleaned part of one partition.
#[derive(Debug, Default)]
pub struct CleanedLog {
    published: RwLock<Arc<IndexAtCut>>,
    counted_below: AtomicU64,
    history_start: AtomicU64,
}

impl CleanedLog {
    /// The index as of the last cut that the hub has applied.
    pub fn index(&self) -> Arc<IndexAtCut> {
        Arc::clone(&self.published.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Publishes the index for a new start of the log.
    pub fn publish(&self, start: u64, index: BundleIndex) {
        *self.published.write().unwrap_or_else(PoisonError::into_inner) =
            Arc::new(IndexAtCut { start, index });
    }

    /// The losses below this offset were counted at their cut, so a session that finds the gap does not count them again.
    pub fn counted_below(&self) -> u64 {
        self.counted_below.load(Ordering::Relaxed)
    }

    /// The offset at which the log would begin if nobody were owed anything.
    pub fn history_start(&self) -> u64 {
        self.history_start.load(Ordering::Relaxed)
    }

    /// Raises [`CleanedLog::history_start`].
    pub fn history_ended(&self, below: u64) {
        self.history_start.fetch_max(below, Ordering::Relaxed);
    }

    /// Raises [`CleanedLog::counted_below`].
    pub fn loss_counted(&self, below: u64) {
        self.counted_below.fetch_max(below, Ordering::Relaxed);
    }
}
