//! The kind `republish`: it derives messages from those of the log. They are called its outputs.

pub mod settings;
pub mod chain;
mod topic;
mod value;
