//! The large retained messages that are on their way from the disk to the workers. Without a bound, the log reader would bring them
//! faster than the workers set them aside.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use holdfast_node_base::routing::Partition;
use holdfast_node_channel::byte_count::{ByteCount, Charge};

/// A message with more bytes is large. It makes its page exceed the part of the memory that its session was given.
pub(super) const LARGE_BYTES: usize = 32 << 10;
/// Bytes from which on further ones wait. The log reader keeps as many, so a fleet that asks for one image shares one copy.
const BYTES_MAX: usize = 8 << 20;

/// A large message.
#[derive(Clone, Copy, Debug)]
pub(super) struct LargeHit {
    pub(super) partition: Partition,
    pub(super) offset: u64,
    pub(super) bytes: usize,
}

/// Each message counts once, for as long as a page has its charge.
#[derive(Debug, Default)]
pub(super) struct LargePages {
    bytes: ByteCount,
    /// By partition and offset.
    charges: BTreeMap<(Partition, u64), Weak<Charge>>,
}

impl LargePages {
    pub(super) fn has_room(&self) -> bool {
        self.bytes.get() < BYTES_MAX
    }

    /// The charge for a page with this message. `None`: it has to wait.
    pub(super) fn admit(&mut self, hit: LargeHit) -> Option<Arc<Charge>> {
        let key = (hit.partition, hit.offset);
        let shared = self.charges.get(&key).and_then(Weak::upgrade);
        if shared.is_some() || !self.has_room() {
            return shared;
        }
        self.charges.retain(|_, charge| charge.strong_count() > 0);
        let charge = Arc::new(self.bytes.charge(hit.bytes));
        self.charges.insert(key, Arc::downgrade(&charge));
        Some(charge)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_images_wait_for_each_other_and_one_image_counts_once() {
        let mut pages = LargePages::default();
        let image = |offset| LargeHit { partition: Partition::new(0), offset, bytes: 1 << 20 };
        let mut admitted: Vec<_> = (0..400).filter_map(|offset| pages.admit(image(offset))).collect();
        assert_eq!(admitted.len(), 8);
        assert!((0..400).all(|_| pages.admit(image(3)).is_some()));
        admitted.pop();
        assert!(pages.admit(image(399)).is_some());
    }
}
