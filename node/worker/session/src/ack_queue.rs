//! The publishes of a client in the order of their acknowledgements. A device has one at a time, which needs no allocation.

use std::collections::VecDeque;

/// A queue that keeps a single item in itself.
#[derive(Debug)]
#[expect(clippy::box_collection, reason = "an idle session pays for each byte")]
pub(super) enum AckQueue<T> {
    Single(Option<T>),
    /// It stays so until [`AckQueue::free_memory`].
    Grown(Box<VecDeque<T>>),
}

impl<T> Default for AckQueue<T> {
    fn default() -> Self {
        Self::Single(None)
    }
}

impl<T> AckQueue<T> {
    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Single(item) => usize::from(item.is_some()),
            Self::Grown(items) => items.len(),
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub(super) fn push_back(&mut self, new: T) {
        match self {
            Self::Single(item @ None) => *item = Some(new),
            Self::Single(first) => *self = Self::grown(first.take(), new),
            Self::Grown(items) => items.push_back(new),
        }
    }

    #[cold]
    fn grown(first: Option<T>, second: T) -> Self {
        Self::Grown(Box::new(first.into_iter().chain([second]).collect()))
    }

    #[inline]
    pub(super) fn pop_front_if(&mut self, is_ready: impl FnOnce(&mut T) -> bool) -> Option<T> {
        match self {
            Self::Single(item) => item.take_if(is_ready),
            Self::Grown(items) => items.pop_front_if(is_ready),
        }
    }

    #[inline]
    pub(super) fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        match self {
            Self::Single(item) => item.as_mut().filter(|_| at == 0),
            Self::Grown(items) => items.get_mut(at),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        let (front, back) = match self {
            Self::Single(item) => (item.as_slice(), &[][..]),
            Self::Grown(items) => items.as_slices(),
        };
        front.iter().chain(back)
    }

    #[inline]
    pub(super) fn has_grown(&self) -> bool {
        matches!(self, Self::Grown(_))
    }

    /// Frees the memory of an empty queue.
    pub(super) fn free_memory(&mut self) {
        if self.is_empty() {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_a_queue_before_and_after_it_grows(steps in prop::collection::vec(0..4_u8, 1..60)) {
            let mut queue = AckQueue::default();
            let mut model = VecDeque::new();
            for (number, step) in (0_u32..).zip(steps) {
                match step {
                    0 => {
                        queue.push_back(number);
                        model.push_back(number);
                    }
                    1 => prop_assert_eq!(queue.pop_front_if(|_| true), model.pop_front()),
                    2 => prop_assert_eq!(queue.pop_front_if(|_| false), None),
                    _ => queue.free_memory(),
                }
                prop_assert!(queue.iter().eq(&model) && queue.len() == model.len());
                prop_assert_eq!(queue.get_mut(1), model.get_mut(1));
            }
        }
    }
}
