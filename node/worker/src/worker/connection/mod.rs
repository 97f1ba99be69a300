//! The connections of a worker, with their buffers, timers and work lists.

pub(crate) mod connections;
pub(crate) mod idle_buffers;
pub(crate) mod conn;
pub(crate) mod connection_index;
pub(crate) mod slots;
pub(crate) mod delivery_cutoff;
pub(crate) mod wheel;
pub(crate) mod totals;
