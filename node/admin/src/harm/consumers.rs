//! The harm to consumers that share a cursor: Kafka groups with their views, and shared subscriptions with their policies.

use std::collections::BTreeSet;

use holdfast_node_api::answer::SharedSubscription;
use holdfast_node_api::format::listed;
use holdfast_node_api::page::PageQuery;
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_base::strategy::SharedStrategy;
use holdfast_node_channel::history::MatchRange;
use holdfast_node_channel::kafka::{GroupRefusal, KafkaQuery};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::share_policy::{SharePolicy, is_by_publisher};
use holdfast_node_channel::view::{View, ViewDocument};
use holdfast_node_state::access::AccessKind;

use super::change::{Change, ChangedRow};
use super::report::Report;
use crate::backlog::{BacklogCounter, MessageCount, keep_passed};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::shared::full_name;

pub(super) async fn of_view(api: &ApiState, row: &ChangedRow, report: &mut Report) -> Result<(), Problem> {
    let view = |document: Option<ViewDocument>| View::new(row.name(), document?, 0).ok();
    let Some(old) = view(row.before()) else { return Ok(()) };
    let label = row.label();
    let Some(new) = view(row.after()) else {
        report.effect(format!("removes the {label}, and the offsets of all groups in it"));
        let groups = api.ask(|reply| Query::Kafka(KafkaQuery::Groups { is_fresh: false, reply })).await?;
        for group in groups.iter().filter(|group| group.views.iter().any(|lag| lag.view == row.name())) {
            of_group(api, &group.id, Some(row.name()), None, report).await?;
        }
        return Ok(());
    };
    if new.backlog_bytes < old.backlog_bytes || new.backlog_ms < old.backlog_ms {
        report.effect(format!("protects less of the backlogs of the {label} from deletion"));
    }
    let readers = new.document.readers.unwrap_or_default();
    let mut gone = old.document.readers.unwrap_or_default();
    gone.retain(|reader| !readers.iter().any(|kept| kept == reader || kept == "*"));
    if !gone.is_empty() {
        report.effect(format!("takes the {label} from its readers {}", listed(&gone)));
    }
    Ok(())
}

/// The messages that a Kafka group passes, in one view or in all. `target` has an offset for each partition; `None`: their ends.
pub(super) async fn of_group(
    api: &ApiState,
    id: &str,
    view: Option<&str>,
    target: Option<&[u64]>,
    report: &mut Report,
) -> Result<(), Problem> {
    let group = match api.ask(|reply| Query::Kafka(KafkaQuery::Group(id.to_owned(), reply))).await? {
        Ok(group) => group,
        Err(GroupRefusal::Unknown) => return Ok(()),
        Err(_) => return Err(Problem::unavailable("the coordinator of a Kafka group does not respond")),
    };
    let counter = BacklogCounter::new(api, report.count_deadline()).await?;
    let mut count = MessageCount::default();
    for lag in group.views.iter().filter(|lag| view.is_none_or(|view| view == lag.view)) {
        let stored: Option<ViewDocument> = api.document(AccessKind::View, &lag.view).await?;
        let unread = lag.partitions.iter().map(|position| (position.partition, position.needed..u64::MAX));
        let offsets: Vec<_> = unread.collect();
        let filters = stored.map(|view| view.topics).unwrap_or_default();
        let ranges = filters.into_iter().map(|filter| MatchRange { filter, offsets: offsets.clone() });
        let ranges = passed(ranges.collect(), target);
        count += counter.count(&ranges, &[]).await?;
    }
    report.gives_up_messages(count, &format!("the Kafka group {id}"));
    Ok(())
}

/// The messages that a shared subscription passes. `target` is as for a group.
pub(super) async fn of_share_reset(
    api: &ApiState,
    name: &str,
    target: Option<&[u64]>,
    report: &mut Report,
) -> Result<(), Problem> {
    of_shares(api, |share| full_name(share) == name, target, report).await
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
    of_shares(api, is_ended, None, report).await
}

async fn of_shares(
    api: &ApiState,
    is_wanted: impl Fn(&SharedSubscription) -> bool,
    target: Option<&[u64]>,
    report: &mut Report,
) -> Result<(), Problem> {
    for share in shares(api, is_wanted).await? {
        let name = full_name(&share);
        let ranges = passed(vec![MatchRange { filter: share.filter, offsets: share.unread }], target);
        let count = BacklogCounter::new(api, report.count_deadline()).await?.count(&ranges, &[]).await?;
        report.gives_up_messages(count, &name);
    }
    Ok(())
}

fn passed(mut ranges: Vec<MatchRange>, target: Option<&[u64]>) -> Vec<MatchRange> {
    if let Some(target) = target {
        keep_passed(&mut ranges, |partition| target.get(usize::from(partition)).copied());
    }
    ranges
}

/// A policy promises something only while a subscription has its name.
pub(super) async fn of_policies(api: &ApiState, change: &Change, report: &mut Report) -> Result<(), Problem> {
    let mut ended: Vec<(&str, String)> = Vec::new();
    for row in change.of_kind(ResourceKind::SharedPolicies) {
        let Some(old) = row.before().and_then(|document| SharePolicy::new(&document).ok()) else { continue };
        let new = row.after().and_then(|document| SharePolicy::new(&document).ok());
        let promises = ended_promises(old, new);
        if !promises.is_empty() {
            ended.push((row.name(), format!("ends {} of the {}", listed(&promises), row.label())));
        }
    }
    if ended.is_empty() {
        return Ok(());
    }
    let has_name = |share: &SharedSubscription, name: &str| {
        share.share == name || share.plain_share.as_deref() == Some(name)
    };
    let used = shares(api, |share| ended.iter().any(|(name, _)| has_name(share, name))).await?;
    for (name, sentence) in ended {
        if used.iter().any(|share| has_name(share, name)) {
            report.effect(sentence);
        }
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

async fn shares(
    api: &ApiState,
    is_wanted: impl Fn(&SharedSubscription) -> bool,
) -> Result<Vec<SharedSubscription>, Problem> {
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let page = PageQuery { limit: 1_000, after };
        let page = api.page(page, |page, reply| Query::SharedSubscriptions { page, reply }).await?;
        let page = page.unwrap_or_default();
        found.extend(page.items.into_iter().filter(&is_wanted));
        after = page.next;
        if after.is_none() {
            return Ok(found);
        }
    }
}
