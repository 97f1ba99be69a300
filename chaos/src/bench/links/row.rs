//! One row of the table: a load runs beside bystanders and small messages, and the row says what it did to them.

use std::fmt;
use std::io;
use std::time::{Duration, Instant};

use super::MB;
use super::network::ProxiedCluster;
use crate::cluster::{Node, Terms};
use crate::workload::link_load::{ClientReport, LinkClient, LinkLoad, Messages};

/// Payload of a small message, in bytes.
const SMALL_BYTES: usize = 100;
/// Topics of each publisher of small messages. They share partitions with any load.
const SMALL_TOPICS: u64 = 16;

/// The clients of a case. Each of their nodes has a bystander too.
pub(super) struct Clients<'a> {
    /// The first has the load and a publisher of small messages, the second another such publisher.
    pub(super) nodes: &'a [&'a Node],
    pub(super) load: Option<Messages>,
    /// Messages a second of each publisher of small messages.
    pub(super) small_per_second: u32,
}

/// Client identifier of the load.
pub(super) const LOAD: &str = "load";

impl Clients<'_> {
    /// Both publishers of small messages, the bystanders, and last the load.
    fn list(&self) -> Vec<LinkClient> {
        let client = |name: String, node: &Node, messages| LinkClient {
            name,
            endpoint: node.mqtt().clone(),
            messages,
        };
        let interval = Some(Duration::from_secs(1) / self.small_per_second);
        let small = Messages {
            root: "small",
            topics: SMALL_TOPICS,
            payload_bytes: SMALL_BYTES,
            interval,
            count: None,
        };
        let nodes = || (1..).zip(self.nodes);
        let small =
            nodes().take(2).map(|(number, node)| client(format!("small-{number}"), node, Some(small)));
        let bystanders = nodes().map(|(number, node)| client(format!("bystander-{number}"), node, None));
        let load = self.load.map(|messages| client(LOAD.to_owned(), self.nodes[0], Some(messages)));
        small.chain(bystanders).chain(load).collect()
    }
}

/// The figures of a case.
pub(super) struct Row {
    elections: u64,
    lease_ends: usize,
    /// In the order of [`Clients::list`].
    reports: Vec<ClientReport>,
    /// Acknowledged payload of the load. `None` without one.
    load_bytes_per_second: Option<f64>,
    link_bytes_per_second: Option<f64>,
    /// Part of the bytes on all links that full queues dropped.
    overflow: f64,
    /// What else the case has measured.
    remark: String,
}

impl Row {
    pub(super) fn heading() -> String {
        "| case | link | elections | lease ends | closed clients | load, MB/s | of half the link | small PUBACK p50 / p99, ms | \
         at another node | longest PINGRESP, ms | overflow, % | |\n|---|---|"
            .to_owned()
            + &"---:|".repeat(9)
            + "---|"
    }

    /// Runs the clients for as long as `work` takes, which returns the remark.
    pub(super) fn measure(
        cluster: &ProxiedCluster,
        clients: &Clients<'_>,
        work: impl FnOnce(&LinkLoad) -> io::Result<String>,
    ) -> io::Result<Row> {
        let lease_ends = || cluster.nodes().iter().map(|node| node.lease_ends()).sum::<usize>();
        let sent_bytes = || cluster.traffic(|traffic| traffic.sent_bytes);
        let overflow_bytes = || cluster.traffic(|traffic| traffic.overflow_bytes);
        let terms_before = Terms::fetch(clients.nodes)?;
        let lease_ends_before = lease_ends();
        let sent_before = sent_bytes();
        let overflow_before = overflow_bytes();
        let (reports, (began, remark, ended)) =
            LinkLoad::during(&clients.list(), |load| (Instant::now(), work(load), Instant::now()));
        let load_bytes_per_second = clients.load.zip(reports.last()).map(|(messages, report)| {
            let is_complete = messages.count == Some(report.acked_bytes / messages.payload_bytes as u64);
            let end = report.last_ack.filter(|_| is_complete).unwrap_or(ended);
            report.acked_bytes as f64 / (end - began).as_secs_f64()
        });
        Ok(Row {
            remark: remark?,
            overflow: (overflow_bytes() - overflow_before) as f64
                / (sent_bytes() - sent_before).max(1) as f64,
            lease_ends: lease_ends() - lease_ends_before,
            elections: Terms::fetch(clients.nodes)?
                .elections_since(&terms_before)
                .map(|(_, count)| count)
                .sum(),
            reports,
            load_bytes_per_second,
            link_bytes_per_second: cluster
                .network
                .bandwidth
                .map(|link| link.bits_per_second.get() as f64 / 8.0),
        })
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let optional = |value: Option<f64>| value.map(|value| format!("{value:.2}")).unwrap_or_default();
        let closed: Vec<&String> = self.reports.iter().flat_map(|report| &report.closed).collect();
        let refused: u64 = self.reports.iter().map(|report| report.refused).sum();
        let bystanders = self.reports.iter().filter(|report| report.ack_waits.is_empty());
        // A leader sends each message to two followers through one uplink.
        let of_half =
            self.load_bytes_per_second.zip(self.link_bytes_per_second).map(|(load, link)| load * 2.0 / link);
        let remarks = [
            Some(self.remark.clone()).filter(|remark| !remark.is_empty()),
            (refused > 0).then(|| format!("{refused} messages refused")),
            closed.first().map(|why| format!("a client was closed: {why}")),
        ];
        let cells = [
            self.elections.to_string(),
            self.lease_ends.to_string(),
            closed.len().to_string(),
            optional(self.load_bytes_per_second.map(|rate| rate / MB)),
            optional(of_half),
            percentiles(&self.reports[0].ack_waits),
            percentiles(&self.reports[1].ack_waits),
            bystanders.map(|report| report.ping_wait_max).max().unwrap_or_default().as_millis().to_string(),
            format!("{:.1}", self.overflow * 100.0),
            remarks.into_iter().flatten().collect::<Vec<_>>().join("; "),
        ];
        f.write_str(&cells.join(" | "))
    }
}

/// The median and the 99th percentile by nearest rank, in milliseconds.
fn percentiles(waits: &[Duration]) -> String {
    if waits.is_empty() {
        return String::new();
    }
    let mut sorted = waits.to_vec();
    sorted.sort_unstable();
    let millis = |percent: usize| sorted[(sorted.len() * percent).div_ceil(100) - 1].as_millis();
    format!("{} / {}", millis(50), millis(99))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_the_wait_of_its_nearest_rank() {
        let waits: Vec<Duration> = (1..=200).rev().map(Duration::from_millis).collect();
        assert_eq!(percentiles(&waits), "100 / 198");
        assert_eq!(percentiles(&waits[..1]), "200 / 200");
        assert_eq!(percentiles(&[]), "");
    }
}
