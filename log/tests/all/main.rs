//! The log through its public interface: one engine, clusters in memory, and real disks.
#![allow(clippy::unwrap_used, reason = "a test stops where it fails")]

mod admission;
mod cluster;
mod concurrent_reads;
mod disk;
mod hibernation;
mod kill;
mod lost_majority;
mod member_storm;
mod members;
mod reading;
mod recovery;
mod slow_writes;
mod snapshot;
mod store_conformance;
mod thin_link;
mod unknown_entries;

mod fleet;
mod machine;
mod common;
