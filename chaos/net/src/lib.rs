//! The network side of tests: an MQTT client with a codec of its own, and the proxy between nodes.
//!
//! `holdfast-chaos` exports these modules. They share no code with the broker, so they do not share its faults.

pub mod proxy;
pub mod client;
pub mod endpoint;
pub mod transport;
pub mod seed;
pub mod wire;
