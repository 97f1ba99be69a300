//! Simulations. Their time is virtual, so other work on the machine changes no result.

mod costs;
mod crossings;
mod faults;
mod kafka;
mod order;
mod promises;
mod thin_link;

mod parts;

// Simulations allocate much, and this `malloc` is faster than that of the C library.
use mimalloc as _;
