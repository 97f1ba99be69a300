//! Hubs and workers inside the test, which decides the order of their turns.

mod bootstrapping;
mod full_disk;
mod many_sessions;
mod memory;
mod owner;
mod scram;
mod subscribing;

mod clock;
#[allow(dead_code, reason = "the tests of processes use the rest")]
#[path = "../common/wire.rs"]
mod wire;

// It replaces `malloc`, as in a node. That of the C library merges freed blocks in bursts, which no node sees.
use mimalloc as _;
