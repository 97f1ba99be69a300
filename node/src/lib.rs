//! A node of Holdfast: listeners, sessions, routing and delivery on top of the replicated log.
//!
//! Modules are listed from the public interface down; each uses only those below it. ARCHITECTURE.md shows the path of
//! a publish through them.

pub mod cli;
pub mod bootstrap;
pub mod backup;
pub mod recover;
pub mod passwd;
pub mod listener;
pub mod runner;
pub mod driver;
pub mod worker;
pub mod hub;
pub mod log_reader;
pub mod authentication;
pub mod session;
pub mod channel;
mod event_message;
pub mod admin;
pub mod integration;
pub mod state;
pub mod sys_topics;
pub mod history;
pub mod topic_rates;
pub mod shared_state;
pub mod demand;
pub mod logins;
pub mod client_log;
mod logged_message;
pub mod routing;
pub mod sockets;
mod task;
pub mod service_manager;
pub mod clock;
pub mod config;
pub mod access;
pub mod limits;
pub mod events;
pub mod message;
pub mod metrics;
pub mod topic;

pub use {holdfast_cluster as cluster, holdfast_codec as codec, holdfast_log as log};
