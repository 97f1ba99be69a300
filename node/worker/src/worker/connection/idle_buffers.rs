//! Frees the buffers and queues that a burst has left in a connection, about a second later.

use std::collections::VecDeque;

use super::conn::{Conn, List};
use super::slots::Slots;

/// Connections that one tick looks at.
const LOOKED_MAX: usize = 8_192;

/// Connections that keep buffers, in case more output comes.
#[derive(Debug, Default)]
pub(crate) struct IdleBuffers {
    pub(crate) slots: VecDeque<u32>,
    /// Those at the front that were listed before `second` began.
    due: usize,
    second: u32,
}

impl IdleBuffers {
    pub(crate) fn free(&mut self, conns: &mut Slots<Conn>, second: u32) {
        if second > self.second {
            (self.second, self.due) = (second, self.slots.len());
        }
        for _ in 0..self.due.min(LOOKED_MAX) {
            self.due -= 1;
            let Some(slot) = self.slots.pop_front() else { return };
            let Some(conn) = conns.get_mut(slot as usize) else { continue };
            if conn.output.is_empty() && !conn.has_shared_output() {
                conn.output = Vec::new();
                conn.memory = Default::default();
                conn.session().into_iter().for_each(|session| session.free_memory());
                if !conn.session().is_some_and(|session| session.has_spare_memory()) {
                    conn.listed.leave(List::Buffered);
                    continue;
                }
            }
            self.slots.push_back(slot);
        }
    }
}
