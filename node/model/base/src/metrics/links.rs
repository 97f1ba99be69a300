//! Decides from the counters of the link which connections to other nodes are saturated or lossy.
//!
//! A verdict needs a whole [`WINDOW`], and it ends at a lower level than it begins. So a burst causes none, and a link
//! near a limit keeps the one it has.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_cluster::link::PeerFigures;
use holdfast_log::NodeId;
use metrics::gauge;

/// Time over which a link is judged.
const WINDOW: Duration = Duration::from_secs(20);
/// Time without an acknowledgement after which the peer is taken for dead, and its link is no longer judged.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Share of the time in which data waits for the network.
const SATURATION: Hysteresis = Hysteresis { begins_at: 0.8, ends_below: 0.3 };
/// Share of the packets that are lost.
const LOSS: Hysteresis = Hysteresis { begins_at: 0.02, ends_below: 0.005 };
/// Packets of a window below which a few lost ones prove nothing.
const PACKETS_MIN: u64 = 200;
/// Intervals of a window that must have lost a packet. One interruption loses many packets in few intervals.
const LOSSY_INTERVALS_MIN: usize = 8;

/// A saturated or lossy link from the node that reports it with its status.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LinkReport {
    /// The receiving node.
    #[prost(uint64, tag = "1")]
    pub peer: u64,
    /// Data waits for the network most of the time.
    #[prost(bool, tag = "2")]
    pub saturated: bool,
    /// The network keeps losing packets.
    #[prost(bool, tag = "3")]
    pub lossy: bool,
    /// Rate of the frames that were sent. For a saturated link: while it was saturated.
    #[prost(uint64, tag = "4")]
    pub bytes_per_second: u64,
    /// Lost packets of a thousand.
    #[prost(uint64, tag = "5")]
    pub lost_per_thousand: u64,
}

/// Judges the links from this node to all others.
#[derive(Debug, Default)]
pub struct LinkMeter {
    links: BTreeMap<NodeId, LinkWindow>,
}

/// The recent past of the link to one peer.
#[derive(Debug)]
struct LinkWindow {
    /// The counters of the last sample with a new acknowledgement, and its monotonic time.
    last: PeerFigures,
    last_at: Duration,
    /// The fewest intervals that cover [`WINDOW`], the oldest first.
    intervals: VecDeque<Interval>,
    report: Option<LinkReport>,
}

/// Growth of the counters between two samples, or the sum of several intervals.
#[derive(Clone, Copy, Debug, Default)]
struct Interval {
    length: Duration,
    saturated: Duration,
    sent_bytes: u64,
    sent_packets: u64,
    lost_packets: u64,
}

/// The levels at which a state begins and ends.
struct Hysteresis {
    begins_at: f64,
    ends_below: f64,
}

impl LinkMeter {
    /// Notes the counters of all peers. `now` is monotonic.
    pub fn sample(&mut self, now: Duration, peers: &[PeerFigures]) {
        self.links.retain(|node, _| peers.iter().any(|peer| peer.node == *node));
        for peer in peers {
            let link = self.links.entry(peer.node).or_insert_with(|| LinkWindow::new(now, peer));
            link.sample(now, peer);
        }
    }

    /// The links that are saturated or lossy.
    pub fn reports(&self) -> Vec<LinkReport> {
        self.links.values().filter_map(|link| link.report).collect()
    }

    /// Sets the gauges.
    pub fn publish(&self) {
        for (node, link) in &self.links {
            set_verdict(*node, link.report.unwrap_or_default());
        }
    }
}

/// Sets the gauges of the link to one node.
pub(super) fn set_verdict(node: NodeId, report: LinkReport) {
    let peer = node.get().to_string();
    gauge!("holdfast_peer_saturated", "peer" => peer.clone()).set(u8::from(report.saturated));
    gauge!("holdfast_peer_lossy", "peer" => peer).set(u8::from(report.lossy));
}

impl LinkWindow {
    fn new(now: Duration, peer: &PeerFigures) -> Self {
        Self { last: peer.clone(), last_at: now, intervals: VecDeque::new(), report: None }
    }

    fn sample(&mut self, now: Duration, peer: &PeerFigures) {
        let length = now.saturating_sub(self.last_at);
        // All data for a dead peer waits, and all its packets are lost. That says nothing about the network.
        if !peer.up || length > SILENCE_MAX {
            *self = Self::new(now, peer);
            return;
        }
        if peer.acknowledgements == self.last.acknowledgements {
            return;
        }
        self.intervals.push_back(Interval {
            length,
            saturated: peer.saturated.saturating_sub(self.last.saturated).min(length),
            sent_bytes: peer.sent_bytes.saturating_sub(self.last.sent_bytes),
            sent_packets: peer.sent_packets.saturating_sub(self.last.sent_packets),
            lost_packets: peer.lost_packets.saturating_sub(self.last.lost_packets),
        });
        self.last = peer.clone();
        self.last_at = now;
        while Interval::sum(self.intervals.iter().skip(1)).length >= WINDOW {
            self.intervals.pop_front();
        }
        self.report = self.judge();
    }

    fn judge(&self) -> Option<LinkReport> {
        let whole = Interval::sum(self.intervals.iter());
        if whole.length < WINDOW {
            return None;
        }
        let before = self.report.unwrap_or_default();
        let saturated = SATURATION.holds(before.saturated, whole.saturated.div_duration_f64(whole.length));

        let loss = (whole.lost_packets as f64 / whole.sent_packets.max(1) as f64).min(1.0);
        let lossy_intervals = self.intervals.iter().filter(|interval| interval.lost_packets > 0).count();
        let is_significant = whole.sent_packets >= PACKETS_MIN && lossy_intervals >= LOSSY_INTERVALS_MIN;
        let lossy = (before.lossy || is_significant) && LOSS.holds(before.lossy, loss);

        // Idle intervals would hide what a saturated link carries.
        let busy = self.intervals.iter().filter(|interval| !interval.saturated.is_zero());
        let measured = if saturated { Interval::sum(busy) } else { whole };
        (saturated || lossy).then(|| LinkReport {
            peer: self.last.node.get(),
            saturated,
            lossy,
            bytes_per_second: (measured.sent_bytes as f64 / measured.length.as_secs_f64()) as u64,
            lost_per_thousand: (loss * 1_000.0).round() as u64,
        })
    }
}

impl Interval {
    fn sum<'a>(intervals: impl Iterator<Item = &'a Self>) -> Self {
        intervals.fold(Self::default(), |sum, interval| Self {
            length: sum.length + interval.length,
            saturated: sum.saturated + interval.saturated,
            sent_bytes: sum.sent_bytes + interval.sent_bytes,
            sent_packets: sum.sent_packets + interval.sent_packets,
            lost_packets: sum.lost_packets + interval.lost_packets,
        })
    }
}

impl Hysteresis {
    fn holds(&self, held_before: bool, share: f64) -> bool {
        share >= if held_before { self.ends_below } else { self.begins_at }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::link::QUEUES;

    use super::*;

    /// What happens on a link in one second.
    #[derive(Clone, Copy)]
    struct Second {
        saturated_ms: u64,
        packets: u64,
        lost: u64,
        acknowledgements: u64,
    }

    const IDLE: Second = Second { saturated_ms: 0, packets: 20, lost: 0, acknowledgements: 10 };
    const FULL: Second = Second { saturated_ms: 1_000, packets: 2_500, ..IDLE };
    const LOSSY: Second = Second { packets: 200, lost: 10, ..IDLE };
    const SILENT: Second = Second { lost: 2_500, acknowledgements: 0, ..FULL };

    /// A link whose packets have 1,000 bytes.
    struct Link {
        meter: LinkMeter,
        now: Duration,
        peer: PeerFigures,
    }

    impl Link {
        fn new() -> Self {
            let peer = PeerFigures {
                node: NodeId::new(2),
                up: true,
                rtt: None,
                window_bytes: 0,
                sent_packets: 0,
                lost_packets: 0,
                congestion_events: 0,
                acknowledgements: 0,
                sent_bytes: 0,
                received_bytes: 0,
                saturated: Duration::ZERO,
                queued_bytes: [0; QUEUES],
                dropped: [0; QUEUES],
            };
            let mut link = Self { meter: LinkMeter::default(), now: Duration::ZERO, peer };
            assert_eq!(link.run(30, IDLE), []);
            link
        }

        /// The reports of all these seconds.
        fn run(&mut self, seconds: usize, second: Second) -> Vec<LinkReport> {
            let mut reports = Vec::new();
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                self.peer.saturated += Duration::from_millis(second.saturated_ms);
                self.peer.sent_bytes += second.packets * 1_000;
                self.peer.sent_packets += second.packets;
                self.peer.lost_packets += second.lost;
                self.peer.acknowledgements += second.acknowledgements;
                self.meter.sample(self.now, std::slice::from_ref(&self.peer));
                reports.extend(self.meter.reports());
            }
            reports
        }
    }

    #[test]
    fn a_saturated_link_is_reported_with_its_rate_until_it_has_healed() {
        let mut link = Link::new();
        let report =
            LinkReport { peer: 2, saturated: true, bytes_per_second: 2_500_000, ..Default::default() };
        assert_eq!(link.run(20, FULL), [report; 5]);
        assert_eq!(link.run(60, IDLE), [report; 14]);
    }

    #[test]
    fn bursts_do_not_saturate_a_link() {
        let mut link = Link::new();
        for _ in 0..5 {
            assert_eq!(link.run(12, FULL), []);
            assert_eq!(link.run(8, IDLE), []);
        }
    }

    #[test]
    fn a_link_between_the_two_levels_keeps_its_state() {
        let between = Second { saturated_ms: 500, packets: 1_000, lost: 10, ..IDLE };
        let mut link = Link::new();
        assert_eq!(link.run(60, between), []);
        link.run(20, Second { lost: 100, ..FULL });
        let reports = link.run(60, between);
        assert_eq!(reports.iter().filter(|report| report.saturated && report.lossy).count(), 60);
    }

    #[test]
    fn lasting_loss_is_reported_until_it_has_healed() {
        let mut link = Link::new();
        let report = LinkReport {
            peer: 2,
            saturated: false,
            lossy: true,
            bytes_per_second: 200_000,
            lost_per_thousand: 50,
        };
        assert_eq!(link.run(20, LOSSY).last(), Some(&report));
        link.run(20, IDLE);
        assert_eq!(link.meter.reports(), []);
    }

    #[test]
    fn loss_needs_enough_packets_and_more_than_one_interruption() {
        let mut link = Link::new();
        assert_eq!(link.run(3, Second { lost: 150, ..LOSSY }), []);
        assert_eq!(link.run(20, Second { packets: 5, ..IDLE }), []);
        assert_eq!(link.run(60, Second { packets: 5, lost: 1, ..IDLE }), []);
    }

    #[test]
    fn the_link_to_a_dead_peer_is_not_judged() {
        let mut link = Link::new();
        assert_eq!(link.run(60, SILENT), []);
        assert_eq!(link.run(60, IDLE), []);
        link.run(20, FULL);
        assert_eq!(link.run(60, SILENT).len(), 5, "an earlier report ends");
        link.run(30, FULL);
        link.peer.up = false;
        assert_eq!(link.run(1, FULL), []);
    }
}
