//! Session groups: the replicated state of sessions, which outlives their connections.

pub mod claims;
pub mod moves;
mod floors;
mod lag;
mod load;
mod integration;
mod apply;
mod reshape;
mod sweep;
mod generations;
mod group;
mod table;
mod id_map;
mod boots;
mod kept_outcomes;
mod outcome;
mod subscription_change;
mod intent_rows;
pub mod intents;
mod windows;
mod offset_vectors;
mod share;
mod totals;
mod user_counts;
mod publishers;
mod previous_owners;
pub mod outbox;
pub mod event;
pub mod op;
pub mod consumer_groups;
mod watermarks;
pub mod record;
pub mod order;
mod positions;
pub mod key;

#[cfg(test)]
mod tests;

pub use floors::{FloorSearch, OldestReplay};
pub use group::Sessions;
pub use integration::cursor;
pub use kept_outcomes::{EntryOutcomes, KeptOutcomes};
pub use lag::{Backlog, BacklogCount, FURTHEST_MAX, LogStart, SLOW_BEHIND};
pub use outcome::{Attached, Outcome};
pub use previous_owners::{OwnerHistory, PreviousOwner};
pub use record::position;
pub use share::{Membership, Share};
pub use totals::Totals;
