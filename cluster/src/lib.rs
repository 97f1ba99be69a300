//! Cluster membership: the identity of a data directory, founding and joining, placement of replicas, the link
//! between nodes, and proposals to the leader of a group.
//!
//! A single node uses the same types: each group has one replica, and this node leads it.

mod deprecated;
pub mod founding;
#[doc(hidden)]
pub mod rollback;
pub mod link;
mod propose;
pub mod placement;
mod start_counter;
mod identity;
#[doc(hidden)]
pub mod shape;
#[doc(hidden)]
pub mod files;
#[doc(hidden)]
pub mod time;

pub use deprecated::*;
#[doc(hidden)]
pub use identity::SETTING_ASIDE;
pub use identity::{ClusterRecord, FORMAT, Identity, IdentityError, Member};
pub use placement::Placement;
#[doc(hidden)]
pub use propose::is_probe;
pub use propose::{PendingProposal, Proposals};
#[doc(hidden)]
pub use start_counter::has_start_number;
pub use start_counter::next_start_number;
