//! The connections of a worker, with their buffers, timers and work lists.

pub(crate) mod write_turns;
mod capture;
pub(crate) mod connections;
pub(crate) mod open;
mod work_lists;
mod idle_buffers;
pub(crate) mod conn;
mod output_memory;
mod tap;
pub(crate) mod retained_will;
mod connection_index;
mod slots;
pub(crate) mod delivery_cutoff;
pub(crate) mod wheel;
mod totals;
