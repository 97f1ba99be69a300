//! The secret key of the cluster.

use std::fmt;
use std::hash::Hasher;

use aws_lc_rs::hmac;
use siphasher::sip::SipHasher24;

/// Bytes of the key.
const BYTES: usize = 32;
/// Bytes of the key that hash client ids.
const PUBLISHER_BYTES: usize = 16;

/// 32 random bytes, chosen when the cluster is founded. Also the row that stores them.
///
/// The key is never printed and never leaves the nodes: with the key, client ids with the same hash can be found.
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[prost(skip_debug)]
pub struct ClusterKey {
    #[prost(bytes = "vec", tag = "1")]
    bytes: Vec<u8>,
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(***)")
    }
}

impl ClusterKey {
    /// The key with these bytes.
    pub fn new(bytes: [u8; BYTES]) -> Self {
        Self { bytes: bytes.to_vec() }
    }

    /// Whether the key has its full length. A damaged one from a log or a disk may not.
    pub(super) fn is_whole(&self) -> bool {
        self.bytes.len() == BYTES
    }

    /// A key for one purpose, from which neither this key nor those for other purposes can be computed.
    pub(crate) fn derive(&self, purpose: &str) -> Vec<u8> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.bytes);
        hmac::sign(&key, purpose.as_bytes()).as_ref().to_vec()
    }

    /// Hash of a client id that identifies the publisher in records, and for No Local.
    pub fn publisher(&self, client_id: &str) -> u64 {
        let key = self.bytes.first_chunk::<PUBLISHER_BYTES>().expect("a key that is in force is whole");
        let mut hasher = SipHasher24::new_with_key(key);
        hasher.write(client_id.as_bytes());
        hasher.finish()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::routing::hash;

    use super::ClusterKey;

    #[test]
    fn client_ids_with_the_same_slot_hash_differ_under_every_key() {
        let twins = ["pump-station-0017", "Fyv7HPc5sDpVyuiS7"];
        assert_eq!(hash(twins[0].as_bytes()), hash(twins[1].as_bytes()));
        for first in 0..=u8::MAX {
            let key = ClusterKey::new([first; 32]);
            assert_ne!(key.publisher(twins[0]), key.publisher(twins[1]));
        }
        // The hashes of one cluster say nothing about those of another.
        let [one, other] = [1, 2].map(|first| ClusterKey::new([first; 32]).publisher(twins[0]));
        assert_ne!(one, other);
    }

    #[test]
    fn the_hash_of_a_publisher_never_changes() {
        // The first value of the reference implementation's test vectors: key 00 to 0f, no input.
        let mut bytes = [0; 32];
        (0u8..).zip(&mut bytes).for_each(|(number, byte)| *byte = number);
        assert_eq!(ClusterKey::new(bytes).publisher(""), 0x726f_db47_dd0e_0e31);
    }

    #[test]
    fn keys_for_other_purposes_and_clusters_differ() {
        let derive = |first, purpose| ClusterKey::new([first; 32]).derive(purpose);
        assert_eq!((derive(1, "a"), derive(1, "a").len()), (derive(1, "a"), 32));
        assert!(derive(1, "a") != derive(1, "b") && derive(1, "a") != derive(2, "a"));
    }

    #[test]
    fn a_key_is_never_printed() {
        assert_eq!(format!("{:?}", ClusterKey::new([77; 32])), "ClusterKey(***)");
    }
}
