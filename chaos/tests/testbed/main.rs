//! Rules of whole nodes, in one process and on virtual time. A test waits for minutes in milliseconds, and always takes the same course.
//!
//! `TESTBED_TRACE=1` prints the logs of the nodes.

mod access;
mod admin;
mod integrations;
mod messages;
mod monitoring;
mod operation;
mod rules;
mod wiring;

mod helpers;

// Simulations allocate much, and this `malloc` is faster than that of the C library.
use mimalloc as _;
