//! The harm to consumers that share a cursor: Kafka groups with their views, and shared subscriptions with their policies.

use std::collections::BTreeSet;

use holdfast_node_api::answer::SharedSubscription;
use holdfast_node_api::format::listed;
use holdfast_node_base::strategy::SharedStrategy;
use holdfast_node_channel::kafka::KafkaQuery;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::share_policy::{SharePolicy, is_by_publisher};
use holdfast_node_channel::view::{View, ViewDocument};

use super::change::ChangedRow;
use super::report::Report;
use crate::backlog::Backlog;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::kafka::count_group;
use crate::shared::{find_shares, full_name};

pub(super) async fn of_view(api: &ApiState, row: &ChangedRow, report: &mut Report) -> Result<(), Problem> {
    let view = |document: Option<ViewDocument>| View::new(row.name(), document?, 0).ok();
    let Some(old) = view(row.before()) else { return Ok(()) };
    let label = row.label();
    let Some(new) = view(row.after()) else {
        // A message may arrive for it at any moment.
        report.side_effect_of_apply(format!("removes the {label}, and the offsets of all groups in it"));
        let groups = api.ask(|reply| Query::Kafka(KafkaQuery::Groups { is_fresh: false, reply })).await?;
        for group in groups.iter().filter(|group| group.views.iter().any(|lag| lag.view == row.name())) {
            let deadline = report.count_deadline();
            let count = count_group(api, &group.id, Some(row.name()), |_| Some(u64::MAX), deadline).await?;
            report.gives_up_messages(count, &format!("the Kafka group {}", group.id));
        }
        return Ok(());
    };
    if new.backlog_bytes < old.backlog_bytes || new.backlog_ms < old.backlog_ms {
        report.effect(format!("protects less of the backlogs of the {label} from deletion"));
    }
    let readers = new.document.readers.unwrap_or_default();
    let former = old.document.readers.unwrap_or_default();
    let has = |all: &[String], reader: &String| all.iter().any(|one| one == reader || one == "*");
    let only_in = |all: &[String], others: &[String]| -> Vec<String> {
        all.iter().filter(|reader| !has(others, reader)).cloned().collect()
    };
    let added = only_in(&readers, &former);
    if report.is_apply && !added.is_empty() {
        report.side_effect(format!("gives the {label} the readers {}", listed(&added)));
    }
    let gone = only_in(&former, &readers);
    if !gone.is_empty() {
        report.effect(format!("takes the {label} from its readers {}", listed(&gone)));
    }
    Ok(())
}

/// The backlogs of the shared subscriptions that end with their last members. The clients leave `only` that one, or else all.
pub(super) async fn of_departures(
    api: &ApiState,
    client_ids: &BTreeSet<&str>,
    only: Option<&str>,
    report: &mut Report,
) -> Result<(), Problem> {
    if client_ids.is_empty() {
        return Ok(());
    }
    let is_ended = |share: &SharedSubscription| {
        let all_leave = share.members.iter().all(|member| client_ids.contains(member.client_id.as_str()));
        // Only the first members are listed. If all of them leave, it counts as ended unless there are surely more.
        let may_be_all = (1..=client_ids.len() as u64).contains(&share.member_count);
        all_leave && may_be_all && only.is_none_or(|name| full_name(share) == name)
    };
    of_ended_shares(api, is_ended, report).await
}

/// All messages of the shared subscriptions that end, also those that their members hold.
pub(super) async fn of_ended_shares(
    api: &ApiState,
    is_ended: impl Fn(&SharedSubscription) -> bool,
    report: &mut Report,
) -> Result<(), Problem> {
    for share in find_shares(api, "", is_ended).await? {
        let mut count = Backlog::of_share(&share).count(api, report.count_deadline()).await?;
        count.messages += share.unacknowledged;
        report.gives_up_messages(count, &full_name(&share));
    }
    Ok(())
}

/// A policy promises something only while a subscription has its name.
pub(super) async fn of_policy(api: &ApiState, row: &ChangedRow, report: &mut Report) -> Result<(), Problem> {
    let policy = |document| SharePolicy::new(&document).ok();
    let Some(old) = row.before().and_then(policy) else { return Ok(()) };
    let ended = ended_promises(old, row.after().and_then(policy));
    let has_name = |share: &SharedSubscription| {
        share.share == row.name() || share.plain_share.as_deref() == Some(row.name())
    };
    if !ended.is_empty() && !find_shares(api, "", has_name).await?.is_empty() {
        report.effect(format!("ends {} of the {}", listed(&ended), row.label()));
    }
    Ok(())
}

fn ended_promises(old: SharePolicy, new: Option<SharePolicy>) -> Vec<String> {
    let is_removed = new.is_none();
    let new = new.unwrap_or_default();
    let keeps_order = match old.strategy {
        None | Some(SharedStrategy::RoundRobin) => true,
        Some(SharedStrategy::HashTopic) => new.strategy == old.strategy,
        Some(_) => new.strategy.is_some_and(is_by_publisher),
    };
    let promises = [
        ("the dead letters", is_removed),
        ("the order by key", !keeps_order),
        ("the deadline for acknowledgements", old.ack_timeout_ms.is_some() && new.ack_timeout_ms.is_none()),
        ("the limit of attempts", old.attempts_max.is_some() && new.attempts_max.is_none()),
    ];
    promises.into_iter().filter(|(_, is_ended)| *is_ended).map(|(words, _)| words.to_owned()).collect()
}
