//! Settings that all targets have: server, TLS, secrets and timeout.

pub mod postgres;

pub mod connector;
pub mod proxy;
pub mod addresses;
pub mod timeout;
pub mod tls;
mod private_ca;
pub mod system_ca;
pub mod server;
pub mod secret;
