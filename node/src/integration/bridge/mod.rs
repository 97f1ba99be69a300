//! The MQTT bridge: its settings, the mapping of messages, and the login at the other broker, which is its target.

pub mod probe;
pub mod connection;
pub mod mapping;
pub mod settings;
