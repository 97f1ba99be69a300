//! The backlog that an integration gives up, and the promises that its new settings end.

use std::sync::Arc;

use holdfast_node_access::Policy;
use holdfast_node_api::format::listed;
use holdfast_node_base::events::{EVENTS_FILTER, EventKind};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::topic::covers;
use holdfast_node_integration::assignment::IntegrationRole;
use holdfast_node_integration::dead_letter::TOPIC_PREFIX;
use holdfast_node_integration::row::IntegrationRow;
use holdfast_node_integration::settings::{DeadLetterAction, IntegrationSettings, OrderBy, WhenError};

use super::change::{Change, ChangedRow};
use super::report::Report;
use crate::backlog::Backlog;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::integration_loss::{
    Cause, Loss, drops_backlog, keeps_qos0, losses, partly_allowed_filters, reads,
};
use crate::messages::dead_letters::RetryRange;

/// The settings that cannot make a request fail for good. `crate::integration_loss` counts what those for the selection leave out.
const HARMLESS_TO_REQUESTS: [&str; 19] = [
    "topics",
    "events",
    "when",
    "when_error",
    "role",
    "qos0",
    "start",
    "retained",
    "order_by",
    "concurrency",
    "window",
    "retry",
    "dead_letter",
    "backlog_age",
    "backlog_max",
    "timeout",
    "tls",
    "proxy",
    "auth",
];

/// `policy` is the one after the change.
pub(super) async fn of_row(
    api: &ApiState,
    row: &ChangedRow,
    policy: &Arc<Policy>,
    report: &mut Report,
) -> Result<(), Problem> {
    let label = format!("the {}", row.label());
    let old: IntegrationRow = row.before().unwrap_or_default();
    let Some(new) = row.after::<IntegrationRow>() else {
        // A message may arrive for it at any moment.
        report.side_effect_of_apply(format!("removes {label}, so no message is kept for it any more"));
        let topic = format!("{TOPIC_PREFIX}{}", row.name());
        let letters = api.count_owed_letters(&topic, RetryRange::all(), report.count_deadline()).await?;
        report.gives_up_letters(letters, &label);
        return Ok(());
    };
    let changes_requests = changes_requests(&old, &new);
    let new = IntegrationSettings::parse(&new.settings)?;
    if changes_requests
        && new.schedule.dead_letter == DeadLetterAction::Drop
        && !api.has_fault(Fault::DropIsHarmless).await
    {
        let count =
            Backlog::of_integration(api, row.name(), &old).await?.count(api, report.count_deadline()).await?;
        if !count.is_none() {
            let messages = count.words("waiting message");
            report.side_effect(format!(
                "may drop {messages} of {label}: it keeps no dead letters, and its requests change"
            ));
        }
    }
    // Settings that this release cannot read have not run.
    let Ok(old) = IntegrationSettings::parse(&old.settings) else { return Ok(()) };
    let mut ended = ended_promises(&old, &new);
    if old.role != new.role
        && let Ok(Some(role)) = IntegrationRole::of(row.name(), &new, Some(Arc::clone(policy)))
    {
        let filters = partly_allowed_filters(&new, &role).into_iter();
        ended.extend(filters.map(|filter| format!("the delivery of what its new role forbids of {filter}")));
    }
    if !ended.is_empty() {
        report.effect(format!("ends for {label} {}", listed(&ended)));
    }
    Ok(())
}

/// The messages that integrations pass over, because they or their roles change.
pub(super) async fn of_backlogs(api: &ApiState, change: &Change, report: &mut Report) -> Result<(), Problem> {
    let changes: Vec<_> = change.rows.iter().map(|row| row.change.clone()).collect();
    for Loss { name, cause, count, .. } in losses(api, &changes, report.count_deadline()).await? {
        let receiver = format!("the integration {name}");
        if let Cause::Limit(limit) = cause
            && !count.is_none()
        {
            let backlog = format!("the backlog of {receiver}, which has {}", count.words("waiting message"));
            report.side_effect(format!("lowers `{limit}` below {backlog}"));
        } else {
            report.gives_up_messages(count, &receiver);
        }
    }
    Ok(())
}

/// Whether the target gets other requests, or another target gets them. Nobody knows beforehand whether it refuses them.
fn changes_requests(old: &IntegrationRow, new: &IntegrationRow) -> bool {
    let mut names = old.settings.keys().chain(new.settings.keys());
    names.any(|name| {
        !HARMLESS_TO_REQUESTS.contains(&name.as_str()) && old.settings.get(name) != new.settings.get(name)
    })
}

fn loses_event(old: &IntegrationSettings, new: &IntegrationSettings, kind: EventKind) -> bool {
    match (old.events, new.events) {
        (Some(before), Some(after)) => before.contains(kind) && !after.contains(kind),
        (Some(before), None) => before.contains(kind) && !reads(new, EVENTS_FILTER),
        // From now on the list also limits what a filter reads.
        (None, Some(after)) => {
            !after.contains(kind) && old.filters.iter().any(|(filter, _)| filter.starts_with("$events/"))
        }
        (None, None) => false,
    }
}

fn ended_promises(old: &IntegrationSettings, new: &IntegrationSettings) -> Vec<String> {
    let unread = old.filters.iter().filter(|(filter, _)| !reads(new, filter));
    let mut ended: Vec<String> = unread.map(|(filter, _)| format!("the delivery of {filter}")).collect();
    let events = EventKind::ALL.into_iter().filter(|kind| loses_event(old, new, *kind));
    ended.extend(events.map(|kind| format!("the event {}", kind.name())));
    for (filter, qos) in &old.filters {
        let successors = new.filters.iter().filter(|(wider, _)| covers(wider, filter));
        if successors.map(|(_, qos)| qos).max().is_some_and(|highest| highest < qos) {
            ended.push(format!("QoS {} on {filter}", qos.get()));
        }
    }
    let incoming = |settings: &IntegrationSettings| -> Vec<String> {
        let mappings = settings.bridge().into_iter().flat_map(|bridge| &bridge.incoming);
        mappings.map(|mapping| mapping.filter.clone()).collect()
    };
    let still_incoming = incoming(new);
    let mut unread = incoming(old);
    unread.retain(|filter| !still_incoming.iter().any(|wider| covers(wider, filter)));
    ended.extend(unread.iter().map(|filter| format!("the delivery of {filter} from its target")));
    let keeps_refused =
        |settings: &IntegrationSettings| settings.schedule.dead_letter != DeadLetterAction::Drop;
    let keeps_failed = |settings: &IntegrationSettings| settings.when_error != Some(WhenError::Skip);
    let keeps_order = match old.order_by {
        OrderBy::None => true,
        // All messages of a topic are in one partition.
        OrderBy::Topic => matches!(new.order_by, OrderBy::Topic | OrderBy::Partition),
        _ => new.order_by == old.order_by,
    };
    let loses_dead_letters = keeps_refused(old) && !keeps_refused(new)
        || old.when.is_some() && new.when.is_some() && keeps_failed(old) && !keeps_failed(new);
    let protects_less = new.lowers_backlog_max(old) || new.lowers_backlog_age(old);
    let promises = [
        ("the delivery of what waits while it is disconnected", drops_backlog(new) && !drops_backlog(old)),
        ("the backlog of QoS 0", new.forwards_qos0 && keeps_qos0(old) && !keeps_qos0(new)),
        ("the delivery of QoS 0", old.forwards_qos0 && !new.forwards_qos0),
        ("the dead letters", loses_dead_letters),
        ("the present order of messages", !keeps_order),
        ("the protection of a part of its backlog", protects_less),
    ];
    ended.extend(promises.into_iter().filter(|(_, is_ended)| *is_ended).map(|(words, _)| words.to_owned()));
    ended
}
