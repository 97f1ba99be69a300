//! What keeps history beyond the limits of retention, over all partitions.

use std::collections::BTreeMap;

use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::size;
use holdfast_node_api::retention::HistoryKeeper;
use holdfast_node_base::housekeeping;
use holdfast_node_channel::cleaning::{HOLDERS_MAX, RetentionReport};
use holdfast_node_channel::kept_history::{Keeper, KeeperKind, KeptHistory};

use super::removals::Holding;
use crate::findings::FindingCode;
use crate::monitor::MonitorState;

/// Time after which kept history needs attention, ms. A new leader and a single replay keep it for less.
const LASTING_MS: u64 = 120_000;
/// It needs none below this size, or below this part of all history.
const NOTABLE_BYTES: u64 = 8 << 20;
const NOTABLE_DIVISOR: u64 = 5;

/// The keepers for the API.
pub(super) fn keepers(reports: &[RetentionReport]) -> Vec<HistoryKeeper> {
    let all = reports.iter().filter_map(|report| report.kept_history.as_ref());
    let described =
        |(keeper, bytes): (&Keeper, u64)| HistoryKeeper { description: keeper.description(), bytes };
    largest(all).into_iter().map(described).collect()
}

/// The finding, if much history has been kept for long. It names what keeps most.
pub(super) fn history_kept(state: &MonitorState) -> Option<Finding> {
    let reports = &state.sample.retention;
    let now = state.sample.time;
    let is_lasting = |kept: &&KeptHistory| {
        kept.since.is_some_and(|since| now >= since + housekeeping::period_ms(LASTING_MS))
    };
    let lasting = reports.iter().filter_map(|report| report.kept_history.as_ref()).filter(is_lasting);
    let bytes: u64 = lasting.clone().map(|kept| kept.bytes).sum();
    let history_bytes: u64 = reports.iter().map(RetentionReport::history_bytes).sum();
    if bytes < NOTABLE_BYTES.max(history_bytes / NOTABLE_DIVISOR) {
        return None;
    }
    let keepers = largest(lasting);
    let (keeper, _) = keepers.first()?;
    let others = if keepers.len() > 1 { ", and for others" } else { "" };
    let detail = format!(
        "{} of history beyond the limits of retention is kept for {}{others}.",
        size(bytes),
        keeper.description()
    );
    let advice = match keeper.kind() {
        KeeperKind::Replay => "Let the client finish its replay.",
        KeeperKind::Integration => "Let it deliver its backlog, or seek past it.",
        KeeperKind::ConsumerGroup => "Let it read, or lower backlog_max of its view.",
        KeeperKind::Reports => {
            "Retention goes on when all session groups have leaders, and the leaders stay."
        }
        KeeperKind::Hold => "Retention goes on after the backup, or when the seeks and resets stop.",
        KeeperKind::Unknown | KeeperKind::Recent | KeeperKind::Cleaning => "",
    };
    Some(match Holding::of_keeper(keeper) {
        Some(reader) => reader.add_removal(
            FindingCode::HistoryKept.with_advice(reader.subject(), detail, advice),
            &state.shares,
        ),
        None => FindingCode::HistoryKept.with_advice("", detail, advice),
    })
}

/// The keepers with their sums, the largest first.
fn largest<'a>(all: impl Iterator<Item = &'a KeptHistory>) -> Vec<(&'a Keeper, u64)> {
    let mut sums = BTreeMap::new();
    for kept in all {
        *sums.entry(&kept.keeper).or_default() += kept.bytes;
    }
    let mut largest: Vec<(&Keeper, u64)> = sums.into_iter().collect();
    largest.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    largest.truncate(HOLDERS_MAX);
    largest
}
