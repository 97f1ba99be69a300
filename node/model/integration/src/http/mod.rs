//! Settings of an HTTP target, the formats of its requests and replies, and the client that sends them.

pub(crate) mod influx;

pub mod settings;
pub mod auth;
pub mod reply;
pub mod request;
pub mod client;
mod early_answer;
pub mod answer;
pub mod bulk;
pub mod url;
pub mod private_texts;
