//! Nodes found a cluster, join, fail and leave.

mod clocks;
mod cluster;
mod founding;
mod growth;
mod hibernation;
mod membership;
mod outage;
mod placement;
mod upgrade;
