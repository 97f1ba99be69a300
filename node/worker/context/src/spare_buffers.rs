//! Small output buffers that the connections of a worker use in turn.
//!
//! A device gets a few bytes now and then. It borrows a buffer until its socket has accepted them, so it holds none while it is
//! idle, allocates nothing, and writes to memory that is in the CPU's cache.

/// Capacity of a buffer that is lent, at most. A connection keeps a larger one for a second, because it would grow it again.
pub const SMALL_BUFFER_BYTES: usize = 1_024;
/// Buffers that are kept: those of the sockets that one turn writes. Further ones are freed.
const BUFFERS_MAX: usize = 512;

/// Empty buffers, the one that was used last at the end.
#[derive(Debug, Default)]
pub struct SpareBuffers {
    buffers: Vec<Vec<u8>>,
}

impl SpareBuffers {
    /// Gives a buffer to an output that has none, before something is appended to it.
    #[inline(always)]
    pub fn lend(&mut self, output: &mut Vec<u8>) {
        if output.capacity() == 0 {
            *output = self.buffers.pop().unwrap_or_default();
        }
    }

    /// Takes the buffer of an output that is empty and small.
    pub fn take_back(&mut self, output: &mut Vec<u8>) {
        assert!(output.is_empty(), "the next connection gets no byte of this one");
        let buffer = std::mem::take(output);
        if buffer.capacity() > 0 && self.buffers.len() < BUFFERS_MAX {
            self.buffers.push(buffer);
        }
    }
}
