//! The subscriptions of a session, by index and by filter.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use foldhash::fast::RandomState;
use holdfast_node_base::topic::Trie;

use super::Subscription;

/// Number of subscriptions from which on filters are looked up in a table. Below it comparing them all is cheap, and
/// the many sessions with few subscriptions need less memory.
const TABLE_FROM: usize = 16;
/// Number of subscriptions up to which exactly the room that they need is reserved.
const FEW: usize = 4;

/// Subscriptions. Each one keeps its index; a free index is used again.
#[derive(Debug, Default)]
pub struct Subscriptions {
    places: Vec<Option<Subscription>>,
    table: Option<Box<Table>>,
}

#[derive(Debug, Default)]
struct Table {
    by_filter: HashMap<Arc<str>, usize, RandomState>,
    free: Vec<usize>,
    /// The indices of the plain subscriptions. It is built when a topic is first matched, which live messages do not need.
    trie: OnceLock<Box<Trie<usize>>>,
}

/// The plain subscriptions that match a topic, in the order of their indices.
#[derive(Debug)]
pub struct Matching<'a, 't> {
    topic: &'t str,
    /// Those that have still to be compared.
    unchecked: std::slice::Iter<'a, Option<Subscription>>,
    /// Those that the trie has found, the next one last.
    found: Vec<&'a Subscription>,
}

impl<'a> Iterator for Matching<'a, '_> {
    type Item = &'a Subscription;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let matches = |one: &&Subscription| !one.is_shared() && one.matches(self.topic);
        self.unchecked.find_map(|place| place.as_ref().filter(matches)).or_else(|| self.found.pop())
    }
}

impl Subscriptions {
    /// The index of the subscription with exactly this filter.
    pub fn place_of(&self, filter: &str) -> Option<usize> {
        match &self.table {
            Some(table) => table.by_filter.get(filter).copied(),
            None => {
                self.places.iter().position(|place| place.as_ref().is_some_and(|sub| &*sub.filter == filter))
            }
        }
    }

    /// The plain subscriptions that match a topic.
    #[inline(always)]
    pub fn matching<'t>(&self, topic: &'t str) -> Matching<'_, 't> {
        match &self.table {
            Some(table) => Matching { topic, unchecked: [].iter(), found: table.find(&self.places, topic) },
            None => Matching { topic, unchecked: self.places.iter(), found: Vec::new() },
        }
    }

    /// Number of the subscriptions.
    pub fn count(&self) -> usize {
        self.table
            .as_ref()
            .map_or_else(|| self.places.iter().flatten().count(), |table| table.by_filter.len())
    }

    /// Adds a subscription whose filter is new. Returns its index.
    pub fn add(&mut self, subscription: Subscription) -> usize {
        if self.table.is_none() && self.places.len() >= TABLE_FROM {
            self.table = Some(Box::new(Table::of(&self.places)));
        }
        let free = match &mut self.table {
            Some(table) => table.free.pop(),
            None => self.places.iter().position(Option::is_none),
        };
        let place = free.unwrap_or(self.places.len());
        if let Some(table) = &mut self.table {
            table.by_filter.insert(Arc::clone(&subscription.filter), place);
            if let Some(trie) = table.trie.get_mut().filter(|_| !subscription.is_shared()) {
                trie.insert(subscription.plain(), place);
            }
        }
        if place == self.places.len() {
            // Most clients have one subscription, and a vector would make room for four.
            if place < FEW {
                self.places.reserve_exact(1);
            }
            self.places.push(None);
        }
        self.places[place] = Some(subscription);
        place
    }

    /// Replaces the subscription with the same filter, which is at index `place`.
    pub fn replace(&mut self, place: usize, subscription: Subscription) {
        debug_assert!(
            self.places[place].as_ref().is_some_and(|old| old.filter == subscription.filter),
            "the same"
        );
        self.places[place] = Some(subscription);
    }

    /// Removes the subscription at an index.
    pub fn remove(&mut self, place: usize) -> Option<Subscription> {
        let subscription = self.places.get_mut(place)?.take()?;
        if let Some(table) = &mut self.table {
            table.by_filter.remove(&subscription.filter);
            table.free.push(place);
            if let Some(trie) = table.trie.get_mut() {
                trie.remove(subscription.plain(), &place);
            }
        }
        Some(subscription)
    }
}

impl Table {
    /// The plain subscriptions that match a topic, by falling index.
    fn find<'a>(&self, places: &'a [Option<Subscription>], topic: &str) -> Vec<&'a Subscription> {
        let trie = self.trie.get_or_init(|| {
            let mut trie = Box::new(Trie::new());
            for (place, subscription) in places.iter().enumerate() {
                if let Some(plain) = subscription.as_ref().filter(|one| !one.is_shared()) {
                    trie.insert(plain.plain(), place);
                }
            }
            trie
        });
        let mut found = Vec::new();
        trie.matches(topic, &mut found);
        found.sort_unstable_by(|one, other| other.cmp(one));
        found.into_iter().filter_map(|place| places[place].as_ref()).collect()
    }

    fn of(places: &[Option<Subscription>]) -> Self {
        let mut table = Self::default();
        for (place, subscription) in places.iter().enumerate() {
            match subscription {
                Some(subscription) => drop(table.by_filter.insert(Arc::clone(&subscription.filter), place)),
                None => table.free.push(place),
            }
        }
        table
    }
}

impl Deref for Subscriptions {
    type Target = [Option<Subscription>];

    fn deref(&self) -> &Self::Target {
        &self.places
    }
}

#[cfg(test)]
mod tests {
    use holdfast_codec::SubscribeOptions;

    use super::*;

    fn subscription(filter: &str, id: u32) -> Subscription {
        let (options, starts) = (SubscribeOptions::default(), None);
        Subscription {
            filter: filter.into(),
            filter_at: 0,
            options,
            id: Some(id),
            starts,
            replayed_from: None,
        }
    }

    #[test]
    fn the_same_subscriptions_match_with_and_without_the_trie() {
        let mut all = Subscriptions::default();
        let shared =
            Subscription { filter_at: "$share/g/".len() as u32, ..subscription("$share/g/kelp/#", 0) };
        all.add(shared);
        for number in 0..3 * TABLE_FROM {
            let filter = [
                format!("kelp/{number}/#"),
                format!("+/{}", number - number % 3),
                format!("kelp/{}", number / 3),
            ];
            let place = all.add(subscription(&filter[number % 3], 1));
            if number % 5 == 4 {
                all.remove(place - 1);
            }
            for topic in ["kelp/0", "kelp/3", "kelp/30", "kelp/3/a", "$SYS/3"] {
                let plain = all.iter().flatten().filter(|one| !one.is_shared());
                let expected: Vec<_> =
                    plain.filter(|one| one.matches(topic)).map(|one| &one.filter).collect();
                assert_eq!(Vec::from_iter(all.matching(topic).map(|one| &one.filter)), expected);
            }
            assert_eq!(all.count(), all.iter().flatten().count());
        }
        assert_eq!(all.matching("kelp/0").count(), 3);
    }

    #[test]
    fn a_filter_is_found_in_its_place_however_many_there_are() {
        let mut all = Subscriptions::default();
        let filters: Vec<String> = (0..3 * TABLE_FROM).map(|number| format!("kelp/{number}")).collect();
        for (place, filter) in filters.iter().enumerate() {
            assert_eq!(all.place_of(filter), None);
            assert_eq!(all.add(subscription(filter, 1)), place);
            if place % 3 == 1 {
                assert!(all.remove(place).is_some() && all.remove(place).is_none());
                assert_eq!(all.place_of(filter), None);
                assert_eq!(all.add(subscription(filter, 2)), place, "a freed place is used again");
            }
            all.replace(place, subscription(filter, 3));
        }
        for (place, filter) in filters.iter().enumerate() {
            assert_eq!(all.place_of(filter), Some(place));
            assert_eq!(all[place].as_ref().and_then(|subscription| subscription.id), Some(3));
        }
        assert_eq!(all.len(), filters.len());
    }
}
