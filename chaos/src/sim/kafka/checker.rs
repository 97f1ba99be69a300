//! Compares what Kafka consumers get with the committed log, and their offsets with their commits.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use holdfast_log::Offset;
use holdfast_node_base::message::records;

use crate::sim::node::Node;

/// The view has the topics that begin with one of these.
pub(super) const PREFIXES: [&str; 2] = ["plain/0/", "kept/1/"];
/// A commit may overtake one of its generation that was sent up to so long before, because links delay and repeat calls.
const OVERTAKE_MICROS: u64 = 10_000_000;

/// Key and value by offset.
pub(super) type Records = BTreeMap<u64, (Bytes, Bytes)>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Commit {
    pub(super) offset: u64,
    pub(super) generation: i32,
    pub(super) sent_at: u64,
    pub(super) acknowledged_at: Option<u64>,
}

#[derive(Default)]
pub(super) struct Checker {
    /// Of each partition the records of the view, and the highest end that a replica has had.
    pub(super) logs: BTreeMap<i32, (Records, u64)>,
    /// The first offset of each partition. A reshape commits it for all groups.
    starts: BTreeMap<i32, u64>,
    /// By group and partition.
    pub(super) commits: BTreeMap<(&'static str, i32), Vec<Commit>>,
    /// The offset at which a group was last told to continue, by group and partition.
    resumed: BTreeMap<(&'static str, i32), Option<u64>>,
    pub(super) failures: Vec<String>,
    pub(super) fetched: u64,
}

impl Checker {
    pub(super) fn read_log(&mut self, node: &Node) {
        for partition in node.route.all_partitions() {
            let start = node.route.generation_of(partition).first_offset();
            let (known, end) = self.logs.entry(partition.get().into()).or_insert((Records::new(), start));
            self.starts.insert(partition.get().into(), start);
            for entry in node.reader.read(partition.group(), Offset::new(*end), 1 << 24).unwrap_or_default() {
                let all = (entry.base.get()..).zip(records(&entry.payload));
                let selected =
                    all.filter(|(_, record)| PREFIXES.iter().any(|prefix| record.topic.starts_with(prefix)));
                known.extend(selected.map(|(offset, record)| {
                    (offset, (record.topic.to_owned().into(), record.payload.to_vec().into()))
                }));
                *end = entry.end().get();
            }
        }
    }

    /// A consumer has passed these offsets.
    pub(super) fn check_fetch(&mut self, partition: i32, passed: Range<u64>, got: &Records) {
        let (known, end) = &self.logs[&partition];
        self.fetched += got.len() as u64;
        if passed.end > *end {
            self.failures.push(format!("a consumer has passed uncommitted offsets: {passed:?} of partition {partition}, which ends at {end}"));
        } else if !known.range(passed.clone()).eq(got) {
            self.failures.push(format!(
                "a fetch differs from the log: {passed:?} of partition {partition} has given {:?}",
                got.keys()
            ));
        }
    }

    /// A group has been told where it continues.
    pub(super) fn check_offset(&mut self, key: (&'static str, i32), offset: Option<u64>, asked_at: u64) {
        self.resumed.insert(key, offset);
        let offset = offset.filter(|offset| *offset == 0 || Some(offset) != self.starts.get(&key.1));
        let commits = self.commits.entry(key).or_default();
        let acknowledged =
            || commits.iter().filter(|commit| commit.acknowledged_at.is_some_and(|at| at < asked_at));
        let is_replaced = |old: &Commit| {
            acknowledged().any(|new| {
                new.generation > old.generation
                    || old.acknowledged_at.is_some_and(|at| new.sent_at > at + OVERTAKE_MICROS)
            })
        };
        if !offset.map_or(acknowledged().next().is_none(), |offset| {
            commits.iter().any(|commit| commit.offset == offset && !is_replaced(commit))
        }) {
            self.failures.push(format!(
                "a commit is lost: {key:?} continues at {offset:?} after {:?}",
                acknowledged().next_back()
            ));
        }
    }

    /// Whether a group has committed all records of the view. If the answer to its last commit is lost, only OffsetFetch shows that.
    pub(super) fn has_finished(&self, group: &'static str) -> bool {
        self.logs.iter().all(|(partition, (known, _))| {
            let key = (group, *partition);
            let commits = self.commits.get(&key).into_iter().flatten();
            let mut stored = commits
                .filter_map(|commit| commit.acknowledged_at.map(|_| commit.offset))
                .chain(self.resumed.get(&key).copied().flatten());
            known.keys().next_back().is_none_or(|last| stored.any(|offset| offset > *last))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_without_an_answer_counts_once_the_group_resumes_there() {
        let (mut checker, key) = (Checker::default(), ("group", 0));
        checker.logs.insert(0, (Records::from([(6, Default::default())]), 9));
        let commit = |offset| Commit { offset, generation: 1, sent_at: 10, acknowledged_at: None };
        checker.commits.insert(key, vec![commit(6), commit(7)]);
        let finished = [None, Some(6), Some(7)].map(|resumed| {
            checker.check_offset(key, resumed, 20);
            checker.has_finished("group")
        });
        assert_eq!((finished, checker.has_finished("other")), ([false, false, true], false));
        assert_eq!(checker.failures, Vec::<String>::new());
    }
}
