//! Hubs and workers inside the test, which decides the order of their turns.

mod bootstrapping;
mod full_disk;
mod many_sessions;
mod owner;
mod scram;
mod subscribing;

mod clock;
#[allow(dead_code, reason = "the tests of processes use the rest")]
#[path = "../common/wire.rs"]
mod wire;

/// The allocator of a node. The system's one merges freed blocks in bursts, which no node sees.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
