//! Settings of an HTTP target, and the formats of its requests and replies.

pub(crate) mod influx;

pub mod settings;
pub mod auth;
pub mod reply;
pub mod request;
pub mod answer;
pub mod bulk;
pub mod url;
pub mod private_texts;
