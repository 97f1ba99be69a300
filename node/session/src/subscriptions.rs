//! The subscriptions of a session, by index and by filter.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;

use foldhash::fast::RandomState;

use super::Subscription;

/// Number of subscriptions from which on filters are looked up in a table. Below it comparing them all is as fast, and
/// the many sessions with few subscriptions need less memory.
const TABLE_FROM: usize = 64;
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
        }
        Some(subscription)
    }
}

impl Table {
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
