//! A node of Holdfast: listeners, sessions, routing and delivery on top of the replicated log.
//!
//! Modules are listed from the public interface down; each uses only those below it. ARCHITECTURE.md shows the path of
//! a publish through them.

mod deprecated;
#[doc(hidden)]
pub mod import;
pub mod bootstrap;
pub mod backup;
#[doc(hidden)]
pub mod set_aside;
pub mod recover;
#[doc(hidden)]
pub mod layout_1;
mod new_state;
pub mod listener;
pub mod service_manager;
mod exports;
mod umask;
mod error_chain;
#[doc(hidden)]
pub mod version;

pub use deprecated::*;
pub use exports::*;
pub use {holdfast_cluster as cluster, holdfast_codec as codec, holdfast_log as log};

#[doc(hidden)]
pub use holdfast_node_base::strategy;
#[doc(hidden)]
pub use holdfast_node_channel::read_thresholds;
