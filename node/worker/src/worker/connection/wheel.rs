//! Timers of a worker: a wheel with one slot for each second. A connection has one timer.

use std::collections::VecDeque;

use holdfast_node_channel::ConnectionKey;

/// Number of slots. A longer timer is due early, and its owner sets it again.
const SLOTS: usize = 512;
/// Timers that one tick handles.
const DUE_MAX: usize = 4_096;

/// A timer wheel.
#[derive(Debug)]
pub(crate) struct Wheel {
    slots: Vec<Vec<ConnectionKey>>,
    /// The current second.
    at: u32,
    /// Timers that are due and left for later ticks.
    overdue: VecDeque<ConnectionKey>,
}

impl Default for Wheel {
    fn default() -> Self {
        Self { slots: vec![Vec::new(); SLOTS], at: 0, overdue: VecDeque::new() }
    }
}

impl Wheel {
    /// Sets the timer of `key` to `second`, or to one turn of the wheel if that is earlier.
    pub(crate) fn set(&mut self, key: ConnectionKey, second: u32) {
        let wait = second.saturating_sub(self.at).clamp(1, 511);
        self.slots[(self.at + wait) as usize % SLOTS].push(key);
    }

    /// Moves the wheel on to `second` and appends the next keys that are due.
    pub(crate) fn turn(&mut self, second: u32, due: &mut Vec<ConnectionKey>) {
        let steps = second.saturating_sub(self.at).min(512);
        for _ in 0..steps {
            self.at += 1;
            self.overdue.extend(std::mem::take(&mut self.slots[self.at as usize % SLOTS]));
        }
        self.at = second;
        due.extend(self.overdue.drain(..self.overdue.len().min(DUE_MAX)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_is_due_once() {
        let mut wheel = Wheel::default();
        let key = |slot| ConnectionKey { slot, generation: 0 };
        wheel.set(key(1), 3);
        wheel.set(key(2), 600);
        let mut due = Vec::new();
        wheel.turn(2, &mut due);
        assert!(due.is_empty());
        wheel.turn(3, &mut due);
        assert_eq!(due, [key(1)]);
        wheel.turn(510, &mut due);
        assert_eq!(due.len(), 1);
        wheel.turn(511, &mut due);
        assert_eq!(due, [key(1), key(2)], "a long timer is due early, and its owner sets it again");
    }
}
