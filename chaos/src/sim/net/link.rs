//! One direction between two nodes, with the frames on their way in each lane.

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_chaos_net::seed::Seed;
use holdfast_cluster::link::{QUEUES, SendError};

use super::frame::OutgoingFrame;
use super::send_queues::SendQueues;

/// Longest time until a lost frame is sent again, in microseconds. Its lane waits for it.
const RESENT_MICROS: u64 = 300_000;

pub(super) struct Link {
    /// Frames that wait for bandwidth, if that is limited.
    pub(super) unsent: SendQueues,
    lanes: [LaneQueue; QUEUES],
    /// Arrival time of the first frame in the lanes. Each turn of a hub asks all its links for it.
    first_at: Option<u64>,
    /// End of the current cut.
    pub(super) cut_until: u64,
    /// Smallest delay and its variation, in microseconds.
    delay: (u64, u64),
    pub(super) degradation: Degradation,
    /// Number of the connection at the receiving end; 0 if it has none.
    pub(super) connection: u64,
    /// Time at which the receiving end learns of the connection. Nothing arrives earlier.
    pub(super) known_at: u64,
    /// Time at which the receiving end last received from the sender.
    pub(super) last_heard: u64,
    /// Time at which the receiving end learns that the sender has closed the connection.
    pub(super) close_at: Option<u64>,
    /// Earliest time of the next connection.
    pub(super) dial_at: u64,
}

/// Temporary faults of a link.
#[derive(Clone, Copy, Default)]
pub(super) struct Degradation {
    pub(super) until: u64,
    /// Smallest delay and its variation, in microseconds.
    pub(super) least: u64,
    pub(super) more: u64,
    /// Lost frames, per thousand. Raft frames are lost permanently, others are sent again.
    pub(super) loss: u64,
    /// Duplicated and reordered Raft frames, per thousand. Raft must tolerate this, although QUIC does not do it.
    pub(super) duplicate: u64,
    pub(super) reorder: u64,
}

/// Totals of all frames.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::sim) struct FrameCounts {
    pub(in crate::sim) sent: u64,
    pub(in crate::sim) slowed: u64,
    pub(in crate::sim) lost: u64,
    pub(in crate::sim) duplicated: u64,
    pub(in crate::sim) reordered: u64,
    /// Ends of connections that a hub has learned of.
    pub(in crate::sim) breaks: u64,
}

#[derive(Default)]
struct LaneQueue {
    frames: VecDeque<(u64, Bytes)>,
    bytes: usize,
    last: u64,
}

impl LaneQueue {
    /// Inserts a frame behind all frames that arrive no later.
    fn insert(&mut self, at: u64, bytes: Bytes) {
        self.bytes += bytes.len();
        let place = self.frames.partition_point(|(other, _)| *other <= at);
        self.frames.insert(place, (at, bytes));
    }
}

impl Link {
    pub(super) fn new(delay: (u64, u64)) -> Link {
        Link {
            unsent: SendQueues::default(),
            lanes: Default::default(),
            first_at: None,
            cut_until: 0,
            delay,
            degradation: Degradation::default(),
            connection: 0,
            known_at: 0,
            last_heard: 0,
            close_at: None,
            dial_at: 0,
        }
    }

    /// Begins a connection, of which the receiving end learns at `known`.
    pub(super) fn open(&mut self, connection: u64, now: u64, known: u64) {
        self.clear();
        (self.connection, self.last_heard, self.known_at, self.close_at) = (connection, now, known, None);
    }

    /// Drops all frames on their way.
    pub(super) fn clear(&mut self) {
        self.unsent = SendQueues::default();
        self.lanes = Default::default();
        self.first_at = None;
        self.close_at = None;
    }

    /// Drops a random part of the frames, which the sender had not handed to the network.
    pub(super) fn truncate(&mut self, seed: &mut Seed) {
        self.unsent = SendQueues::default();
        for lane in &mut self.lanes {
            lane.frames.truncate(seed.below(lane.frames.len() as u64 + 1) as usize);
            lane.bytes = lane.frames.iter().map(|(_, bytes)| bytes.len()).sum();
        }
        self.find_first();
    }

    pub(super) fn send(
        &mut self,
        OutgoingFrame { lane, bytes, of_raft }: OutgoingFrame,
        (now, bytes_max, lost): (u64, usize, bool),
        seed: &mut Seed,
        counts: &mut FrameCounts,
    ) -> Result<(), SendError> {
        let degradation = Some(self.degradation).filter(|degradation| now < degradation.until);
        let (least, more) =
            degradation.map_or(self.delay, |degradation| (degradation.least, degradation.more));
        let mut delay = least + seed.below(more + 1);
        let mut roll = |odds: u64| odds > 0 && seed.below(1_000) < odds;
        let (reorder, duplicate, dropped) = degradation.map_or((false, false, false), |degradation| {
            (roll(degradation.reorder), roll(degradation.duplicate), roll(degradation.loss))
        });
        let lane = &mut self.lanes[lane.queue_index()];
        if !lane.frames.is_empty() && lane.bytes + bytes.len() > bytes_max {
            return Err(SendError::Full);
        }
        counts.sent += 1;
        counts.slowed += u64::from(degradation.is_some());
        counts.lost += u64::from(dropped);
        if lost || of_raft && dropped {
            return Ok(());
        }
        if dropped || of_raft && reorder {
            delay += seed.below(RESENT_MICROS);
        }
        let at = (now + delay).max(self.known_at);
        if of_raft && reorder {
            counts.reordered += 1;
            lane.insert(at, bytes.clone());
        } else {
            lane.last = at.max(lane.last);
            lane.insert(lane.last, bytes.clone());
        }
        if of_raft && duplicate {
            counts.duplicated += 1;
            lane.insert(at + seed.below(RESENT_MICROS), bytes);
        }
        self.find_first();
        Ok(())
    }

    /// Removes and returns the first frame that has arrived.
    pub(super) fn arrived(&mut self, now: u64) -> Option<(u64, Bytes)> {
        let first = |lane: &LaneQueue| lane.frames.front().map(|(at, _)| *at);
        self.next_arrival().filter(|at| *at <= now)?;
        let at = self.first_at?;
        let lane = self.lanes.iter_mut().find(|lane| first(lane) == Some(at))?;
        let (at, bytes) = lane.frames.pop_front()?;
        lane.bytes -= bytes.len();
        self.find_first();
        Some((at, bytes))
    }

    pub(super) fn next_arrival(&self) -> Option<u64> {
        self.first_at.map(|at| at.max(self.cut_until))
    }

    fn find_first(&mut self) {
        self.first_at = self.lanes.iter().filter_map(|lane| lane.frames.front().map(|(at, _)| *at)).min();
    }

    pub(super) fn is_cut(&self, now: u64) -> bool {
        now < self.cut_until
    }

    /// Time at which the last frame arrives.
    pub(super) fn last_arrival(&self) -> u64 {
        self.lanes.iter().map(|lane| lane.last).max().unwrap_or(0)
    }
}
