//! A node of Holdfast: listeners, sessions, routing and delivery on top of the replicated log.
//!
//! Modules are listed from the public interface down; each uses only those below it. ARCHITECTURE.md shows the path of
//! a publish through them.

pub mod import;
pub mod bootstrap;
pub mod backup;
pub mod set_aside;
pub mod recover;
pub mod layout_1;
mod new_state;
pub mod listener;
pub mod service_manager;
mod umask;
pub mod version;
