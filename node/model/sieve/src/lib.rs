//! Lets a worker pass over the records that it has no subscriber for.
//!
//! Every worker gets every record of its node. The first one hashes their topics ([`TopicHashes`]), and each looks the hashes up among
//! the keys of its filters ([`Sieve`]). It decodes and matches only the records that it finds.

mod sieve;
mod topic_hashes;
mod filter_key;

pub use filter_key::{FilterKey, Shape};
pub use sieve::Sieve;
pub use topic_hashes::{Place, TopicHashes};
