//! A connection from its CONNECT to its session: checks, authentication and admission.

pub(crate) mod authentication;
pub(crate) mod admission;
mod session_id;
pub(crate) mod handshake;
pub(crate) mod held_connacks;
pub(crate) mod renewals;
pub(crate) mod rate_limit;
pub(crate) mod window;
