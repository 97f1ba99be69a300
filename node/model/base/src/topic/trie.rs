//! The subscriptions of one worker thread: finds every filter that a Topic Name matches.
//!
//! Filters without wildcards live in one hash table. The others form a trie whose nodes lie in one array and whose
//! edges lie in one hash table, so that a publish costs a few probes for each of its levels, however many filters
//! there are. Nodes and level texts are freed with the last filter that needs them.

use std::hash::{BuildHasher, Hash};
use std::ops::Deref;

use foldhash::fast::RandomState;
use smallvec::SmallVec;

use super::edge::{Edges, NONE, Part};
use super::exact::Exact;
use super::filter::{is_wildcard, split_tail};
use super::level::Levels;
use super::values::Values;

const ROOT: u32 = 0;

/// A prefix of filters with wildcards. The edge to it is in `Trie::edges`, or in `plus` of its parent.
#[derive(Debug)]
struct Node<T> {
    /// The child for `+`, or `NONE`.
    plus: u32,
    /// Number of children for literal levels, which are in `Trie::edges`.
    children: u32,
    /// Subscribers of the filter that ends here.
    here: Values<T>,
    /// Subscribers of the filter that continues with `#`.
    rest: Values<T>,
}

/// Filters and their subscribers. `T` is a small key, which the trie does not interpret. `F` holds the text of a
/// filter without wildcards.
///
/// Single-threaded. Filters must be without Share Name. Invariant: every node but the root has a value or a child.
#[derive(Debug)]
pub struct Trie<T, F = Box<str>> {
    hasher: RandomState,
    exact: Exact<T, F>,
    nodes: Vec<Node<T>>,
    free: Vec<u32>,
    edges: Edges,
    levels: Levels,
    len: usize,
    version: u64,
}

impl<T: Copy + Eq + Hash, F: Deref<Target = str>> Default for Trie<T, F> {
    fn default() -> Self {
        let hasher = RandomState::default();
        Self {
            edges: Edges::new([hasher.hash_one(1), hasher.hash_one(2)]),
            hasher,
            exact: Exact::new(),
            nodes: vec![Node::new()],
            free: Vec::new(),
            levels: Levels::new(),
            len: 0,
            version: 0,
        }
    }
}

impl<T: Copy + Eq + Hash> Trie<T> {
    /// A trie without filters.
    pub fn new() -> Self {
        Self::default()
    }

    /// Subscribes `value` to `filter`; false if it was subscribed.
    pub fn insert(&mut self, filter: &str, value: T) -> bool {
        self.insert_text(filter, value)
    }
}

impl<T: Copy + Eq + Hash, F: Deref<Target = str>> Trie<T, F> {
    /// As [`Trie::insert`]. If the text is an `Arc`, the trie shares it with the caller.
    pub fn insert_text(&mut self, filter: impl AsRef<str> + Into<F>, value: T) -> bool {
        let added = if is_wildcard(filter.as_ref()) {
            let (node, tail) = self.grow(filter.as_ref());
            self.values(node, tail).insert(value)
        } else {
            self.exact.insert(self.hasher.hash_one(filter.as_ref()), filter, value)
        };
        self.len += usize::from(added);
        self.version += u64::from(added);
        added
    }

    /// Ends the subscription of `value` to `filter`; false if there was none.
    pub fn remove(&mut self, filter: &str, value: &T) -> bool {
        let removed = if is_wildcard(filter) {
            self.remove_wild(filter, value)
        } else {
            self.exact.remove(self.hasher.hash_one(filter), filter, value)
        };
        self.len -= usize::from(removed);
        self.version += u64::from(removed);
        removed
    }

    /// Appends the value of every subscription that matches `topic` to `out`, in no order. A value whose filters
    /// overlap comes once for each of them.
    pub fn matches(&self, topic: &str, out: &mut Vec<T>) {
        if !self.exact.is_empty() {
            self.exact.matches(self.hasher.hash_one(topic), topic, out);
        }
        if self.has_wildcards() {
            self.walk(topic, out);
        }
    }

    /// The first levels of a topic with their separators, if no filter looks at the further ones. Each topic for which
    /// [`Trie::is_decided_by`] this prefix holds has the same matches.
    pub fn deciding_prefix<'a>(&self, topic: &'a str) -> Option<&'a str> {
        let (mut here, mut start) = (vec![ROOT], 0);
        let looks_further =
            |id: &u32| self.nodes[*id as usize].plus != NONE || self.nodes[*id as usize].children > 0;
        while here.iter().any(looks_further) {
            let (level, _) = topic[start..].split_once('/')?;
            here = here
                .into_iter()
                .flat_map(|id| [self.step(id, "+"), self.step(id, level)])
                .flatten()
                .collect();
            // A level `+` would find each child twice.
            here.dedup();
            start += level.len() + 1;
        }
        Some(&topic[..start]).filter(|prefix| self.is_decided_by(prefix, topic))
    }

    /// Whether a [`Trie::deciding_prefix`] holds for a topic. Never for a `$` topic, or one that an exact filter may match.
    #[inline]
    pub fn is_decided_by(&self, prefix: &str, topic: &str) -> bool {
        topic.starts_with(prefix)
            && !topic.starts_with('$')
            && (self.exact.is_empty() || !self.exact.has_hash(self.hasher.hash_one(topic)))
    }

    fn has_wildcards(&self) -> bool {
        self.nodes.len() > 1 || !self.nodes[ROOT as usize].rest.is_empty()
    }

    /// Subscriptions: pairs of filter and value.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no subscription.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Changes with every insert and remove that has an effect. While it is the same, [`Trie::matches`] has the same
    /// results.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Visits the trie level by level, with all matching prefixes at once. Their lookups are independent, so the
    /// processor waits for memory only once for all of them.
    fn walk(&self, topic: &str, out: &mut Vec<T>) {
        // [MQTT-4.7.2-1]
        let mut wild = !topic.starts_with('$');
        let [mut here, mut below] = [&mut SmallVec::<u32, 16>::new(), &mut SmallVec::new()];
        here.push(ROOT);
        let mut start = 0;
        loop {
            let rest = &topic.as_bytes()[start..];
            let end = start + rest.iter().position(|byte| *byte == b'/').unwrap_or(rest.len());
            let part = self.part(topic, start, end);
            for &id in &*here {
                let node = &self.nodes[id as usize];
                if wild {
                    node.rest.append_to(out);
                    if node.plus != NONE {
                        below.push(node.plus);
                    }
                }
                if node.children > 0
                    && let Some(child) = self.edges.find(id, part)
                {
                    below.push(child);
                }
            }
            here.clear();
            (here, below) = (below, here);
            if end == topic.len() || here.is_empty() {
                break;
            }
            wild = true;
            start = end + 1;
        }
        for &id in &*here {
            let node = &self.nodes[id as usize];
            node.rest.append_to(out);
            node.here.append_to(out);
        }
    }

    #[inline]
    fn part(&self, topic: &str, start: usize, end: usize) -> Part {
        self.edges.part(self.levels.key(topic, start, end))
    }

    /// The node where `filter` ends, and whether `#` follows. Creates missing nodes.
    fn grow(&mut self, filter: &str) -> (u32, bool) {
        let (body, tail) = split_tail(filter);
        let mut node = ROOT;
        for level in body.into_iter().flat_map(|body| body.split('/')) {
            node = match self.step(node, level) {
                Some(child) => child,
                None => self.add_child(node, level),
            };
        }
        (node, tail)
    }

    fn remove_wild(&mut self, filter: &str, value: &T) -> bool {
        let (body, tail) = split_tail(filter);
        let mut node = ROOT;
        let mut path: SmallVec<(u32, &str, u32), 12> = SmallVec::new();
        for level in body.into_iter().flat_map(|body| body.split('/')) {
            let Some(child) = self.step(node, level) else { return false };
            path.push((node, level, child));
            node = child;
        }
        let removed = self.values(node, tail).remove(value);
        self.prune(&path);
        removed
    }

    fn step(&self, node: u32, level: &str) -> Option<u32> {
        if level == "+" {
            let plus = self.nodes[node as usize].plus;
            return (plus != NONE).then_some(plus);
        }
        self.edges.find(node, self.part(level, 0, level.len()))
    }

    fn add_child(&mut self, parent: u32, level: &str) -> u32 {
        let child = self.add_node();
        if level == "+" {
            self.nodes[parent as usize].plus = child;
            return child;
        }
        let key = self.levels.acquire(level);
        self.edges.insert(parent, key, child);
        self.nodes[parent as usize].children += 1;
        child
    }

    fn add_node(&mut self) -> u32 {
        if let Some(id) = self.free.pop() {
            return id;
        }
        self.nodes.push(Node::new());
        u32::try_from(self.nodes.len() - 1).expect("memory ends before 2^32 nodes")
    }

    /// Frees the nodes of `path` (parent, level, child, from the root down) that are no longer needed.
    fn prune(&mut self, path: &[(u32, &str, u32)]) {
        for (parent, level, child) in path.iter().rev() {
            if !self.nodes[*child as usize].is_bare() {
                return;
            }
            if *level == "+" {
                self.nodes[*parent as usize].plus = NONE;
            } else {
                self.edges.remove(*parent, self.part(level, 0, level.len()));
                self.nodes[*parent as usize].children -= 1;
                self.levels.release(level);
            }
            self.free.push(*child);
        }
        if self.free.len() + 1 == self.nodes.len() {
            // Release the memory after many subscriptions have ended.
            self.nodes.truncate(1);
            self.nodes.shrink_to_fit();
            self.free = Vec::new();
            self.edges = Edges::new([self.hasher.hash_one(1), self.hasher.hash_one(2)]);
            self.levels = Levels::new();
        }
    }

    fn values(&mut self, node: u32, tail: bool) -> &mut Values<T> {
        let node = &mut self.nodes[node as usize];
        if tail { &mut node.rest } else { &mut node.here }
    }

    #[cfg(test)]
    pub(super) fn kept(&self) -> (usize, usize, usize, usize) {
        let nodes = self.nodes.len() - self.free.len() - 1;
        (self.exact.len(), nodes, self.edges.len(), self.levels.len())
    }
}

impl<T: Copy + Eq + Hash> Node<T> {
    fn new() -> Self {
        Self { plus: NONE, children: 0, here: Values::None, rest: Values::None }
    }

    fn is_bare(&self) -> bool {
        self.here.is_empty() && self.rest.is_empty() && self.plus == NONE && self.children == 0
    }
}
