//! What holds the disks: the division into history and owed messages, and the findings before and after a loss.

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::size;
use holdfast_node_api::retention::{PartitionUsage, RetentionHolder, RetentionUsage};
use holdfast_node_api::rights::VIEWER;
use holdfast_node_channel::cleaning::{Holder, LossCause, RetentionReport};

use super::removals::Holding;
use crate::auth::routes::Routes;
use crate::context::input::Shared;
use crate::findings::FindingCode;
use crate::monitor::{GroupBacklog, MonitorState, Subject};
use crate::openapi::Operation;

/// Share of the hard limit from which owed messages need attention.
const WARNING_RATIO: f64 = 0.5;
/// Time for which a loss is a finding, ms.
const LOSS_AGE_MAX: u64 = 3_600_000;
/// Findings about losses that are near, at most.
const FINDINGS_MAX: usize = 5;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        retention,
        Operation::new(Method::GET, "/api/v1/retention", VIEWER).named(
            "retention",
            "How the stored messages divide into history and owed messages, and which sessions hold most.",
        ),
    );
}

async fn retention(State(api): Shared) -> Json<RetentionUsage> {
    Json(usage(&api.monitor.state().sample.retention))
}

fn usage(reports: &[RetentionReport]) -> RetentionUsage {
    let holders = Holder::largest(reports.iter().flat_map(|report| &report.owed.holders)).into_iter();
    let partitions = (0..).zip(reports).map(|(id, report)| PartitionUsage {
        id,
        history_bytes: report.history_bytes(),
        owed_bytes: report.owed_bytes(),
        hard_bytes: if report.hard_bytes == u64::MAX { 0 } else { report.hard_bytes },
    });
    RetentionUsage {
        history_bytes: reports.iter().map(RetentionReport::history_bytes).sum(),
        owed_bytes: reports.iter().map(RetentionReport::owed_bytes).sum(),
        holders: holders
            .map(|Holder { name, is_shared, bytes }| RetentionHolder { name, shared: is_shared, bytes })
            .collect(),
        keepers: super::kept_history::keepers(reports),
        partitions: partitions.collect(),
    }
}

/// A sentence about the owed messages of the cluster, if there are any.
pub(super) fn owed_sentence(reports: &[RetentionReport]) -> Option<String> {
    let RetentionUsage { history_bytes, owed_bytes, holders, .. } = usage(reports);
    let largest = holders.first()?;
    Some(format!(
        "The cluster has {} of history, and owes {} to sessions; {} is owed most.",
        size(history_bytes),
        size(owed_bytes),
        largest.name
    ))
}

/// The advice for a full disk, if a Kafka consumer group holds more than half of the messages.
pub(super) fn group_advice(backlog: &GroupBacklog, reports: &[RetentionReport]) -> Option<String> {
    let GroupBacklog { group, view, bytes } = backlog;
    let log_bytes: u64 = reports.iter().map(|report| report.log_bytes).sum();
    (*bytes > log_bytes / 2).then(|| {
        format!(
            "Consumer group {group} holds back {} of messages. Let it read them, lower backlog_max of the view {view}, or remove the group.",
            size(*bytes)
        )
    })
}

/// The recent losses of each cause, and the partitions in which one is near.
pub(super) fn retention_findings(state: &MonitorState) -> Vec<Finding> {
    let events = state.events.summed_since(state.sample.time.saturating_sub(LOSS_AGE_MAX), LOSS_AGE_MAX);
    let losses = events.iter().filter_map(|event| {
        let Subject::MessagesRemoved(loss) = &event.subject else { return None };
        let advice = match loss.cause {
            LossCause::BacklogLimit => "Repair or resume the integration, or raise or remove its limit.",
            LossCause::HardLimit => {
                "Start or speed up the consumer, remove its session, or raise retention.hard_bytes."
            }
            LossCause::LowDisk | LossCause::DropOldest => {
                "Add disk space, or remove the sessions that will not return."
            }
        };
        Some(FindingCode::MessagesRemoved.with_advice(
            loss.sessions.first().map_or("", String::as_str),
            loss.sentence(),
            advice,
        ))
    });
    let mut partitions: Vec<_> = state.sample.retention.iter().enumerate().collect();
    partitions.retain(|(_, report)| report.hard_limit_ratio() >= WARNING_RATIO);
    partitions.sort_by_key(|(_, report)| std::cmp::Reverse(report.owed_bytes()));
    let near = partitions.into_iter().filter_map(|(partition, report)| near_limit(partition, report, state));
    [losses.collect(), first_of_each_subject(near)].concat()
}

fn near_limit(partition: usize, report: &RetentionReport, state: &MonitorState) -> Option<Finding> {
    let Holder { name, is_shared, .. } = report.owed.holders.first()?;
    let detail = format!(
        "Undelivered messages fill {} of the {} that retention.hard_bytes allows partition {partition}; {name} is owed most.",
        size(report.owed_bytes()),
        size(report.hard_bytes)
    );
    let finding = FindingCode::BacklogNearLimit.finding(name, detail);
    Some(match Holding::of_holder(name, *is_shared) {
        Some(holding) => holding.add_removal(finding, &state.shares),
        None => finding,
    })
}

fn first_of_each_subject(findings: impl Iterator<Item = Finding>) -> Vec<Finding> {
    let mut named = std::collections::BTreeSet::new();
    findings.filter(|finding| named.insert(finding.subject.clone())).take(FINDINGS_MAX).collect()
}
