//! Cluster membership: the identity of a data directory, founding and joining, placement of replicas, the link
//! between nodes, and proposals to the leader of a group.
//!
//! A single node uses the same types: each group has one replica, and this node leads it.

pub mod founding;
pub mod rollback;
pub mod link;
mod propose;
pub mod placement;
mod start_counter;
mod identity;
pub mod shape;
pub mod files;
pub mod names;
pub mod time;

pub use identity::SETTING_ASIDE;
pub use identity::{ClusterRecord, FORMAT, Identity, IdentityError, Member};
pub use placement::Placement;
pub use propose::is_probe;
pub use propose::{PendingProposal, Proposals};
pub use start_counter::has_start_number;
pub use start_counter::next_start_number;
