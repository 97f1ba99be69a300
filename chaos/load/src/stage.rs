//! The stages of a load, at which a benchmark reads metrics or limits the broker.

use std::io;

/// A stage that begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// All clients have connected and subscribed.
    WarmUp,
    /// The figures count from here.
    Measurement,
    /// The last messages are awaited, and the sessions are removed.
    Drain,
}

/// Learns of each stage. Its error ends the load.
pub(crate) type Observer<'a> = &'a mut dyn FnMut(Stage) -> io::Result<()>;
