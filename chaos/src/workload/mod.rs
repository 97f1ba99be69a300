//! The clients of storms and kill tests: their settings, behavior and recorded events.
//!
//! Each client has a thread that connects to a random node, works until the connection ends, and connects again. It
//! only records what it saw; `check` assesses it later.

mod client_thread;
mod subscriber;
pub(crate) mod publisher;
mod reader;
mod will_message;
pub(crate) mod clients;
pub(crate) mod drain;
pub(crate) mod link_load;
mod node_addresses;
pub(crate) mod receiver;
pub(crate) mod recorder;
pub(crate) mod payload;

pub(crate) use client_thread::ClientThread;
pub(crate) use node_addresses::NodeAddresses;
