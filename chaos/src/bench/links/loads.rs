//! Cases in which all nodes stay up.

use std::io;
use std::thread;
use std::time::Duration;

use super::network::{ProxiedCluster, SETUP_TIMEOUT};
use super::row::{Clients, LOAD, Row};
use crate::cluster::Node;
use crate::wait::wait_until;
use crate::workload::link_load::{LinkClient, LinkLoad, Messages};

/// One client publishes as fast as it may.
pub(super) const FLOOD: Messages =
    Messages { root: "load", topics: 64, payload_bytes: 20_000, interval: None, count: None };
/// Small messages a second of each of their two publishers, beside a load.
pub(super) const SMALL_PER_SECOND: u32 = 10;

/// What is published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    ManyTopics,
    OneTopicAtLeader,
    OneTopicAtFollower,
    LargeMessages,
    SmallMessages,
}

pub(super) fn measure(cluster: &ProxiedCluster, load: Load, duration: Duration) -> io::Result<Row> {
    let mut nodes = cluster.nodes();
    let messages = match load {
        Load::ManyTopics => Some(FLOOD),
        Load::OneTopicAtLeader | Load::OneTopicAtFollower => {
            let leader = leader_of_first_topic(&nodes)?;
            let publisher = (leader + usize::from(load == Load::OneTopicAtFollower)) % nodes.len();
            nodes.rotate_left(publisher);
            Some(Messages { topics: 1, ..FLOOD })
        }
        Load::LargeMessages => Some(Messages { payload_bytes: 4_000_000, count: Some(20), ..FLOOD }),
        Load::SmallMessages => None,
    };
    let small_per_second = if load == Load::SmallMessages { 40 } else { SMALL_PER_SECOND };
    Row::measure(cluster, &Clients { nodes: &nodes, load: messages, small_per_second }, |_| {
        thread::sleep(duration);
        Ok(String::new())
    })
}

/// Publishes a number of messages as the load, and waits for their PUBACKs.
pub(super) fn publish_all(node: &Node, messages: Messages) -> io::Result<()> {
    let bytes = messages.count.unwrap_or_default() * messages.payload_bytes as u64;
    let client =
        LinkClient { name: LOAD.to_owned(), endpoint: node.mqtt().clone(), messages: Some(messages) };
    let (reports, is_complete) =
        LinkLoad::during(&[client], |load| wait_until(SETUP_TIMEOUT, || load.acked_bytes() >= bytes));
    if is_complete {
        return Ok(());
    }
    let acked = reports[0].acked_bytes;
    Err(io::Error::other(format!("only {acked} of {bytes} bytes were acknowledged within {SETUP_TIMEOUT:?}")))
}

/// Index of the node that leads the partition of the load's first topic. One message shows which partition that is.
fn leader_of_first_topic(nodes: &[&Node]) -> io::Result<usize> {
    publish_all(nodes[0], Messages { payload_bytes: 1, count: Some(1), ..FLOOD })?;
    let mut leader = None;
    wait_until(SETUP_TIMEOUT, || {
        let partitions = nodes[0].view().map(|view| view.partitions).unwrap_or_default();
        leader = partitions.iter().find(|partition| partition.next_offset > 0).and_then(|found| found.leader);
        leader.is_some()
    });
    let index = leader.and_then(|leader| nodes.iter().position(|node| node.id() == Some(leader)));
    index.ok_or_else(|| io::Error::other("no partition with a leader has the first message"))
}
