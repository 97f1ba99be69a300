//! The bandwidth of the nodes. All peers share what a node can send, and what it can receive.
//!
//! Time has slots. In each, the connections take what their two nodes have left, and the one that has waited longest is first.

use super::frame::OutgoingFrame;
use super::link::Link;
use super::send_queues::Connection;

/// Length of a slot, in microseconds.
const SLOT_MICROS: u64 = 1_000;

/// One direction of a connection.
#[derive(Clone, Copy)]
struct Flow {
    from: usize,
    to: usize,
    connection: Connection,
}

/// A frame whose last byte has left its sender.
pub(super) struct Departure {
    /// Index of its link.
    pub(super) link: usize,
    /// In microseconds.
    pub(super) at: u64,
    pub(super) frame: OutgoingFrame,
}

pub(super) struct Bandwidth {
    nodes: usize,
    /// What each node can send, and receive, in a slot.
    slot_bytes: usize,
    /// End of the current slot, in microseconds.
    slot_end: u64,
    /// In the order of their next turns.
    flows: Vec<Flow>,
}

impl Bandwidth {
    pub(super) fn new(nodes: usize, bytes_per_second: u64, now: u64) -> Bandwidth {
        let pairs = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
        let flows = pairs.flat_map(|(from, to)| {
            [Connection::Main, Connection::Bulk].map(|connection| Flow { from, to, connection })
        });
        let slot_bytes = (bytes_per_second * SLOT_MICROS).div_ceil(1_000_000) as usize;
        Bandwidth { nodes, slot_bytes, slot_end: now + SLOT_MICROS, flows: flows.collect() }
    }

    /// Time at which the next bytes leave, if any wait.
    pub(super) fn next_slot_end(&self, links: &[Link]) -> Option<u64> {
        links.iter().any(|link| !link.unsent.is_empty()).then_some(self.slot_end)
    }

    /// Sends the bytes of all slots that have ended. `links` are by direction: `from * nodes + to`.
    pub(super) fn send_until(&mut self, now: u64, links: &mut [Link]) -> Vec<Departure> {
        let mut departures = Vec::new();
        while self.slot_end <= now {
            self.send_slot(links, &mut departures);
            self.slot_end += SLOT_MICROS;
        }
        departures
    }

    fn send_slot(&mut self, links: &mut [Link], departures: &mut Vec<Departure>) {
        let mut uplink_bytes = vec![self.slot_bytes; self.nodes];
        let mut downlink_bytes = uplink_bytes.clone();
        let mut served = Vec::new();
        let mut complete = Vec::new();
        self.flows.retain(|flow| {
            let link = flow.from * self.nodes + flow.to;
            let room = uplink_bytes[flow.from].min(downlink_bytes[flow.to]);
            let sent = links[link].unsent.send(flow.connection, room, &mut complete);
            uplink_bytes[flow.from] -= sent;
            downlink_bytes[flow.to] -= sent;
            departures.extend(complete.drain(..).map(|frame| Departure { link, at: self.slot_end, frame }));
            if sent > 0 {
                served.push(*flow);
            }
            sent == 0
        });
        self.flows.append(&mut served);
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::link::Lane;

    use super::*;

    /// Milliseconds after which frames of 10 KB have left, among three nodes with 1 MB/s.
    fn departures(frames: &[(usize, usize, Lane)]) -> Vec<u64> {
        let mut links: Vec<Link> = (0..9).map(|_| Link::new((0, 0))).collect();
        for &(from, to, lane) in frames {
            let frame = OutgoingFrame { lane, bytes: vec![0; 10_000].into(), of_raft: false };
            links[from * 3 + to].unsent.push(frame).unwrap();
        }
        let departures = Bandwidth::new(3, 1_000_000, 0).send_until(100_000, &mut links);
        departures.iter().map(|departure| departure.at / 1_000).collect()
    }

    #[test]
    fn peers_share_the_uplink_and_the_downlink_of_a_node_in_turns() {
        assert_eq!(departures(&[(0, 1, Lane::Feed), (1, 0, Lane::Feed)]), [10, 10]);
        assert_eq!(departures(&[(0, 1, Lane::Feed), (0, 2, Lane::Feed)]), [19, 20]);
        assert_eq!(departures(&[(1, 0, Lane::Feed), (2, 0, Lane::Feed)]), [19, 20]);
    }

    #[test]
    fn the_bulk_connection_gets_its_share_beside_any_priority() {
        assert_eq!(departures(&[(0, 1, Lane::Control), (0, 1, Lane::Bulk)]), [19, 20]);
        assert_eq!(departures(&[(0, 1, Lane::Control), (0, 1, Lane::Feed)]), [10, 20]);
    }
}
