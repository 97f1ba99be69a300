//! Founding: the first nodes of a cluster agree on one cluster, whatever the order of their starts.
//!
//! [`Founding`] is a state machine without IO. [`Driver`] performs its effects in order, and syncs a record before
//! it performs the next effect.
//!
//! ```text
//!            every seed is blank and agrees         all have promised
//!   Blank ------------------------------> Promised ------------------> Founded
//!     |    lowest address: proposes           |  lowest address: decides    ^
//!     |    others: promise when asked         |  others: learn the decision |
//!     |                                       +-----------------------------+
//!     |  a seed belongs to a cluster
//!     +------------------------------> Joining
//! ```
//!
//! Invariant: only the first member of a proposal decides it, only after every member has synced its promise, and
//! only if it has not replaced the proposal on its own disk. A promise ends with a later proposal of the same proposer
//! or with the decision. Two clusters would need two proposers with the promise of every seed, but each seed promises
//! to one proposer only.

mod seed_check;
mod driver;
mod join;
mod proposer;
mod validation;
mod machine;
mod interface;
mod record;
mod message;
mod proposal;
mod error;
mod config;

#[cfg(test)]
mod model;
#[cfg(test)]
mod slow_seeds;
#[cfg(test)]
mod tests;

pub use config::{Difference, FoundingConfig, SEEDS_MAX};
pub use driver::{Driver, DriverError, FoundingOutcome, Notice};
pub use error::{FoundingError, WaitReason};
pub use interface::{Effect, Input, Now, Setup};
pub use join::{JoinAnswer, JoinClient, JoinError, JoinGrant, JoinOutcome, JoinRequest};
pub use machine::Founding;
pub use message::{Answer, MessageError, Question};
pub use proposal::Proposal;
pub use record::{DirectoryState, FoundingRecord, Promise};
pub use seed_check::{OtherClusterError, SeedCheck};
pub use validation::SKEW_MS_MAX;
