//! Group time, which stamps and deadlines use, and the date.
//!
//! A jump of the clocks is not the passing of time. Group time runs by the monotonic clock, and follows the nodes that serve.
//! The system clocks add only the time for which all nodes were stopped, and differences that are too small for a jump.
//! The date is their median. When it jumps, the meta group commits a new offset for the stamps.
//!
//! A *base* is a time minus the monotonic clock of this node, in ms. It stays the same while time passes.
//!
//! Begin with `group_time.rs`, which has the states. The hub drives them through [`HubClock`].

mod hub_clock;
mod group_time;
mod downtime;
mod date_jumps;
mod wall_clocks;

#[cfg(test)]
mod tests;

pub use group_time::ClockDoubt;
pub use hub_clock::{ClockReport, HubClock, Now, millis};
