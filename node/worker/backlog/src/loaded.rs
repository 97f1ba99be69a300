//! The records that a reader with a backlog has passed and not got, because earlier ones may lie in other partitions.
//!
//! A dependency on a log is met when the reader has come to a later entry of that proposer there, to a stamp that is
//! [`WAIT_MAX`] later, or to the end.

use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;

use foldhash::fast::RandomState;
use holdfast_log::Entry;
use holdfast_node_base::message::{Awaits, Dependencies, Path, PathPoint, Record, Via};
use holdfast_node_context::environment::Environment;
use holdfast_node_order::{Key, Reorder, Ticket, Wait};
use holdfast_node_session::{Head, Lag};
use holdfast_node_tail::origin::{LogPosition, Origin};

use crate::WAIT_MAX;
use crate::live::{LiveOrder, Source, point_of};

/// Records of one source with the same dependencies.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) source: Source,
    condition: Condition,
    /// Counts the runs of a reader.
    number: u64,
}

#[derive(Debug)]
pub(crate) enum Condition {
    /// Of an entry: its dependencies, and the worker's wait for those that may not have arrived.
    Dependencies {
        awaits: Awaits,
        wait: Wait,
        /// The generation of the lags, and the bytes of the list that were not met in it.
        unmet: Cell<(u64, usize)>,
    },
    /// Of QoS 0: the tails at its arrival, and whether the reader was held for retained messages then.
    Tails { tails: Vec<LogPosition>, was_held: bool },
}

impl Condition {
    pub(crate) fn of_entry(env: &Environment, live: &mut LiveOrder, source: &Source, awaits: Awaits) -> Self {
        let wait = match source {
            Source::Log(_, entry) if awaits != Awaits::Nothing && live.is_recent(env, entry.stamp.get()) => {
                live.wait(env, source, awaits)
            }
            _ => Wait::default(),
        };
        Self::Dependencies { awaits, wait, unmet: Cell::new((u64::MAX, 0)) }
    }
}

impl Run {
    fn bytes(&self) -> usize {
        let tails =
            if let Condition::Tails { tails, .. } = &self.condition { size_of_val(&**tails) } else { 0 };
        size_of::<Self>() + self.source.bytes().len() + tails
    }
}

#[derive(Clone, Debug)]
pub(crate) struct LoadedRecord {
    pub(crate) run: Rc<Run>,
    start: u32,
    /// Its offset in the partition; 0 for QoS 0, which has none.
    offset: u64,
}

impl LoadedRecord {
    #[inline(always)]
    pub(crate) fn decode(&self) -> (Record<'_>, Origin<'_>) {
        self.run.source.record(self.start, self.offset)
    }

    /// `None`: it is of QoS 0.
    #[inline]
    pub(crate) fn position(&self) -> Option<LogPosition> {
        let Source::Log(partition, _) = self.run.source else { return None };
        Some(LogPosition::new(partition, self.offset))
    }
}

/// How far a reader has come on each path.
#[derive(Debug, Default)]
struct Passed {
    /// All entries before these points are passed.
    seen: HashMap<Path, PathPoint, RandomState>,
    /// Rises when a lag begins, because it may begin before what was met.
    generation: u64,
    /// Runs up to this number count as complete.
    given_up: u64,
}

impl Passed {
    /// `lags` are sorted by partition.
    #[inline]
    fn is_complete(&self, run: &Run, lags: &[Lag]) -> bool {
        matches!(&run.condition, Condition::Dependencies { unmet, .. } if unmet.get() == (self.generation, 0))
            || self.check(run, lags)
    }

    fn check(&self, run: &Run, lags: &[Lag]) -> bool {
        let behind = |partition: u16| {
            let lag = &lags[index_of(lags, partition)?];
            (!lag.is_overdue && lag.head != Head::End).then_some(lag)
        };
        match (&run.condition, &run.source) {
            _ if run.number <= self.given_up => true,

            (Condition::Dependencies { awaits, wait, unmet }, Source::Log(_, entry)) if wait.is_over() => {
                let (all, (generation, left)) = (run.source.dependencies().0, unmet.get());
                let mut rest =
                    Dependencies(if generation == self.generation { &all[all.len() - left..] } else { all });
                loop {
                    unmet.set((self.generation, rest.0.len()));
                    let Some(one) = rest.next() else { return true };
                    let (Via::Log(partition), Some(point)) = (one.path.via, one.needed(*awaits)) else {
                        continue;
                    };
                    let is_met = |lag: &Lag| {
                        lag.head > Head::Stamp(entry.stamp.get() + WAIT_MAX)
                            || self.seen.get(&one.path).is_some_and(|seen| *seen > point)
                    };
                    if !behind(partition).is_none_or(is_met) {
                        return false;
                    }
                }
            }
            (Condition::Dependencies { .. }, _) => false,
            (Condition::Tails { tails, was_held }, _) => tails.iter().all(|tail| {
                behind(tail.partition)
                    .is_none_or(|lag| lag.next >= tail.offset || lag.head == Head::Held && !was_held)
            }),
        }
    }
}

/// The index of a partition among sorted lags. Mostly a reader lags in all partitions.
#[inline]
pub(crate) fn index_of(lags: &[Lag], partition: u16) -> Option<usize> {
    match lags.get(usize::from(partition)) {
        Some(lag) if lag.partition == partition => Some(partition.into()),
        _ => lags.binary_search_by_key(&partition, |lag| lag.partition).ok(),
    }
}

/// The loaded records of one reader.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) reorder: Reorder<LoadedRecord>,
    passed: Passed,
    last_run: u64,
    /// Bytes of the runs.
    bytes: usize,
}

impl Loaded {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.reorder.bytes()
    }

    pub(crate) fn new_run(&mut self, source: Source, condition: Condition) -> Rc<Run> {
        self.last_run += 1;
        Rc::new(Run { source, condition, number: self.last_run })
    }

    /// The reader has come to an entry, or with `is_read` to its end.
    pub(crate) fn see(&mut self, partition: u16, entry: &Entry, is_read: bool) {
        let (path, point) = point_of(partition, entry.proposer);
        // An excerpt has no index, and may be followed by another one of its entry.
        let sequence = point.sequence.saturating_add((is_read && entry.index.get() > 0).into());
        self.passed.seen.insert(path, PathPoint { sequence, ..point });
    }

    pub(crate) fn lag_started(&mut self, partition: u16) {
        self.passed.generation += 1;
        self.passed.seen.retain(|path, _| path.via != Via::Log(partition));
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, key: Key, run: &Rc<Run>, start: u32, offset: u64) {
        if Rc::strong_count(run) == 1 {
            self.bytes += run.bytes();
        }
        self.reorder.push(key, LoadedRecord { run: Rc::clone(run), start, offset });
    }

    /// Adds the only record of a run of QoS 0.
    pub(crate) fn push_qos0(&mut self, key: Key, run: &Rc<Run>) {
        self.push(key, run, 0, 0);
    }

    /// The next record of the pass whose turn it is. `is_free` has the last word.
    #[inline]
    pub(crate) fn next(
        &mut self,
        lags: &[Lag],
        is_free: impl Fn(&Key, Option<LogPosition>) -> bool,
    ) -> Option<Ticket> {
        self.reorder
            .next(|key, record| self.passed.is_complete(&record.run, lags) && is_free(key, record.position()))
    }

    #[inline(always)]
    pub(crate) fn remove(&mut self, ticket: Ticket) {
        let LoadedRecord { run, .. } = self.reorder.remove(ticket);
        if Rc::strong_count(&run) == 1 {
            self.bytes -= run.bytes();
        }
    }

    /// Whether the oldest record waits for its paths, which no further record of the backlog can change.
    pub(crate) fn awaits_paths(&self) -> bool {
        let oldest = self.reorder.iter().next().map(|(_, record)| &record.run.condition);
        matches!(oldest, Some(Condition::Dependencies { wait, .. }) if !wait.is_over())
    }

    /// Lets the oldest run count as complete. Returns false if all do already.
    pub(crate) fn give_up_oldest(&mut self) -> bool {
        let oldest = self.reorder.iter().next().map_or(0, |(_, record)| record.run.number);
        let is_left = self.passed.given_up < self.last_run;
        self.passed.given_up = oldest.max(self.passed.given_up + 1).min(self.last_run);
        is_left
    }

    /// Removes all records, and returns those of QoS 0.
    pub(crate) fn clear(&mut self) -> Vec<(Key, LoadedRecord)> {
        let old = std::mem::replace(self, Self { last_run: self.last_run, ..Self::default() });
        old.reorder
            .iter()
            .filter(|(_, record)| record.position().is_none())
            .map(|(key, record)| (key, record.clone()))
            .collect()
    }
}
