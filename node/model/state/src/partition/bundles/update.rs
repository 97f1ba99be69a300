//! An update of the bundle index, and its two forms in the log: a record if it brings a bundle, and otherwise a command.

use std::ops::Range;

use holdfast_codec::Qos;
use holdfast_log::Entry;
use holdfast_node_base::message::{EntryFlags, Excerpt, Extension, Order, Record, records};
use prost::Message;

use super::bloom;

/// The topic of a bundle. It only has to be valid: the extension block marks a bundle, and no client can write that.
const TOPIC: &str = "$bundle";

/// Replaces what the index has for the offsets `from..to`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BundleUpdate {
    /// The update counts only in an entry of this term. Another leader has other holds.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// First offset.
    #[prost(uint64, tag = "2")]
    pub from: u64,
    /// The offset behind the last one.
    #[prost(uint64, tag = "3")]
    pub to: u64,
    /// Whether owed records of the range may be missing. Then it has no excerpts.
    #[prost(bool, tag = "4")]
    pub is_gap: bool,
    /// All owed records of the range, in ascending order.
    #[prost(message, repeated, tag = "5")]
    pub excerpts: Vec<Excerpt>,
    #[prost(uint64, tag = "6")]
    pub(super) messages: u64,
    /// The Bloom filter of their topics.
    #[prost(bytes = "vec", tag = "7")]
    pub(super) levels: Vec<u8>,
}

impl BundleUpdate {
    /// Keeps only these records of a range.
    pub fn keep(offsets: Range<u64>, excerpts: Vec<Excerpt>) -> Self {
        let kept = || excerpts.iter().flat_map(|excerpt| records(&excerpt.payload));
        let messages = kept().count() as u64;
        let levels = bloom::build(kept().flat_map(|record| bloom::level_hashes(record.topic)).collect());
        Self { is_gap: false, excerpts, messages, levels, ..Self::gap(offsets) }
    }

    /// Gives up all records of a range.
    pub fn gap(offsets: Range<u64>) -> Self {
        Self { from: offsets.start, to: offsets.end, is_gap: true, ..Self::default() }
    }

    /// The payload of the entry whose only record is this bundle.
    pub fn to_payload(&self) -> Vec<u8> {
        let record = Record {
            qos: Qos::AtMostOnce,
            retain: false,
            slot: 0,
            publisher: 0,
            epoch: 0,
            expiry: None,
            token: None,
            order: Order::default(),
            extension: Extension::BUNDLE,
            topic: TOPIC,
            properties: &[],
            payload: &self.encode_to_vec(),
        };
        let mut payload = vec![EntryFlags::STATEFUL.get()];
        record.encode(&mut payload);
        payload
    }

    /// The bundle of an entry with records. `None`: it has other records.
    pub fn of_entry(entry: &Entry) -> Option<Self> {
        if entry.count != 1 || entry.payload.first() != Some(&EntryFlags::STATEFUL.get()) {
            return None;
        }
        let record = records(&entry.payload).next().filter(|record| record.extension == Extension::BUNDLE)?;
        Self::decode(entry.payload.slice_ref(record.payload)).ok()
    }
}
