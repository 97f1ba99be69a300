//! The order in which connections without a CONNECT are read, so that a storm of them neither collapses nor holds up connected clients.
//!
//! A *step* is one read of such a connection. Steps of begun handshakes go first. A turn spends about a millisecond on steps.
//!
//! Invariant: it is pure. Times are monotonic, in ms.

use std::time::Duration;

use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::waiting_room::{Waiting, WaitingRoom};

/// CPU time after which a turn takes no further step. One signature can take longer.
const TURN_CPU_MAX: Duration = Duration::from_millis(1);
/// Connections of one stage that are called for a turn.
const CALLS_MAX: usize = 128;

/// How far a connection has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The node has answered it already.
    Begun,
    /// Its ClientHello is next, which costs a signature.
    TlsHello,
    /// Its CONNECT or its HTTP request is next.
    Plain,
}

/// What the parts behind a worker can take now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    /// CONNECTs for the hub.
    pub(crate) connects: usize,
    /// Whether the password pool leaves CPU time for a new TLS handshake.
    pub(crate) allows_hello: bool,
}

impl Room {
    fn allows(self, stage: Stage) -> bool {
        self.connects > 0 && (self.allows_hello || stage != Stage::TlsHello)
    }
}

/// The connections of one worker that have input, and wait for a step.
#[derive(Debug, Default)]
pub(crate) struct ConnectQueue {
    /// By [`Stage`].
    rooms: [WaitingRoom<ConnectionKey>; 3],
    /// Connections whose turn has come. They take their step in the next turn.
    called: Vec<Waiting<ConnectionKey>>,
    /// New connections of each stage that the next turn calls. It follows the number that fit into the last one.
    new_calls: usize,
    /// The steps of this turn, and their CPU time.
    steps: usize,
    spent: Duration,
}

impl ConnectQueue {
    /// Whether a connection may take a step at once. Otherwise it waits until it is called.
    pub(crate) fn enter(&mut self, key: ConnectionKey, stage: Stage, room: Room, now: u64) -> bool {
        let is_first = self.called.is_empty()
            && self.rooms[Stage::Begun as usize].is_empty()
            && self.rooms[stage as usize].is_empty();
        let may_step = is_first && self.spent < TURN_CPU_MAX && room.allows(stage);
        if !may_step {
            self.rooms[stage as usize].push(key, now);
        }
        may_step
    }

    /// If a connection that waits may take its step now, returns the time at which it has entered.
    pub(crate) fn take_call(&mut self, key: ConnectionKey) -> Option<u64> {
        let at = self.called.iter().position(|called| called.item == key)?;
        (self.spent < TURN_CPU_MAX).then(|| self.called.remove(at).since)
    }

    /// Notes a step.
    pub(crate) fn stepped(&mut self, cpu: Duration) {
        self.steps += 1;
        self.spent += cpu;
    }

    /// Begins the next turn, and returns the connections that are called. `exists` tells whether one is still open.
    pub(crate) fn next_turn(
        &mut self,
        room: Room,
        now: u64,
        mut exists: impl FnMut(ConnectionKey) -> bool,
    ) -> impl Iterator<Item = ConnectionKey> {
        let was_full = std::mem::take(&mut self.spent) >= TURN_CPU_MAX;
        let steps = std::mem::take(&mut self.steps);
        self.new_calls = if was_full { steps.min(self.new_calls) } else { 2 * steps }.clamp(1, CALLS_MAX);
        self.called.retain(|called| exists(called.item));
        if self.called.is_empty() {
            let mut connects = room.connects;
            for stage in [Stage::Begun, Stage::TlsHello, Stage::Plain] {
                let calls = if stage == Stage::Begun { CALLS_MAX } else { self.new_calls };
                // Each stage gets at least one step, so that handshakes which never end cannot keep new ones out.
                let calls = if room.allows(stage) { calls.min(connects.max(1)) } else { 0 };
                let before = self.called.len();
                let next = std::iter::from_fn(|| self.rooms[stage as usize].pop(now));
                self.called.extend(next.filter(|waiting| exists(waiting.item)).take(calls));
                // A ClientHello brings no CONNECT yet.
                if stage != Stage::TlsHello {
                    connects = connects.saturating_sub(self.called.len() - before);
                }
            }
        }
        self.called.iter().map(|called| called.item)
    }

    /// Whether no connection waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.called.is_empty() && self.rooms.iter().all(WaitingRoom::is_empty)
    }

    /// Begins the next turn while no connection waits.
    pub(crate) fn rest(&mut self) {
        self.steps = 0;
        self.spent = Duration::ZERO;
    }

    /// Removes the connections that `stays` declines. Returns the time at which the oldest of the others has entered.
    pub(crate) fn sweep(&mut self, mut stays: impl FnMut(&Waiting<ConnectionKey>) -> bool) -> Option<u64> {
        self.rooms.iter_mut().for_each(|room| room.retain(&mut stays));
        self.rooms.iter().filter_map(WaitingRoom::oldest_since).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WIDE: Room = Room { connects: 1_000, allows_hello: true };
    const SIGNATURE: Duration = Duration::from_millis(3);

    fn key(slot: u32) -> ConnectionKey {
        ConnectionKey { slot, generation: 1 }
    }

    /// The slots that take a step in the next turn, if each costs `cpu`.
    fn turn(queue: &mut ConnectQueue, room: Room, now: u64, cpu: impl Fn(u32) -> Duration) -> Vec<u32> {
        let mut woken: Vec<_> = queue.next_turn(room, now, |_| true).collect();
        woken.retain(|key| queue.take_call(*key).inspect(|_| queue.stepped(cpu(key.slot))).is_some());
        woken.iter().map(|key| key.slot).collect()
    }

    #[test]
    fn a_turn_has_one_signature_and_begun_handshakes_go_before_it() {
        let mut queue = ConnectQueue::default();
        assert!(queue.enter(key(0), Stage::TlsHello, WIDE, 0));
        queue.stepped(SIGNATURE);
        assert!((1..5).all(|slot| !queue.enter(key(slot), Stage::TlsHello, WIDE, 0)));
        assert!((10..12).all(|slot| !queue.enter(key(slot), Stage::Begun, WIDE, 0)));
        let cpu = |slot| if slot < 10 { SIGNATURE } else { SIGNATURE / 100 };
        assert_eq!(turn(&mut queue, WIDE, 10, cpu), [10, 11, 1]);
        assert_eq!(turn(&mut queue, WIDE, 20, cpu), [2]);
        assert_eq!(turn(&mut queue, WIDE, 600, cpu), [4], "the newest goes first now");
        assert_eq!(turn(&mut queue, WIDE, 610, cpu), [3]);
        assert!(queue.is_empty());
    }

    #[test]
    fn cheap_steps_fill_a_turn_as_far_as_the_hub_has_room() {
        let mut queue = ConnectQueue::default();
        let full = Room { connects: 0, ..WIDE };
        assert!((0..1_000).all(|slot| !queue.enter(key(slot), Stage::Plain, full, 0)));
        let mut steps = |room| turn(&mut queue, room, 1, |_| Duration::from_micros(20)).len();
        assert_eq!([full, WIDE, WIDE, WIDE, Room { connects: 5, ..WIDE }].map(&mut steps), [0, 1, 2, 4, 5]);
        assert_eq!([WIDE; 4].map(&mut steps), [10, 20, 40, 50]);
    }

    #[test]
    fn begun_handshakes_that_take_all_room_at_the_hub_keep_no_new_client_out() {
        let mut queue = ConnectQueue::default();
        let full = Room { connects: 0, ..WIDE };
        assert!((0..40).all(|slot| !queue.enter(key(slot), Stage::Begun, full, 0)));
        assert!(!queue.enter(key(100), Stage::TlsHello, full, 0));
        assert!(!queue.enter(key(200), Stage::Plain, full, 0));
        assert_eq!(turn(&mut queue, Room { connects: 2, ..WIDE }, 1, |_| Duration::ZERO), [0, 1, 100, 200]);
    }

    #[test]
    fn a_busy_password_pool_holds_up_only_new_tls_handshakes() {
        let mut queue = ConnectQueue::default();
        let busy = Room { allows_hello: false, ..WIDE };
        assert!(!queue.enter(key(0), Stage::TlsHello, busy, 0));
        assert!(queue.enter(key(1), Stage::Plain, busy, 0) && queue.enter(key(2), Stage::Begun, busy, 0));
        assert_eq!([busy, WIDE].map(|room| turn(&mut queue, room, 1, |_| SIGNATURE).len()), [0, 1]);
    }
}
