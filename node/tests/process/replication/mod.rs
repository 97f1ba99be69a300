//! Nodes found a cluster, join, fail and leave.

mod addresses;
mod any_order;
mod clocks;
mod cluster;
mod founding;
mod growth;
mod hibernation;
mod membership;
mod old_copies;
mod outage;
mod placement;
mod upgrade;
