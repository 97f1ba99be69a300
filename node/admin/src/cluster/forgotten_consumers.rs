//! The early warning about consumers whose backlogs are going to fill a disk.

use std::collections::BTreeMap;

use holdfast_node_api::answer::{Cluster, Node};
use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::{duration, size};
use holdfast_node_base::topic::dead_letter_source;
use holdfast_node_channel::cleaning::{HOLDERS_MAX, Holder, NEARLY_FULL_PERCENT, RetentionReport};

use super::removals::Holding;
use crate::findings::FindingCode;
use crate::monitor::MonitorState;

/// Backlogs that grow need attention from this part of a node's space on, so nine times their age is left.
const GROWING_DIVISOR: u64 = 10;
/// They need none while more time than this is left, in seconds.
const TIME_LEFT_MAX: u64 = 30 * 86_400;
/// Backlogs below this size need none: something else fills such a disk.
const HELD_BYTES_MIN: u64 = 4 << 20;

/// What the backlogs mean for one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Forecast {
    node: u64,
    /// Until the node is full, or drops the oldest messages. `None`: the backlogs do not grow.
    seconds_left: Option<u64>,
    /// The part of the available space that the backlogs take.
    percent: u64,
}

/// The backlogs of the cluster, in plain bytes of one replica.
#[derive(Clone, Copy, Debug)]
struct Backlogs {
    held_bytes: u64,
    log_bytes: u64,
    bytes_per_second: Option<f64>,
    /// Used part of the available space at which the time is up.
    limit_percent: u64,
}

impl Backlogs {
    /// `None`: they need no attention on this node.
    fn forecast(self, node: &Node) -> Option<Forecast> {
        let storage = node.load.storage?;
        let stored = node.load.stored_bytes?;
        let on_disk = (stored + node.load.disk_free_bytes?).saturating_sub(storage.reserve_bytes);
        let available = on_disk.min(storage.bytes_max.unwrap_or(u64::MAX)).max(1);
        // This covers compression, and the partitions that the node has no replica of.
        let stored_per_byte = (storage.message_bytes as f64 / self.log_bytes.max(1) as f64).min(1.0);
        let held = (self.held_bytes as f64 * stored_per_byte) as u64;
        // History and garbage make room before the node is full.
        let room = (available / 100 * self.limit_percent).saturating_sub(storage.state_bytes + held);
        let seconds_left = self.bytes_per_second.map(|rate| (room as f64 / (rate * stored_per_byte)) as u64);
        let is_growing =
            held >= available / GROWING_DIVISOR && seconds_left.is_some_and(|left| left <= TIME_LEFT_MAX);
        let is_short = node.placement.disk_low || node.disk_full;
        let is_large = held >= if is_short { stored.min(available) / 3 } else { available / 2 };
        (held >= HELD_BYTES_MIN && (is_growing || is_large)).then_some(Forecast {
            node: node.id,
            seconds_left: if node.disk_full { Some(0) } else { seconds_left },
            percent: (held * 100 / available).min(100),
        })
    }
}

/// One finding for each of the consumers that hold most, if the backlogs threaten a node.
pub(super) fn backlogs_fill_disk(cluster: &Cluster, state: &MonitorState) -> Vec<Finding> {
    let reports = &state.sample.retention;
    let backlogs = Backlogs {
        held_bytes: reports.iter().map(RetentionReport::held_bytes).sum(),
        log_bytes: reports.iter().map(|report| report.log_bytes).sum(),
        bytes_per_second: state.held_bytes.growth(),
        limit_percent: if state.drops_oldest { NEARLY_FULL_PERCENT } else { 100 },
    };
    let forecasts = cluster.nodes.iter().filter_map(|node| backlogs.forecast(node));
    let Some(forecast) = forecasts.max_by_key(|forecast| forecast.percent) else { return Vec::new() };
    let letter_bytes = letter_bytes(reports);
    let consumer_bytes = backlogs.held_bytes.saturating_sub(letter_bytes);
    // Dead letters have a limit and a finding of their own.
    if letter_bytes > consumer_bytes {
        return Vec::new();
    }
    let outlook = outlook(cluster, forecast, state.drops_oldest);
    let holdings = largest_holdings(reports);
    let largest_bytes = holdings.first().map_or(0, |(_, bytes)| *bytes);
    // It would not help to remove one of very many, and a sample does not tell which is the largest.
    if largest_bytes < consumer_bytes / 10 {
        let detail = format!("Many consumers hold {} of messages: {outlook}.", size(consumer_bytes));
        let advice =
            "Let them read their backlogs, shorten the expiry of sessions or messages, or add disk space.";
        return vec![FindingCode::BacklogFillsDisk.with_advice("", detail, advice)];
    }
    let named = holdings.into_iter().filter(|(_, bytes)| *bytes >= largest_bytes / 2);
    let finding = |(holding, bytes): (Holding, u64)| {
        let detail = format!("{} holds {} of messages: {outlook}.", holding.title(), size(bytes));
        let finding =
            FindingCode::BacklogFillsDisk.with_advice(holding.subject(), detail, "Let it read its backlog.");
        holding.add_removal(finding, &state.shares)
    };
    named.take(HOLDERS_MAX).map(finding).collect()
}

/// One finding for each backlog whose messages are refused.
pub(super) fn refused_backlogs(holders: &[Holder], state: &MonitorState) -> Vec<Finding> {
    let finding = |Holder { name, is_shared, bytes }: &Holder| {
        let holding = Holding::of_holder(name, *is_shared)?;
        let detail = format!(
            "{} holds {} of messages, and the disks are nearly full: new messages for it are refused.",
            holding.title(),
            size(*bytes)
        );
        Some(
            holding
                .add_removal(FindingCode::BacklogRefused.finding(holding.subject(), detail), &state.shares),
        )
    };
    holders.iter().filter_map(finding).collect()
}

/// The bytes of the dead letters that are among the largest holders.
fn letter_bytes(reports: &[RetentionReport]) -> u64 {
    let holders = reports.iter().flat_map(|report| &report.owed.holders);
    holders.filter(|holder| dead_letter_source(&holder.name).is_some()).map(|holder| holder.bytes).sum()
}

/// Gives the findings about low disks the remedy of the consumer that fills them. Another node would fill up too.
pub(super) fn redirect_advice(findings: &mut [Finding]) {
    let Some(cause) = findings.iter().find(|one| FindingCode::BacklogFillsDisk.matches(one)).cloned() else {
        return;
    };
    for finding in
        findings.iter_mut().filter(|one| FindingCode::DiskLow.matches(one) && !one.advice.is_empty())
    {
        finding.advice = format!("{} {}", cause.detail, cause.advice);
    }
}

fn outlook(
    cluster: &Cluster,
    Forecast { node, seconds_left, percent }: Forecast,
    drops_oldest: bool,
) -> String {
    let taken = format!("backlogs take {percent} % of the space of node {}", cluster.name_of(node));
    let end = if drops_oldest {
        "offline consumers lose their oldest messages"
    } else {
        "it is full and refuses messages"
    };
    match seconds_left {
        None => format!("{taken}, and are not growing now"),
        Some(0) => format!("{taken}, and no time is left"),
        Some(seconds) => format!("{taken}, and in about {} {end}", duration(seconds)),
    }
}

/// The consumers with their bytes in all partitions, the largest first.
fn largest_holdings(reports: &[RetentionReport]) -> Vec<(Holding, u64)> {
    let mut sums: BTreeMap<Holding, u64> = BTreeMap::new();
    for report in reports {
        let holders = report.owed.holders.iter();
        let mut own: BTreeMap<Holding, u64> = holders
            .filter_map(|holder| Some((Holding::of_holder(&holder.name, holder.is_shared)?, holder.bytes)))
            .collect();
        own.extend(
            report.range_reader().and_then(Holding::of_keeper).map(|reader| (reader, report.log_bytes)),
        );
        own.into_iter().for_each(|(holding, bytes)| *sums.entry(holding).or_default() += bytes);
    }
    let mut largest = Vec::from_iter(sums);
    largest.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    largest
}
