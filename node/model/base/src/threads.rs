//! The stack of the threads that parse or evaluate nested input, such as expressions, patterns, JSON and TOML.

use std::thread::Builder;

/// Size of such a stack. Only the pages that a thread has used cost memory.
///
/// The parsers limit the depth of their input, but the size of a frame depends on the compiler and its optimisation.
/// docs/internals/threads.md has the measured needs.
pub const STACK_BYTES: usize = 32 << 20;

/// Prepares a thread with such a stack.
pub fn builder(name: &str) -> Builder {
    Builder::new().name(name.to_owned()).stack_size(STACK_BYTES)
}
