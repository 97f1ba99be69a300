//! Integrations: they send messages from the log to other systems.

pub mod refusal_letter;
pub mod topic_rules;
pub mod assignment;
pub mod status;
pub mod condition_errors;
pub mod logged;
pub mod settings;
pub mod republish;
pub mod dead_letter;
pub mod row;
pub mod bridge;
pub mod condition;
mod expression;
pub mod target_settings;
pub mod http;
pub mod kafka;
pub mod postgres;
pub mod format;
pub mod outcome;
pub mod batch;
pub mod connection;
pub mod sealing;
pub mod failure;
