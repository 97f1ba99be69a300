//! Real nodes under load and faults.

mod authentication;
mod cut;
mod failover;
mod fleet;
mod kill;
mod load;
mod slow_disk;
mod slow_link_findings;
mod storm;
mod storm_of_three;
mod thin_and_lossy;
mod tooling;

mod binary;
