//! The backlog that an integration gives up, and the promises that its new settings end.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_node_access::Policy;
use holdfast_node_api::format::listed;
use holdfast_node_base::topic::covers;
use holdfast_node_channel::history::MatchRange;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::integration::IntegrationQuery;
use holdfast_node_integration::row::{IntegrationRow, MessagePosition, client_id};
use holdfast_node_integration::settings::{DeadLetterAction, IntegrationSettings, OrderBy, WhenError};

use super::change::ChangedRow;
use super::report::Report;
use crate::backlog::{BacklogCounter, MessageCount, keep_passed, unsent};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::narrowing::{Narrowing, Saved, narrowings, partly_allowed_filters};

/// `policy` is the one after the change.
pub(super) async fn of_row(
    api: &ApiState,
    row: &ChangedRow,
    policy: &Arc<Policy>,
    report: &mut Report,
) -> Result<(), Problem> {
    let label = format!("the {}", row.label());
    if row.is_removed() {
        report.effect(format!("removes {label}, so no message is kept for it any more"));
        return of_seek(api, row.name(), None, report).await;
    }
    let old_row: IntegrationRow = row.before().unwrap_or_default();
    let new_row: IntegrationRow = row.after().unwrap_or_default();
    let new = Saved::parse(&new_row.settings)?;
    // Why it may pass over waiting messages although a filter still covers them.
    let mut skip_cause = None;
    // Settings that this release cannot read have not run, and the cursor alone says what waits.
    if let Ok(old) = Saved::parse(&old_row.settings) {
        let narrowings = narrowings(&old, &new);
        let mut ended = ended_promises(&old.settings, &new.settings, &narrowings);
        skip_cause = narrowings.iter().find_map(cause_of_skips);
        if old.settings.role != new.settings.role {
            for filter in partly_allowed_filters(row.name(), &new.settings, Arc::clone(policy)) {
                ended.push(format!("the delivery of what its new role forbids of {filter}"));
                skip_cause.get_or_insert("the new role");
            }
        }
        if !ended.is_empty() {
            report.effect(format!("ends for {label} {}", listed(&ended)));
        }
    }
    let filters: Vec<&str> = new.settings.subscriptions().map(|(filter, _)| filter).collect();
    let mut waiting = waiting(api, row.name()).await?;
    // Dead letters that are retried come by a topic of their own, whatever the filters are.
    waiting.retain(|range| range.filter != client_id(row.name()));
    let (kept, lost): (Vec<_>, Vec<_>) =
        waiting.into_iter().partition(|range| filters.iter().any(|filter| covers(filter, &range.filter)));
    if lost.is_empty() && skip_cause.is_none() {
        return Ok(());
    }
    let counter = BacklogCounter::new(api, report.count_deadline()).await?;
    // The unfinished messages are still sent.
    let count = counter.count(&lost, &filters).await?;
    report.gives_up_messages(count, &label);
    if let Some(cause) = skip_cause
        && let Some(words) = counter.count(&kept, &[]).await?.words()
    {
        report.effect(format!("may skip {words} of {label}, to which {cause} applies"));
    }
    Ok(())
}

/// `None`: the messages that it leaves out can be counted exactly, by their topics.
fn cause_of_skips(narrowing: &Narrowing<'_>) -> Option<&'static str> {
    match narrowing {
        Narrowing::DroppedBacklog => Some("`drop_backlog`"),
        Narrowing::Filter(_) => None,
        Narrowing::Event(_) => Some("the new list of `events`"),
        Narrowing::Qos0Backlog => Some("the new `qos0`"),
        Narrowing::Condition => Some("the new `when`"),
    }
}

/// The messages that the cursor passes. `target` has offsets by partition; `None`: it passes all.
pub(super) async fn of_seek(
    api: &ApiState,
    name: &str,
    target: Option<&BTreeMap<u32, u64>>,
    report: &mut Report,
) -> Result<(), Problem> {
    let offset = |partition: u32| target.map_or(Some(u64::MAX), |target| target.get(&partition).copied());
    let mut ranges = waiting(api, name).await?;
    keep_passed(&mut ranges, |partition| offset(partition.into()));
    let query = |reply| Query::Integration(IntegrationQuery::Session { name: name.to_owned(), reply });
    let unfinished = api.ask(query).await?.unfinished;
    let is_passed = |one: &&MessagePosition| offset(one.partition).is_some_and(|next| one.offset < next);
    let mut count = MessageCount::exactly(unfinished.iter().filter(is_passed).count() as u64);
    count += BacklogCounter::new(api, report.count_deadline()).await?.count(&ranges, &[]).await?;
    report.gives_up_messages(count, &format!("the integration {name}"));
    Ok(())
}

/// The messages after its committed cursor.
async fn waiting(api: &ApiState, name: &str) -> Result<Vec<MatchRange>, Problem> {
    let session = api.recorded_sessions(vec![client_id(name)], None).await?.pop();
    Ok(session.map(|session| unsent(&session.cursor)).unwrap_or_default())
}

fn ended_promises(
    old: &IntegrationSettings,
    new: &IntegrationSettings,
    narrowings: &[Narrowing<'_>],
) -> Vec<String> {
    let words = |narrowing: &Narrowing<'_>| match narrowing {
        Narrowing::DroppedBacklog => Some("the delivery of what waits while it is disconnected".to_owned()),
        Narrowing::Filter(filter) => Some(format!("the delivery of {filter}")),
        Narrowing::Event(kind) => Some(format!("the event {}", kind.name())),
        Narrowing::Qos0Backlog if new.forwards_qos0 => Some("the backlog of QoS 0".to_owned()),
        // The end of all QoS 0 is named below, and a condition harms only what waits.
        Narrowing::Qos0Backlog | Narrowing::Condition => None,
    };
    let mut ended: Vec<String> = narrowings.iter().filter_map(words).collect();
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
        ("the delivery of QoS 0", old.forwards_qos0 && !new.forwards_qos0),
        ("the dead letters", loses_dead_letters),
        ("the present order of messages", !keeps_order),
        ("the protection of a part of its backlog", protects_less),
    ];
    ended.extend(promises.into_iter().filter(|(_, is_ended)| *is_ended).map(|(words, _)| words.to_owned()));
    ended
}
