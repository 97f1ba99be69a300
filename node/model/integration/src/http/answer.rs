//! The answer of an HTTP target, as far as it was read.

use hyper::{HeaderMap, StatusCode};

/// The answer of a server.
pub struct Answer {
    /// Its status.
    pub status: StatusCode,
    /// Its headers.
    pub headers: HeaderMap,
    /// The part of its body that was read.
    pub body: Vec<u8>,
    /// Why the body ends there.
    pub end: BodyEnd,
}

/// The reason why no more of a body was read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BodyEnd {
    /// The body has no more.
    Complete,
    /// The body is longer than the caller's limit.
    TooLarge,
    /// The connection ended, or the time.
    Broken,
}
