//! The log writer of a simulated node. A write reaches the disk when its time is over, so a power cut loses it until then.

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;
use holdfast_log::LogWrite;
use holdfast_node_channel::{Mailbox, Request};

use super::disk::SimDisk;

/// Limits for the time of a write on a good disk, in microseconds. The longer ones span several turns of the hub.
const WRITE_MICROS: [u64; 4] = [1, 1, 2_000, 30_000];
const TICK_MICROS: u64 = 50_000;
/// Ticks of the hub within which it has to notice a stall: the longest election timeout, and a few more.
const STALL_TICKS: u64 = 25;

pub(super) struct SimWriter {
    writes: Receiver<LogWrite>,
    disk: Arc<SimDisk>,
    seed: Seed,
    /// Time of each write. `None`: the seed draws it.
    fixed_time: Option<Duration>,
    renewal_due_at: Option<Duration>,
    in_flight: Option<InFlight>,
    pub(super) syncs: u64,
}

/// Times are in microseconds.
struct InFlight {
    write: LogWrite,
    began_at: u64,
    ends_at: u64,
    /// Ticks that the hub has surely seen since.
    ticks: u64,
    ticked_at: u64,
}

impl SimWriter {
    pub(super) fn new(
        writes: Receiver<LogWrite>,
        disk: Arc<SimDisk>,
        seed: u64,
        fixed_time: Option<Duration>,
    ) -> Self {
        disk.set_stalled(false);
        Self {
            writes,
            disk,
            seed: Seed::new(seed),
            fixed_time,
            renewal_due_at: None,
            in_flight: None,
            syncs: 0,
        }
    }

    pub(super) fn is_writing(&self) -> bool {
        self.in_flight.is_some()
    }

    pub(super) fn is_due(&self, now: u64) -> bool {
        self.in_flight.as_ref().is_some_and(|write| now >= write.ends_at)
    }

    /// Ends the write if it is due. Returns whether others may act before the hub learns of that.
    pub(super) fn finish(&mut self, now: u64, hub: &Mailbox<Request>) -> bool {
        let Some(InFlight { write, began_at, ends_at, .. }) =
            self.in_flight.take_if(|write| now >= write.ends_at)
        else {
            return false;
        };
        self.syncs += 1;
        let finished = self.disk.without_delay(|| write.run());
        hub.send_one(Request::Written(Box::new(finished), Duration::from_micros(ends_at - began_at)));
        self.fixed_time.is_none() && self.seed.below(4) == 0
    }

    /// Takes the write of a turn of the hub, and checks that a node with a stalled one renews no lease.
    pub(super) fn hub_turned(&mut self, now: u64, renewal_due_at: Option<Duration>) {
        if self.disk.take_synced_by_hub()
            && let Some(write) = &mut self.in_flight
        {
            // The hub has waited for it.
            (write.ends_at, write.ticks) = (now, 0);
        }
        if let Some(write) = self.writes.try_iter().last() {
            let limit = WRITE_MICROS[self.seed.below(4) as usize];
            let micros =
                self.fixed_time.map_or_else(|| self.seed.below(limit), |time| time.as_micros() as u64);
            let ends_at = now + self.disk.next_sync_micros() + micros;
            self.in_flight = Some(InFlight { write, began_at: now, ends_at, ticks: 0, ticked_at: now });
        }
        if let Some(write) = self.in_flight.as_mut().filter(|write| now >= write.ticked_at + TICK_MICROS) {
            (write.ticks, write.ticked_at) = (write.ticks + 1, now);
            self.disk.set_stalled(write.ticks > STALL_TICKS);
        }
        let before = std::mem::replace(&mut self.renewal_due_at, renewal_due_at);
        let has_renewed = before.is_some() && renewal_due_at > before;
        assert!(!(has_renewed && self.disk.is_stalled()), "a stalled node has renewed its lease");
    }
}
