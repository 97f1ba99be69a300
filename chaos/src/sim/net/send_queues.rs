//! Frames that wait for the bandwidth of one direction between two nodes, as in the real link.
//!
//! Each lane has a bounded queue. The highest priority is sent first, and lanes of equal priority take turns, also in the middle
//! of a frame. The bulk lane has a connection of its own, so it does not wait for the others.

use std::cmp::Reverse;
use std::collections::VecDeque;

use holdfast_cluster::link::{Lane, QUEUES, SendError};

use super::frame::OutgoingFrame;

/// One of the two QUIC connections between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Connection {
    Main,
    Bulk,
}

#[derive(Default)]
struct Stream {
    frames: VecDeque<OutgoingFrame>,
    /// Size of all frames.
    bytes: usize,
    /// Bytes of the first frame that have left.
    sent_bytes: usize,
    /// Number of its last turn.
    turn: u64,
}

#[derive(Default)]
pub(super) struct SendQueues {
    streams: [Stream; QUEUES],
    turns: u64,
}

impl SendQueues {
    /// Queues a frame. An empty queue accepts any size.
    pub(super) fn push(&mut self, frame: OutgoingFrame) -> Result<(), SendError> {
        let stream = &mut self.streams[frame.lane.queue_index()];
        if !stream.frames.is_empty() && stream.bytes + frame.bytes.len() > frame.lane.queue_bytes_max() {
            return Err(SendError::Full);
        }
        stream.bytes += frame.bytes.len();
        stream.frames.push_back(frame);
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.streams.iter().all(|stream| stream.frames.is_empty())
    }

    /// Whether a frame of the bulk lane has left in part.
    pub(super) fn is_within_bulk_frame(&self) -> bool {
        self.streams[Lane::Bulk.queue_index()].sent_bytes > 0
    }

    /// Sends up to `bytes_max` on one connection, and returns how many. Frames whose last byte has left go to `complete`.
    pub(super) fn send(
        &mut self,
        connection: Connection,
        bytes_max: usize,
        complete: &mut Vec<OutgoingFrame>,
    ) -> usize {
        let mut left = bytes_max;
        while left > 0
            && let Some(index) = self.next_stream(connection)
        {
            self.turns += 1;
            let stream = &mut self.streams[index];
            let frame_bytes = stream.frames[0].bytes.len();
            let sent = left.min(frame_bytes - stream.sent_bytes);
            left -= sent;
            stream.turn = self.turns;
            stream.sent_bytes += sent;
            if stream.sent_bytes == frame_bytes {
                stream.sent_bytes = 0;
                stream.bytes -= frame_bytes;
                complete.extend(stream.frames.pop_front());
            }
        }
        bytes_max - left
    }

    /// Of the streams with the highest priority, the one that has waited longest.
    fn next_stream(&self, connection: Connection) -> Option<usize> {
        let waiting =
            self.streams.iter().filter_map(|stream| Some((stream.frames.front()?.lane, stream.turn)));
        let own = waiting.filter(|(lane, _)| (*lane == Lane::Bulk) == (connection == Connection::Bulk));
        own.min_by_key(|(lane, turn)| (Reverse(lane.priority()), *turn)).map(|(lane, _)| lane.queue_index())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(lane: Lane, bytes: usize) -> OutgoingFrame {
        OutgoingFrame { lane, bytes: vec![0; bytes].into(), of_raft: false }
    }

    /// Lanes of the frames that are complete after this many packets of 100 bytes.
    fn send_packets(queues: &mut SendQueues, packets: usize) -> Vec<Lane> {
        let mut complete = Vec::new();
        for _ in 0..packets {
            queues.send(Connection::Main, 100, &mut complete);
        }
        complete.iter().map(|frame| frame.lane).collect()
    }

    #[test]
    fn a_control_frame_overtakes_data_that_has_begun_to_leave() {
        let mut queues = SendQueues::default();
        queues.push(frame(Lane::Feed, 1_000)).unwrap();
        assert_eq!(send_packets(&mut queues, 5), []);
        queues.push(frame(Lane::Control, 100)).unwrap();
        assert_eq!(send_packets(&mut queues, 1), [Lane::Control]);
        assert_eq!(send_packets(&mut queues, 5), [Lane::Feed]);
        assert!(queues.is_empty());
    }

    #[test]
    fn lanes_of_one_priority_take_turns() {
        let mut queues = SendQueues::default();
        queues.push(frame(Lane::Feed, 1_000)).unwrap();
        queues.push(frame(Lane::Qos0, 300)).unwrap();
        assert_eq!(send_packets(&mut queues, 5), []);
        assert_eq!(send_packets(&mut queues, 1), [Lane::Qos0]);
    }

    #[test]
    fn a_full_queue_refuses_frames_of_its_lane_only() {
        let mut queues = SendQueues::default();
        queues.push(frame(Lane::Control, Lane::Control.queue_bytes_max() + 1)).unwrap();
        assert_eq!(queues.push(frame(Lane::Control, 1)), Err(SendError::Full));
        assert_eq!(queues.push(frame(Lane::Rpc, 1)), Ok(()));
    }
}
