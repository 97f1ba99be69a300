//! A slab in pages, so that growing never moves millions of connections.

use slab::Slab;

const PAGE: usize = 8_192;

/// Values by slot. Free slots of low pages are used first.
#[derive(Debug)]
pub(crate) struct Slots<T> {
    pages: Vec<Slab<T>>,
    /// All pages before this one are full.
    first_free: usize,
    len: usize,
}

impl<T> Slots<T> {
    pub(crate) fn new() -> Self {
        Self { pages: Vec::new(), first_free: 0, len: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// A number above all slots in use.
    pub(crate) fn capacity(&self) -> usize {
        self.pages.last().map_or(0, |last| (self.pages.len() - 1) * PAGE + last.capacity())
    }

    pub(crate) fn insert(&mut self, value: T) -> usize {
        self.first_free += self.pages[self.first_free..].iter().take_while(|page| page.len() == PAGE).count();
        if self.first_free == self.pages.len() {
            self.pages.push(Slab::with_capacity(if self.pages.is_empty() { 0 } else { PAGE }));
        }
        self.len += 1;
        self.first_free * PAGE + self.pages[self.first_free].insert(value)
    }

    /// Removes a value, which must exist.
    pub(crate) fn remove(&mut self, slot: usize) {
        self.pages[slot / PAGE].remove(slot % PAGE);
        (self.first_free, self.len) = (self.first_free.min(slot / PAGE), self.len - 1);
    }

    #[inline]
    pub(crate) fn get(&self, slot: usize) -> Option<&T> {
        self.pages.get(slot / PAGE)?.get(slot % PAGE)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, slot: usize) -> Option<&mut T> {
        self.pages.get_mut(slot / PAGE)?.get_mut(slot % PAGE)
    }

    /// The values from a slot on, in order.
    pub(crate) fn iter_from(&self, first: usize) -> impl Iterator<Item = (usize, &T)> {
        let pages = self.pages.iter().enumerate().skip(first / PAGE).filter(|(_, page)| !page.is_empty());
        pages.flat_map(move |(number, page)| {
            let base = number * PAGE;
            (first.saturating_sub(base)..page.capacity())
                .filter_map(move |at| Some((base + at, page.get(at)?)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_found_and_used_again_across_pages() {
        let mut slots = Slots::new();
        (0..PAGE + 2).for_each(|value| assert_eq!(slots.insert(value), value));
        [5, PAGE].into_iter().for_each(|slot| slots.remove(slot));
        assert_eq!(Vec::from_iter(slots.iter_from(PAGE - 1).map(|(_, value)| *value)), [PAGE - 1, PAGE + 1]);
        assert_eq!([0; 3].map(|value| slots.insert(value)), [5, PAGE, PAGE + 2]);
    }
}
