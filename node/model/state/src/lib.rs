//! The replicated state machines. Their state is a pure function of the log.

pub mod partition;
pub mod session;
pub mod meta;
pub mod access;
pub mod producer;
pub mod changes;
