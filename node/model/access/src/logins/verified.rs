//! The verification cache: digests of secrets that were verified, so that a reconnect needs no slow hash.
//!
//! A digest names a credential, its secret as of one change, and what the client has sent. So a digest of an earlier secret is
//! never asked for again.

use std::collections::HashSet;

use foldhash::fast::RandomState;

/// Bytes of a digest.
pub const DIGEST_BYTES: usize = 16;
/// Digest of a verified secret, under a key of the cluster.
pub type Digest = [u8; DIGEST_BYTES];

/// Digests of one half of the cache, where memory allows it.
const HALF_MAX: usize = 500_000;
/// Time after which a half is dropped that has not become full. Unit: ms.
const HALF_TIME: u64 = 12 * 60 * 60 * 1_000;
/// New digests that wait to be sent to other nodes. Further ones are not sent.
const NEW_MAX: usize = 65_536;
/// Bytes of a slot of a hash table, with its control byte. The slots are a power of two, and an eighth of them stays free.
const SLOT_BYTES: usize = DIGEST_BYTES + 1;
/// Digests of a half for each one that may wait to be sent.
const NEW_DIVISOR: usize = 4;

type Half = HashSet<Digest, RandomState>;

/// The cache. When the younger half is full or old, the older one is dropped, and with it what was not used since.
#[derive(Debug)]
pub(super) struct VerifiedSecrets {
    young: Half,
    old: Half,
    /// Wall time at which the younger half began, ms.
    began: u64,
    new: Vec<u8>,
    /// Digests of one half.
    half_max: usize,
}

impl Default for VerifiedSecrets {
    fn default() -> Self {
        Self { young: Half::default(), old: Half::default(), began: 0, new: Vec::new(), half_max: HALF_MAX }
    }
}

impl VerifiedSecrets {
    /// Limits the memory of the cache.
    pub(super) fn set_bytes_max(&mut self, bytes_max: usize) {
        let slots_max = bytes_max / (2 * SLOT_BYTES + DIGEST_BYTES / NEW_DIVISOR);
        let slots = 1 << slots_max.max(8).ilog2();
        self.half_max = HALF_MAX.min(slots / 8 * 7);
    }

    /// Bytes that it has allocated.
    pub(super) fn bytes(&self) -> usize {
        (self.young.capacity() + self.old.capacity()) / 7 * 8 * SLOT_BYTES + self.new.capacity()
    }

    pub(super) fn contains(&mut self, digest: &Digest, now: u64) -> bool {
        self.turn(now);
        if self.young.contains(digest) {
            return true;
        }
        let is_old = self.old.contains(digest);
        if is_old {
            self.young.insert(*digest);
        }
        is_old
    }

    pub(super) fn add(&mut self, digest: Digest, now: u64) {
        self.turn(now);
        let new_max = NEW_MAX.min(self.half_max / NEW_DIVISOR);
        if self.young.insert(digest) && self.new.len() < new_max * DIGEST_BYTES {
            self.new.extend_from_slice(&digest);
        }
    }

    /// Number of digests. One that was used after its half had become the older one may count twice.
    pub(super) fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }

    pub(super) fn take_new(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.new)
    }

    pub(super) fn receive(&mut self, digests: &[u8], now: u64) {
        for digest in digests.as_chunks().0 {
            self.turn(now);
            self.young.insert(*digest);
        }
    }

    fn turn(&mut self, now: u64) {
        if self.young.len() >= self.half_max || now > self.began + HALF_TIME {
            self.old = std::mem::take(&mut self.young);
            self.began = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_stays_while_it_is_used_and_reaches_other_nodes_once() {
        let (mut own, mut other) = (VerifiedSecrets::default(), VerifiedSecrets::default());
        let now = HALF_TIME * 10;
        own.add([1; 16], now);
        own.add([2; 16], now);
        own.add([1; 16], now);
        let new = own.take_new();
        assert_eq!((new.len(), own.take_new().len()), (32, 0));
        other.receive(&new, now);
        other.receive(&[3; 15], now);
        assert!(
            other.contains(&[2; 16], now) && !other.contains(&[3; 16], now) && other.take_new().is_empty()
        );
        assert!(own.contains(&[1; 16], now + HALF_TIME + 1));
        assert!(own.contains(&[1; 16], now + 2 * HALF_TIME + 2), "it was used");
        assert!(!own.contains(&[2; 16], now + 2 * HALF_TIME + 2));
    }

    #[test]
    fn the_cache_is_bounded() {
        let mut cache = VerifiedSecrets::default();
        for number in 0..1_200_000_u128 {
            cache.add(number.to_be_bytes(), 1);
        }
        assert!(cache.young.len() + cache.old.len() <= 2 * HALF_MAX);
        assert_eq!(cache.new.len(), NEW_MAX * DIGEST_BYTES);
        assert!(
            cache.contains(&1_199_999_u128.to_be_bytes(), 1) && !cache.contains(&0_u128.to_be_bytes(), 1)
        );
    }

    #[test]
    fn the_cache_stays_within_its_memory() {
        for bytes_max in [2 << 20, 38 << 16, 3 << 20] {
            let mut cache = VerifiedSecrets::default();
            cache.set_bytes_max(bytes_max);
            let sizes = (0..200_000_u128).map(|number| {
                cache.add(number.to_be_bytes(), 1);
                cache.bytes()
            });
            let peak = sizes.max().unwrap();
            assert!((bytes_max / 2..=bytes_max).contains(&peak), "{peak} of {bytes_max}");
        }
    }
}
