//! Topic matching: which filters a Topic Name matches, and where in a sorted list of names a filter may match.
//!
//! All functions are pure. The codec has validated names and filters; an invalid filter is taken literally. Callers
//! remove `$share/name/` from a filter first.

pub mod bridge_state;
pub mod delayed;
mod trie;

mod edge;
mod exact;
mod level;
mod range;
mod routing_rules;

mod relation;

mod filter;
mod reserved;
pub mod sparkplug;
mod values;
mod sharded;

pub use filter::{is_filter, is_same, is_wildcard, matches_filter};
pub use range::FilterRange;
pub use relation::{covers, overlaps};
pub use reserved::{
    DEAD_LETTERS, REFUSED_LETTERS, SHARED_DEAD_LETTERS, dead_letter_source, expand_queue, is_reserved,
};
pub use routing_rules::{RoutingRuleError, RoutingRules};
pub use sharded::ShardedTable;
pub use trie::Trie;

#[cfg(test)]
mod tests;
