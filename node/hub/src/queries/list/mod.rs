//! Lists of the admin API. The leader of each group sends a part of a page, and the node that was asked merges them.
//!
//! A list may be long and its filter may match little, so an answer contains only what a short look finds, and the
//! position at which the list continues. The admin thread asks again until its page is full.
//!
//! If a leader is missing, the channel of the reply is dropped: the request gets status 503, never a shorter list.
//! The receiver of a reply may have given up, so errors of sending are ignored.

mod retained;
mod merge;

use holdfast_node_api::answer::{Client, SharedSubscription, Subscription};
use holdfast_node_api::page::{Page, PageQuery};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::subscription::{RecordedSubscriptions, SubscriptionSearch};
use holdfast_node_state::session::FURTHEST_MAX;
use tokio::sync::oneshot::Sender;

use crate::Hub;
use crate::sessions::session_questions::{
    MemberSession, SessionQuestion, ask_about, ask_all_groups, ask_each, ask_one,
};
use merge::{items_per_group, merge};

pub(crate) use retained::{ListRetained, find_missing};

/// Items of one answer. An item costs about ten times as much as a look. The answers that a page asks for even on a
/// slow machine must still fill the largest page (`admin/list.rs`).
const ITEMS_MAX: usize = 192;
/// Connections or members of shared subscriptions that are looked up for one answer.
const LOOKUPS_MAX: usize = 512;

/// Begins to answer one of the waiting queries, so that no turn takes long.
pub(crate) fn answer_next(hub: &mut Hub) {
    let Some(query) = hub.lists.pop_front() else { return };
    hub.workers.wake_hub();
    let short = |page: PageQuery| PageQuery { limit: page.limit.min(ITEMS_MAX), ..page };
    match query {
        Query::Clients { filter, page, reply } => {
            let page = short(page);
            ask_all_groups(hub, &SessionQuestion::Clients(filter, part_of(&page, hub)), move |_, parts| {
                drop(reply.send(merge(parts, page.limit, |client: &Client| &client.client_id)));
            });
        }
        Query::FurthestBehind { page, reply } => furthest_behind(hub, &short(page), reply),
        Query::Subscriptions { search, page, reply } => subscriptions(hub, search, short(page), reply),
        Query::SharedSubscriptions { page, reply } => shared_subscriptions(hub, &short(page), reply),
        Query::Retained { filter, page, reply } => {
            retained::list(hub, filter.unwrap_or_else(|| "#".to_owned()), short(page), reply);
        }
        _ => unreachable!("the hub queues only lists"),
    }
}

/// The part of a page that each session group is asked for.
fn part_of(page: &PageQuery, hub: &Hub) -> PageQuery {
    let limit = items_per_group(page.limit, hub.groups.route.session_groups().into());
    PageQuery { limit, after: page.after.clone() }
}

/// Sessions that were furthest behind at the last count. The key of the next page is the number of those before it.
fn furthest_behind(hub: &mut Hub, page: &PageQuery, reply: Sender<Page<Client>>) {
    let begin = page.after.as_deref().and_then(|after| after.parse().ok()).unwrap_or(0).min(FURTHEST_MAX);
    let end = begin + page.limit;
    ask_all_groups(
        hub,
        &SessionQuestion::FurthestBehind(end + 1),
        move |hub, parts: Vec<Vec<(u64, String)>>| {
            let mut all: Vec<_> = parts.into_iter().flatten().collect();
            all.sort_by(|one, other| other.cmp(one));
            all.truncate(FURTHEST_MAX);
            let next = (end < all.len()).then(|| end.to_string());
            let client_ids = all.into_iter().take(end).skip(begin).map(|(_, client_id)| client_id);
            ask_about(hub, client_ids, SessionQuestion::Client, |_, found: Vec<Option<Client>>| {
                drop(reply.send(Page { items: found.into_iter().flatten().collect(), next }));
            });
        },
    );
}

fn subscriptions(
    hub: &mut Hub,
    search: SubscriptionSearch,
    page: PageQuery,
    reply: Sender<Option<RecordedSubscriptions>>,
) {
    if let Some(client_id) = search.client_id.clone() {
        let question = |_| SessionQuestion::Subscriptions(search.clone(), page.clone());
        return ask_one(hub, client_id, question, |_, found| drop(reply.send(found)));
    }
    let question = SessionQuestion::Subscriptions(search, part_of(&page, hub));
    ask_all_groups(hub, &question, move |_, parts: Vec<RecordedSubscriptions>| {
        let (mut items, mut connections, mut ends) = (Vec::new(), Vec::new(), Vec::new());
        for part in parts {
            items.extend(part.page.items);
            connections.extend(part.connections);
            ends.extend(part.page.next);
        }
        connections.sort_by(|(one, _), (other, _)| one.cmp(other));
        ends.extend(connections.get(LOOKUPS_MAX).map(|(client_id, _)| Subscription::end_of(client_id)));
        let page = Subscription::page(items, "", ends.into_iter().min(), page.limit);
        connections.retain(|(client_id, _)| page.next.as_ref().is_none_or(|next| client_id < next));
        drop(reply.send(Some(RecordedSubscriptions { page, connections, lag: None })));
    });
}

fn shared_subscriptions(hub: &mut Hub, page: &PageQuery, reply: Sender<Page<SharedSubscription>>) {
    let limit = page.limit;
    ask_all_groups(hub, &SessionQuestion::Shares(part_of(page, hub)), move |hub, parts| {
        let Page { items: found, mut next } =
            merge(parts, limit, |(name, _): &(String, SharedSubscription)| name);
        let (mut items, mut questions, mut last) = (Vec::new(), Vec::new(), None);
        for (name, share) in found {
            if questions.len() >= LOOKUPS_MAX {
                next = last;
                break;
            }
            for client_id in share.members.iter().map(|member| member.client_id.clone()) {
                let group = hub.groups.route.session_group(&client_id);
                questions.push((group, SessionQuestion::Member { share: name.clone(), client_id }));
            }
            items.push(share);
            last = Some(name);
        }
        ask_each(hub, questions, move |hub, sessions: Vec<MemberSession>| {
            for (member, session) in items.iter_mut().flat_map(|share| &mut share.members).zip(sessions) {
                (member.node, member.unacknowledged) = (session.node, session.unacknowledged);
            }
            add_further_shards(hub, Page { items, next }, reply);
        });
    });
}

/// Completes the progress of the shared subscriptions that have several shards.
fn add_further_shards(
    hub: &mut Hub,
    mut page: Page<SharedSubscription>,
    reply: Sender<Page<SharedSubscription>>,
) {
    let mut owners = Vec::new();
    let mut questions = Vec::new();
    for (at, share) in page.items.iter_mut().enumerate() {
        for shard in std::mem::take(&mut share.further_shards) {
            owners.push(at);
            questions.push((hub.groups.route.share_group(&shard), SessionQuestion::ShardProgress(shard)));
        }
    }
    ask_each(hub, questions, move |_, shards: Vec<Option<SharedSubscription>>| {
        for (at, shard) in owners.into_iter().zip(shards) {
            page.items[at].add_shard(shard.unwrap_or_default());
        }
        drop(reply.send(page));
    });
}
