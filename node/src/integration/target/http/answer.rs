//! The answer of an HTTP target, as far as it was read.

use hyper::{HeaderMap, StatusCode};

/// The answer of a server.
pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Vec<u8>,
    pub(super) end: BodyEnd,
}

/// The reason why no more of a body was read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyEnd {
    Complete,
    TooLarge,
    /// The connection ended, or the time.
    Broken,
}
