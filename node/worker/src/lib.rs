//! The protocol side of the threads that serve MQTT connections. It does no I/O, so simulations run it unchanged.

pub mod worker;
