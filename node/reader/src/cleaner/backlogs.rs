//! The backlogs of offline sessions, as far as `retention.when_full = "drop_oldest"` tells them apart. Pure.
//!
//! All Topic Filters with the same offline subscribers form one backlog. So a session has one backlog for the filters that only it
//! has, and a broadcast to a fleet is one more. The cost of a record then follows its filters, and not its sessions.

use std::collections::{BTreeMap, HashMap};

use foldhash::fast::RandomState;

/// The number of a backlog in its round.
pub(super) type BacklogId = u32;

/// Slices in which a sample has to meet a backlog to tell its size. A record of a rarer one stands for those of other backlogs.
const MEETINGS_MIN: usize = 8;
/// Backlogs that are cut to one size, at most. The surplus of more lies all over the log, and to free it would copy most of that.
const LEVELLED_MAX: usize = 256;
/// The newest records of the backlogs may take so many bytes, however little room there is.
const NEWEST_BYTES_KEPT: u64 = 256 * 1024;
/// Where the oldest records go first, a backlog or record stays if the typical one is so many times as large.
const SMALL_DIVISOR: u64 = 4;

/// What the backlogs give up in one partition.
#[derive(Debug, Default)]
pub(super) struct Cutoffs {
    /// The offset below which each of some backlogs gives up its records.
    by_backlog: HashMap<BacklogId, u64, RandomState>,
    /// The offset below which all give up their records of at least `common_bytes_min`.
    common: u64,
    common_bytes_min: u64,
}

impl Cutoffs {
    /// Whether a backlog gives up a record.
    pub(super) fn cuts(&self, backlog: BacklogId, offset: u64, bytes: u64) -> bool {
        let is_common = offset < self.common && bytes >= self.common_bytes_min;
        is_common || self.by_backlog.get(&backlog).is_some_and(|cutoff| offset < *cutoff)
    }

    /// No record is given up from this offset on.
    pub(super) fn end(&self) -> u64 {
        self.by_backlog.values().copied().fold(self.common, u64::max)
    }

    /// Adds the oldest `surplus` bytes of all backlogs, for a log so large that no sample tells them apart.
    pub(super) fn add_common(&mut self, slices: &[Slice], mut surplus: u64) {
        let bytes: u64 = slices.iter().map(|slice| slice.sample.offline_bytes).sum();
        let messages: u64 = slices.iter().map(|slice| slice.sample.offline_messages).sum();
        self.common_bytes_min = bytes / messages.max(1) / SMALL_DIVISOR;
        for slice in slices.iter().take_while(|slice| slice.is_droppable) {
            if surplus == 0 {
                break;
            }
            surplus = surplus.saturating_sub(slice.scaled(slice.sample.offline_bytes));
            self.common = slice.end;
        }
    }

    /// Takes groups of candidates, until `surplus` bytes are given up.
    fn of<'a>(groups: impl Iterator<Item = &'a [&'a Candidate<'a>]>, mut surplus: u64) -> Self {
        let mut cutoffs = Self::default();
        for group in groups {
            if surplus == 0 {
                break;
            }
            for candidate in group {
                surplus = surplus.saturating_sub(candidate.bytes);
                for backlog in candidate.backlogs {
                    let cutoff = cutoffs.by_backlog.entry(*backlog).or_default();
                    *cutoff = candidate.end.max(*cutoff);
                }
            }
        }
        cutoffs
    }
}

/// The owed records among those that an estimate has read. Unit: bytes of topics, properties and payloads.
#[derive(Debug, Default)]
pub(super) struct OwedSample {
    pub(super) bytes: u64,
    /// Of the records that only offline sessions are owed.
    pub(super) offline_bytes: u64,
    pub(super) offline_messages: u64,
    /// By the backlogs that a record is in, in ascending order. Empty unless the backlogs are told apart.
    pub(super) by_backlogs: BTreeMap<Vec<BacklogId>, SampledBytes>,
}

/// Some records of a sample.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SampledBytes {
    pub(super) all: u64,
    /// Of those that only offline sessions are owed.
    pub(super) offline: u64,
}

/// Consecutive offsets with owed records: a region of the log, or the ranges of some bundles.
#[derive(Debug)]
pub(super) struct Slice {
    /// The offset behind the last one.
    pub(super) end: u64,
    /// Estimated bytes of its owed records.
    pub(super) owed_bytes: u64,
    /// Whether its records can be given up. Otherwise somebody needs the whole range.
    pub(super) is_droppable: bool,
    pub(super) sample: OwedSample,
}

impl Slice {
    /// The bytes of the log that some bytes of the sample stand for.
    pub(super) fn scaled(&self, sampled_bytes: u64) -> u64 {
        scaled(self.owed_bytes, sampled_bytes, self.sample.bytes)
    }

    /// The bytes of its sample that are given up with these cutoffs.
    pub(super) fn dropped_bytes(&self, cutoffs: &Cutoffs) -> u64 {
        if self.end <= cutoffs.common {
            return self.sample.offline_bytes;
        }
        let is_cut =
            |backlog: &BacklogId| cutoffs.by_backlog.get(backlog).is_some_and(|cutoff| self.end <= *cutoff);
        let dropped = self.sample.by_backlogs.iter().filter(|(backlogs, _)| backlogs.iter().all(is_cut));
        dropped.map(|(_, bytes)| bytes.offline).sum()
    }
}

/// The records of one slice that are in the same backlogs, and can be given up.
struct Candidate<'a> {
    /// Bytes of the later slices in the smallest of these backlogs.
    depth: u64,
    /// Bytes of all slices in the smallest of them.
    backlog_bytes: u64,
    bytes: u64,
    end: u64,
    backlogs: &'a [BacklogId],
}

/// What a sample has seen of one backlog.
#[derive(Clone, Copy, Default)]
struct SeenBacklog {
    bytes: u64,
    slices: usize,
    /// The end of the slice that was counted last.
    last_end: u64,
}

/// The records that can be given up, in the backlogs whose sizes a sample tells. The oldest come first.
pub(super) struct DropOrder<'a>(Vec<Candidate<'a>>);

impl<'a> DropOrder<'a> {
    /// `slices` are in the order of their offsets. `is_exact`: their samples have all records.
    pub(super) fn new(slices: &'a [Slice], is_exact: bool) -> Self {
        let mut seen: HashMap<BacklogId, SeenBacklog, RandomState> = HashMap::default();
        let smallest = |seen: &HashMap<BacklogId, SeenBacklog, RandomState>, backlogs: &[BacklogId]| {
            backlogs.iter().map(|backlog| seen.get(backlog).map_or(0, |one| one.bytes)).min().unwrap_or(0)
        };
        let mut candidates = Vec::new();
        for slice in slices.iter().rev() {
            for (backlogs, bytes) in &slice.sample.by_backlogs {
                if slice.is_droppable && bytes.offline > 0 {
                    let depth = smallest(&seen, backlogs);
                    let bytes = slice.scaled(bytes.offline);
                    candidates.push(Candidate { depth, backlog_bytes: 0, bytes, end: slice.end, backlogs });
                }
            }
            for (backlogs, bytes) in &slice.sample.by_backlogs {
                for backlog in backlogs {
                    let one = seen.entry(*backlog).or_default();
                    one.bytes += slice.scaled(bytes.all);
                    one.slices += usize::from(std::mem::replace(&mut one.last_end, slice.end) != slice.end);
                }
            }
        }
        let is_known = |backlog: &BacklogId| is_exact || seen[backlog].slices >= MEETINGS_MIN;
        candidates.retain(|candidate| candidate.backlogs.iter().all(is_known));
        candidates
            .iter_mut()
            .for_each(|candidate| candidate.backlog_bytes = smallest(&seen, candidate.backlogs));
        candidates.reverse();
        Self(candidates)
    }

    /// Bytes of all these records.
    pub(super) fn bytes(&self) -> u64 {
        self.0.iter().map(|candidate| candidate.bytes).sum()
    }

    /// The cutoffs that give up `surplus` bytes, of backlogs that may keep `bytes_max` together.
    pub(super) fn cutoffs(&self, surplus: u64, bytes_max: u64) -> Cutoffs {
        let levelled = self.to_one_size(surplus);
        let newest = self.0.iter().filter(|candidate| candidate.depth == 0);
        let do_newest_fit =
            newest.map(|candidate| candidate.bytes).sum::<u64>() <= bytes_max.max(NEWEST_BYTES_KEPT);
        if do_newest_fit && levelled.by_backlog.len() <= LEVELLED_MAX {
            levelled
        } else {
            self.by_age(surplus)
        }
    }

    /// Cuts the largest backlogs to one size (max-min fairness). The newest slice of a backlog stays, and so a single message does.
    fn to_one_size(&self, surplus: u64) -> Cutoffs {
        let mut older: Vec<_> = self.0.iter().filter(|candidate| candidate.depth > 0).collect();
        older.sort_by_key(|candidate| std::cmp::Reverse(candidate.depth));
        Cutoffs::of(older.chunk_by(|one, next| one.depth == next.depth), surplus)
    }

    /// Takes the oldest records of all backlogs but the small ones. That frees the start of the log with hardly a copy.
    fn by_age(&self, surplus: u64) -> Cutoffs {
        let mut by_size: Vec<_> = self.0.iter().collect();
        by_size.sort_unstable_by_key(|candidate| candidate.backlog_bytes);
        let half = self.bytes() / 2;
        let mut passed = 0;
        let median = by_size.into_iter().find(|candidate| {
            passed += candidate.bytes;
            passed > half
        });
        let small_bytes = median.map_or(0, |median| median.backlog_bytes / SMALL_DIVISOR);
        let large: Vec<_> = self.0.iter().filter(|candidate| candidate.backlog_bytes > small_bytes).collect();
        Cutoffs::of(large.chunk_by(|one, next| one.end == next.end), surplus)
    }
}

/// `bytes` times `part` divided by `whole`.
pub(super) fn scaled(bytes: u64, part: u64, whole: u64) -> u64 {
    (u128::from(bytes) * u128::from(part) / u128::from(whole.max(1))) as u64
}
