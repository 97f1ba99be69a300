//! Retention: how far the leader of a partition may cut and clean its log.
//!
//! The limits give [`Targets`], and the session groups report their [`Floors`]. A [`LedPartition`] makes a [`Cut`] of both.
//! All is pure: the hub's `storage::retention` asks, measures and proposes.

mod led_partition;
mod cut;
mod view_cuts;
mod floors;
mod schedule;
mod room;
mod history_limit;

pub use cut::{Cut, Targets};
pub use floors::{Floors, PartitionFloor};
pub use history_limit::{GenerationLimit, History, HistoryLimit, fair_share};
pub use led_partition::{GroupReport, LedPartition, NextCut, RangeReader};
pub use room::{PartitionLoad, PartitionRoom, Shortage, divide_room};
pub use schedule::{LastRound, RoundInputs, Urgency};
