//! The memory and the work that an expression may use for one message.
//!
//! Both are counted and not measured, so all nodes decide alike.

use std::cell::Cell;
use std::rc::Rc;

use super::error::{Evaluated, EvaluationError};

/// Bytes of the values that exist at one time, for an empty message.
const MEMORY_BYTES_MIN: usize = 32 << 20;
/// Further ones for each byte of the message, so that a few copies of any message fit.
const MEMORY_PER_BYTE: usize = 4;

pub(super) struct Budget {
    /// The unit is one byte that is read.
    work_left: usize,
    memory_left: Rc<Cell<usize>>,
}

/// Memory that returns to its budget when it is dropped.
pub(super) struct Reservation {
    memory_left: Rc<Cell<usize>>,
    bytes: usize,
}

impl Budget {
    pub(super) fn new(message_bytes: usize, work_max: usize) -> Self {
        let memory = MEMORY_BYTES_MIN + MEMORY_PER_BYTE * message_bytes;
        Self { work_left: work_max, memory_left: Rc::new(Cell::new(memory)) }
    }

    #[inline]
    pub(super) fn spend(&mut self, work: usize) -> Evaluated<()> {
        let left = self.work_left.checked_sub(work);
        self.work_left = left.ok_or(EvaluationError::Bound("it needs too many steps for this message"))?;
        Ok(())
    }

    /// Takes memory before it is allocated. Filling it is work too.
    pub(super) fn reserve(&mut self, bytes: usize) -> Evaluated<Reservation> {
        let mut reservation = Reservation { memory_left: Rc::clone(&self.memory_left), bytes: 0 };
        self.grow(&mut reservation, bytes)?;
        Ok(reservation)
    }

    pub(super) fn grow(&mut self, reservation: &mut Reservation, bytes: usize) -> Evaluated<()> {
        let left = self.memory_left.get().checked_sub(bytes);
        self.memory_left
            .set(left.ok_or(EvaluationError::Bound("it needs too much memory for this message"))?);
        reservation.bytes += bytes;
        self.spend(bytes)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.memory_left.set(self.memory_left.get() + self.bytes);
    }
}
