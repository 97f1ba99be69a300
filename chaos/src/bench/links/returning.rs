//! Cases in which the third node returns, and has to copy what it missed.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use super::MB;
use super::loads::{FLOOD, SMALL_PER_SECOND, publish_all};
use super::network::{ProxiedCluster, SETUP_TIMEOUT};
use super::row::{Clients, Row};
use crate::cluster::Node;
use crate::workload::link_load::Messages;

/// Index of the node that returns. The clients are on the nodes before it.
const RETURNING: usize = 2;
/// Pause between two looks at the returning node.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What the node has to copy.
#[derive(Clone, Copy, Debug)]
pub(super) struct Absence {
    /// Payload that is published while it is down.
    pub(super) missed_bytes: u64,
    /// Payload that is published from its start on.
    pub(super) new_bytes_per_second: u64,
}

pub(super) fn measure(cluster: &ProxiedCluster, absence: Absence, patience: Duration) -> io::Result<Row> {
    let nodes = cluster.nodes();
    let payload_bytes = FLOOD.payload_bytes as u64;
    nodes[RETURNING].stop(SETUP_TIMEOUT)?;
    // What the node misses is not part of the measurement, so it is written at the speed of loopback.
    cluster.set_bandwidth(None);
    publish_all(nodes[0], Messages { count: Some(absence.missed_bytes / payload_bytes), ..FLOOD })?;
    cluster.set_bandwidth(cluster.network.bandwidth);
    let interval =
        (payload_bytes * 1_000_000).checked_div(absence.new_bytes_per_second).map(Duration::from_micros);
    let load = interval.map(|interval| Messages { interval: Some(interval), ..FLOOD });
    let clients = Clients { nodes: &nodes[..RETURNING], load, small_per_second: SMALL_PER_SECOND };
    Row::measure(cluster, &clients, |load| {
        let sent_bytes = || cluster.traffic_to(RETURNING, |traffic| traffic.sent_bytes);
        let sent_before = sent_bytes();
        let Recovery { serves, caught_up } = start_and_wait(nodes[RETURNING], nodes[0], patience)?;
        let sent = (sent_bytes() - sent_before) as f64 / MB;
        let missed = absence.missed_bytes as f64 / MB;
        let new = load.acked_bytes() as f64 / MB;
        let after = |time: Option<Duration>| match time {
            Some(time) => format!("after {:.1} s", time.as_secs_f64()),
            None => format!("not within {} s", patience.as_secs()),
        };
        Ok(format!(
            "is sent {sent:.0} MB for {missed:.0} missed and {new:.0} new: {:.2}; serves {}; has caught up {}",
            sent / (missed + new),
            after(serves),
            after(caught_up)
        ))
    })
}

/// Times since the start of the node.
#[derive(Default)]
struct Recovery {
    /// `/readyz` returns 200.
    serves: Option<Duration>,
    /// It has all messages that the other node had at the look before.
    caught_up: Option<Duration>,
}

fn start_and_wait(returning: &Node, other: &Node, patience: Duration) -> io::Result<Recovery> {
    let next_offsets = |node: &Node| -> Option<Vec<u64>> {
        Some(node.view().ok()?.partitions.iter().map(|partition| partition.next_offset).collect())
    };
    let began = Instant::now();
    let mut recovery = Recovery::default();
    returning.start()?;
    while (recovery.serves.is_none() || recovery.caught_up.is_none()) && began.elapsed() < patience {
        let wanted = next_offsets(other);
        thread::sleep(POLL_INTERVAL);
        if let Some(status) = returning.unexpected_exit() {
            let log = returning.log_tail();
            return Err(io::Error::other(format!(
                "the returning node ended ({status}); end of its log:\n{log}"
            )));
        }
        let is_ready = returning.request("GET /readyz", POLL_INTERVAL).is_ok_and(|(status, _)| status == 200);
        let has_all = next_offsets(returning).zip(wanted).is_some_and(|(own, wanted)| {
            own.len() == wanted.len() && own.iter().zip(&wanted).all(|(own, wanted)| own >= wanted)
        });
        recovery.serves = recovery.serves.or(is_ready.then(|| began.elapsed()));
        recovery.caught_up = recovery.caught_up.or(has_all.then(|| began.elapsed()));
    }
    Ok(recovery)
}
