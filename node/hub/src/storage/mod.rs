//! The disk of this node: retention, flushes, free space, sync times and backups.

pub(crate) mod log_bounds;
pub(crate) mod largest_backlogs;
pub(crate) mod maintenance;
mod shortage;
mod garbage_schedule;
mod headroom;
mod backup;
pub(crate) mod retention;
pub(crate) mod disk_space;
mod sync_times;
pub(crate) mod log_writer;
pub(crate) mod busy_times;
pub(crate) mod replication_meters;
