//! The filters of other nodes as a leader keeps them: each as a hash of 96 bits, without its text.
//!
//! A topic is hashed once for each shape in use, and the filters of a fleet have few. Filters of further shapes stay in a trie.
//!
//! Invariant: a set has a filter once, however often it was added. The hash covers the whole filter and has a secret key, so the
//! removal of one filter does not remove another.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;

use holdfast_log::NodeId;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::{ShardedTable, Trie};
use siphasher::sip128::{Hasher128, SipHasher13};

/// Shapes whose filters are hashed.
const SHAPES_MAX: usize = 16;
/// Filters of dropped sets that leave the trie at once.
const REMOVED_MAX: usize = 2_048;

/// Names some filters of one node, which are dropped together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SetId(u32);

/// All sets of filters.
#[derive(Debug, Default)]
pub(super) struct FilterTable {
    seed: u64,
    sets: BTreeMap<SetId, FilterSet>,
    last_set: u32,
    rows: ShardedTable<Row>,
    /// The number of rows of each shape, without those of dropped sets.
    shapes: BTreeMap<Shape, usize>,
    trie: Trie<SetId>,
    /// What dropped sets have left. It matches nothing, and is removed in steps.
    dropped_rows: usize,
    dropped_texts: Vec<(SetId, BTreeSet<String>)>,
    steps: usize,
    /// Rises with each change.
    version: u64,
    found: Vec<SetId>,
}

#[derive(Debug)]
struct FilterSet {
    node: NodeId,
    /// The only partition in which its filters match. `None`: all.
    partition: Option<Partition>,
    /// The number of its rows of each shape.
    shapes: BTreeMap<Shape, usize>,
    /// Its filters in the trie.
    texts: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Row {
    digest: Digest,
    set: SetId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Digest([u32; 3]);

/// A filter without the texts of its levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Shape {
    /// It has no wildcard.
    Exact,
    Wildcard {
        /// Its levels before a `#`.
        levels: u8,
        /// One bit for each of them that is `+`.
        pluses: u32,
        /// Whether it ends with `#`.
        is_open: bool,
    },
}

impl Digest {
    fn place(self) -> u64 {
        u64::from(self.0[0]) << 32 | u64::from(self.0[1])
    }
}

impl Shape {
    /// `None`: the filter has too many levels.
    fn of(filter: &str) -> Option<Self> {
        let is_open = filter.rsplit('/').next() == Some("#");
        let levels = u8::try_from(filter.split('/').count() - usize::from(is_open)).ok();
        if !is_open && filter.split('/').all(|level| level != "+") {
            return Some(Self::Exact);
        }
        let levels = levels.filter(|levels| u32::from(*levels) <= u32::BITS)?;
        let pluses = (0..u32::BITS)
            .zip(filter.split('/'))
            .filter(|(_, level)| *level == "+")
            .map(|(at, _)| 1 << at)
            .sum();
        Some(Self::Wildcard { levels, pluses, is_open })
    }

    /// The digest of the one filter of this shape that matches a topic, or of a filter of this shape. `None`: none matches.
    fn digest(self, name: &str, seed: u64) -> Option<Digest> {
        let mut hasher;
        if let Self::Wildcard { levels, pluses, is_open } = self {
            hasher = SipHasher13::new_with_keys(
                seed,
                u64::from(pluses) << 32 | u64::from(levels) << 2 | u64::from(is_open) << 1 | 1,
            );
            let mut rest = name.as_bytes().split(|byte| *byte == b'/');
            for at in 0..levels {
                let level = rest.next()?;
                if pluses >> at & 1 == 0 {
                    hasher.write(level);
                    hasher.write_u8(b'/');
                }
            }
            // A filter that begins with a wildcard matches no topic that begins with `$` [MQTT-4.7.2-1].
            let is_reserved = name.starts_with('$') && (levels == 0 || pluses & 1 == 1);
            if is_reserved || !is_open && rest.next().is_some() {
                return None;
            }
        } else {
            hasher = SipHasher13::new_with_keys(seed, 0);
            hasher.write(name.as_bytes());
        }
        let hash = hasher.finish128();
        Some(Digest([(hash.h1 >> 32) as u32, hash.h1 as u32, hash.h2 as u32]))
    }
}

/// Takes `rows` from the count of a shape, and forgets a shape without rows.
fn subtract(shapes: &mut BTreeMap<Shape, usize>, shape: Shape, rows: usize) {
    let left = shapes.get_mut(&shape).expect("each row is counted");
    *left -= rows;
    if *left == 0 {
        shapes.remove(&shape);
    }
}

impl FilterTable {
    /// `seed` is the key of the hashes.
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Begins an empty set.
    pub(super) fn add_set(&mut self, node: NodeId, partition: Option<Partition>) -> SetId {
        self.last_set = self.last_set.wrapping_add(1);
        self.sets.insert(
            SetId(self.last_set),
            FilterSet { node, partition, shapes: BTreeMap::new(), texts: BTreeSet::new() },
        );
        SetId(self.last_set)
    }

    /// The filters of a set match nothing from now on. [`FilterTable::remove_dropped`] frees their memory.
    pub(super) fn drop_set(&mut self, id: SetId) {
        let Some(set) = self.sets.remove(&id) else { return };
        self.version += 1;
        for (shape, rows) in set.shapes {
            subtract(&mut self.shapes, shape, rows);
            self.dropped_rows += rows;
        }
        self.dropped_texts.push((id, set.texts));
    }

    pub(super) fn is_empty(&self, id: SetId) -> bool {
        self.sets.get(&id).is_none_or(|set| set.shapes.is_empty() && set.texts.is_empty())
    }

    fn row_of(&self, set: SetId, filter: &str) -> Option<(Shape, Row)> {
        let shape = Shape::of(filter)?;
        Some((shape, Row { digest: shape.digest(filter, self.seed)?, set }))
    }

    pub(super) fn insert(&mut self, id: SetId, filter: &str) {
        let has_room =
            |(shape, _): &(Shape, Row)| self.shapes.len() < SHAPES_MAX || self.shapes.contains_key(shape);
        let hashed = self.row_of(id, filter).filter(has_room);
        let Some(set) = self.sets.get_mut(&id) else { return };
        self.version += 1;
        let Some((shape, row)) = hashed else {
            set.texts.insert(filter.to_owned());
            self.trie.insert(filter, id);
            return;
        };
        if self.rows.find(row.digest.place(), |other| *other == row).is_none() {
            self.rows.insert_unique(row, |row| row.digest.place());
            *set.shapes.entry(shape).or_default() += 1;
            *self.shapes.entry(shape).or_default() += 1;
        }
    }

    pub(super) fn remove(&mut self, id: SetId, filter: &str) {
        let hashed = self.row_of(id, filter);
        let Some(set) = self.sets.get_mut(&id) else { return };
        self.version += 1;
        // It may be in both places, if its shape got room between two insertions.
        if set.texts.remove(filter) {
            self.trie.remove(filter, &id);
        }
        if let Some((shape, row)) = hashed
            && self.rows.remove(row.digest.place(), |other| *other == row).is_some()
        {
            subtract(&mut set.shapes, shape, 1);
            subtract(&mut self.shapes, shape, 1);
        }
    }

    /// Frees some memory of dropped sets. Returns whether more is left.
    pub(super) fn remove_dropped(&mut self) -> bool {
        if self.dropped_rows > 0 {
            let before = self.rows.len();
            self.steps += 1;
            self.rows.retain_step(
                self.steps,
                |row| self.sets.contains_key(&row.set),
                |row| row.digest.place(),
            );
            self.dropped_rows -= before - self.rows.len();
        }
        for _ in 0..REMOVED_MAX {
            let Some((id, texts)) = self.dropped_texts.last_mut() else { break };
            match texts.pop_first() {
                Some(filter) => drop(self.trie.remove(&filter, id)),
                None => drop(self.dropped_texts.pop()),
            }
        }
        self.dropped_rows > 0 || !self.dropped_texts.is_empty()
    }

    /// Appends the node of each filter that matches a topic of a partition.
    pub(super) fn matches(&mut self, partition: Partition, topic: &str, nodes: &mut Vec<NodeId>) {
        for digest in self.shapes.keys().filter_map(|shape| shape.digest(topic, self.seed)) {
            let rows = self.rows.candidates(digest.place());
            self.found.extend(rows.filter(|row| row.digest == digest).map(|row| row.set));
        }
        if !self.trie.is_empty() {
            self.trie.matches(topic, &mut self.found);
        }
        let sets = self.found.drain(..).filter_map(|id| self.sets.get(&id));
        nodes.extend(
            sets.filter(|set| set.partition.is_none_or(|only| only == partition)).map(|set| set.node),
        );
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::routing::hash;
    use holdfast_node_base::topic::matches_filter;

    use super::*;

    fn pick(seed: u64, at: u64, bound: usize) -> usize {
        hash(&[seed.to_le_bytes(), at.to_le_bytes()].concat()) as usize % bound
    }

    fn name(seed: u64, levels: &[&str]) -> String {
        (0..=pick(seed, 9, 4) as u64)
            .map(|at| levels[pick(seed, at, levels.len())])
            .collect::<Vec<_>>()
            .join("/")
    }

    #[test]
    fn the_table_matches_as_the_texts_do_while_filters_repeat_and_sets_are_dropped() {
        let mut table = FilterTable::new(7);
        let mut sets = [0, 1, 2].map(|node| (table.add_set(NodeId::new(node), None), BTreeSet::new()));
        let mut most_in_trie = 0;
        for seed in 0..3_000 {
            let node = pick(seed, 10, 3);
            let (id, texts) = &mut sets[node];
            let filter = name(seed, &["a", "", "$c", "+"]) + ["", "/#"][pick(seed, 11, 2)];
            let filter = if seed % 500 == 7 { "#".to_owned() } else { filter };
            match pick(seed, 12, 60) {
                0 => {
                    table.drop_set(*id);
                    sets[node] = (table.add_set(NodeId::new(node as u64), None), BTreeSet::new());
                }
                1 => drop(table.remove_dropped()),
                2..30 => {
                    table.remove(*id, &filter);
                    texts.remove(&filter);
                }
                _ => {
                    table.insert(*id, &filter);
                    texts.insert(filter);
                }
            }
            most_in_trie = most_in_trie.max(table.trie.len());
            let topic = name(seed + 9_000, &["a", "b", "", "$c"]);
            let mut nodes = Vec::new();
            table.matches(Partition::new(0), &topic, &mut nodes);
            for (node, (id, texts)) in (0..).zip(&sets) {
                let is_matched = texts.iter().any(|filter| matches_filter(filter, &topic));
                assert_eq!(nodes.contains(&NodeId::new(node)), is_matched, "{topic} at step {seed}");
                assert_eq!(table.is_empty(*id), texts.is_empty());
            }
        }
        assert!(most_in_trie > 0, "there were more shapes than the table takes");
    }

    #[test]
    fn a_fleet_takes_sixteen_bytes_for_each_filter_and_no_text_and_leaves_in_steps() {
        let mut table = FilterTable::new(7);
        let set = table.add_set(NodeId::new(1), None);
        (0..20_000).for_each(|device| table.insert(set, &format!("device/{device}/#")));
        assert_eq!((table.rows.len(), size_of::<Row>(), table.trie.len()), (20_000, 16, 0));
        table.drop_set(set);
        let steps = std::iter::from_fn(|| table.remove_dropped().then_some(())).count();
        assert!(steps > 100 && table.rows.is_empty() && table.shapes.is_empty());
    }
}
