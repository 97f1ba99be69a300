//! What a topic must have for a filter to match it, as a hash.
//!
//! Invariant: a topic that a filter matches has the key of that filter. Other topics may have it too.

use holdfast_node_base::routing::hash;

/// The levels at which a filter has no wildcard, one bit for each of the first 32.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shape(u32);

/// The literal levels of a filter. The filters of a fleet have few shapes, and many hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FilterKey {
    /// Which levels they are.
    pub shape: Shape,
    /// Their [`Shape::hash`].
    pub hash: u32,
}

impl FilterKey {
    /// `None`: the filter has only wildcards.
    pub fn of(filter: &str) -> Option<Self> {
        let levels = (0..u32::BITS).zip(filter.split('/'));
        let literals = levels.filter(|(_, level)| !matches!(*level, "+" | "#"));
        let shape = Shape(literals.map(|(at, _)| 1 << at).sum());
        let hash = shape.hash(filter).filter(|_| shape.0 != 0)?;
        Some(Self { shape, hash })
    }
}

impl Shape {
    /// The hash of these levels of a topic. `None`: it has too few levels.
    #[inline]
    pub fn hash(self, topic: &str) -> Option<u32> {
        let mut levels = topic.as_bytes().split(|byte| *byte == b'/');
        let mut rest = self.0;
        let mut sum = 0_u32;
        while rest != 0 {
            let level = levels.next()?;
            if rest & 1 == 1 {
                // The rotation tells `a/b` from `b/a`.
                sum = sum.rotate_left(7) ^ hash(level) as u32;
            }
            rest >>= 1;
        }
        Some(sum)
    }
}
