//! The threads that serve MQTT connections.
//!
//! `driver` has the sockets. `worker` has the protocol and does no I/O, so simulations run it unchanged.

pub mod driver;
pub mod worker;
pub mod session;
mod task;
