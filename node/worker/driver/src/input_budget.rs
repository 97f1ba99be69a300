//! The unfinished large packets of a worker share a budget. Small packets never wait for it.
//!
//! One half is for bytes as they come, so that a slow sender holds only what it has sent. When that half is full, a connection is
//! read on only with a reservation for its whole packet in the other half. So some packet can always be finished. The smallest
//! waiting packet gets the next reservation.

use std::collections::BTreeMap;

use holdfast_node_channel::ConnectionKey;

/// Bytes of each connection that do not count.
const FREE_BYTES: usize = 64 * 1024;
/// While others wait, a packet with a reservation must grow by this many bytes in this many ms.
const PROGRESS_BYTES: usize = 64 * 1024;
const PROGRESS_TIME: u64 = 4_000;
/// Packets up to this size have this much room of their own, so that they never wait for larger ones.
const MEDIUM_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct InputBudget {
    half: usize,
    /// Counted bytes of each packet without a reservation, and their sum.
    unreserved: BTreeMap<ConnectionKey, usize>,
    unreserved_bytes: usize,
    reserved: BTreeMap<ConnectionKey, Reservation>,
    reserved_bytes: usize,
    /// By the size of the packet. Each has the time since which it waits.
    waiting: BTreeMap<(usize, ConnectionKey), u64>,
}

#[derive(Debug)]
struct Reservation {
    packet_bytes: usize,
    /// Bytes that had come at `progress_at`.
    received: usize,
    progress_at: u64,
}

impl InputBudget {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { half: bytes / 2, ..Self::default() }
    }

    /// Changes the budget. Packets that have begun keep what they hold.
    pub(crate) fn set_bytes(&mut self, bytes: usize) {
        self.half = bytes / 2;
    }

    /// Whether more of a packet may be read. Otherwise [`InputBudget::next_admitted`] returns its connection later.
    pub(crate) fn may_read(
        &mut self,
        key: ConnectionKey,
        received: usize,
        packet_bytes: usize,
        now: u64,
    ) -> bool {
        let Some(counted) = received.checked_sub(FREE_BYTES) else { return true };
        if let Some(reservation) = self.reserved.get_mut(&key) {
            if received >= reservation.received + PROGRESS_BYTES {
                (reservation.received, reservation.progress_at) = (received, now);
            }
            return true;
        }
        self.unreserved_bytes =
            self.unreserved_bytes + counted - self.unreserved.insert(key, counted).unwrap_or(0);
        let has_room = self.unreserved_bytes < self.half;
        if has_room {
            self.waiting.remove(&(packet_bytes, key));
        } else {
            self.waiting.entry((packet_bytes, key)).or_insert(now);
        }
        has_room
    }

    /// The packet of a connection is handled, or the connection has ended.
    pub(crate) fn release(&mut self, key: ConnectionKey) {
        self.unreserved_bytes -= self.unreserved.remove(&key).unwrap_or(0);
        self.reserved_bytes -= self.reserved.remove(&key).map_or(0, |reservation| reservation.packet_bytes);
    }

    /// A waiting connection that may be read again.
    pub(crate) fn next_admitted(&mut self, now: u64) -> Option<ConnectionKey> {
        let (packet_bytes, key) = *self.waiting.keys().next()?;
        if let Some(counted) =
            self.unreserved.get(&key).copied().filter(|_| self.unreserved_bytes >= self.half)
        {
            let medium = self
                .reserved
                .values()
                .map(|reservation| reservation.packet_bytes)
                .filter(|bytes| *bytes <= MEDIUM_BYTES);
            if medium.sum::<usize>() + packet_bytes > MEDIUM_BYTES
                && !self.reserved.is_empty()
                && self.reserved_bytes + packet_bytes > self.half
            {
                return None;
            }
            self.release(key);
            self.reserved_bytes += packet_bytes;
            self.reserved
                .insert(key, Reservation { packet_bytes, received: FREE_BYTES + counted, progress_at: now });
        }
        self.waiting.pop_first().map(|((_, key), _)| key)
    }

    /// The time since which the oldest packet waits. An ended connection stays in the queue until its turn, and does not count.
    pub(crate) fn waits_since(&self) -> Option<u64> {
        let waiting = self.waiting.iter().filter(|((_, key), _)| self.unreserved.contains_key(key));
        waiting.map(|(_, since)| *since).min()
    }

    /// The connections that hold up others.
    pub(crate) fn stalled(&self, now: u64) -> Vec<ConnectionKey> {
        let stalled =
            self.reserved.iter().filter(|(_, reservation)| now > reservation.progress_at + PROGRESS_TIME);
        stalled.filter(|_| !self.waiting.is_empty()).map(|(key, _)| *key).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn key(slot: u32) -> ConnectionKey {
        ConnectionKey { slot, generation: 1 }
    }

    #[test]
    fn many_senders_all_finish_within_the_budget() {
        let mut budget = InputBudget::new(16 * MIB);
        let mut received: BTreeMap<_, usize> = (0..50).map(|slot| (key(slot), 0)).collect();
        for _ in 0..50 * 130 {
            received.retain(|key, bytes| {
                *bytes += if budget.may_read(*key, *bytes, 8 * MIB, 0) { FREE_BYTES } else { 0 };
                if *bytes == 8 * MIB {
                    budget.release(*key);
                }
                *bytes < 8 * MIB
            });
            while budget.next_admitted(0).is_some() {}
            assert!(received.values().sum::<usize>() <= 16 * MIB + 50 * 2 * FREE_BYTES);
        }
        assert_eq!((received.len(), budget.unreserved_bytes, budget.reserved_bytes), (0, 0, 0));
    }

    #[test]
    fn a_stalled_sender_gives_way_only_to_a_waiting_one_and_the_smallest_is_next() {
        let mut budget = InputBudget::new(2 * MIB);
        assert!(!budget.may_read(key(0), 2 * MIB, 8 * MIB, 0));
        assert_eq!(budget.next_admitted(0), Some(key(0)));
        assert_eq!(budget.stalled(60_000), []);
        assert!(!budget.may_read(key(1), 2 * MIB, 8 * MIB, 1));
        assert!(!budget.may_read(key(2), FREE_BYTES, 2 * MIB, 2));
        assert!(!budget.may_read(key(4), FREE_BYTES, MIB, 2));
        assert_eq!(budget.next_admitted(2), Some(key(4)));
        budget.release(key(4));
        assert!(budget.may_read(key(3), FREE_BYTES - 1, FREE_BYTES, 2));
        assert_eq!((budget.next_admitted(3), budget.stalled(PROGRESS_TIME)), (None, vec![]));
        assert_eq!(budget.stalled(PROGRESS_TIME + 1), [key(0)]);
        assert_eq!(budget.waits_since(), Some(1));
        budget.release(key(0));
        assert_eq!(budget.next_admitted(5_000), Some(key(2)));
    }
}
