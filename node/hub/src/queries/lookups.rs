//! Queries of the admin API about single sessions, connections and shared subscriptions.
//!
//! If a leader is missing, the channel of the reply is dropped, and the request gets status 503. The receiver of a reply
//! may have given up, so errors of sending are ignored.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use holdfast_node_access::CredentialId;
use holdfast_node_api::answer::Subscription;
use holdfast_node_api::page::Page;
use holdfast_node_channel::query::ResetOutcome;
use holdfast_node_channel::query::status::{SessionStatus, StatusQuery};
use holdfast_node_channel::query::subscription::UnrecordedSearch;
use holdfast_node_channel::{
    ConnectionKey, Event, Gather, ReadConnections, ReadSubscriptions, ShareReset, SubscriptionFilter,
};
use holdfast_node_state::session::record::{Owner, Position};
use tokio::sync::oneshot::Sender;

use crate::Hub;
use crate::sessions::session_questions::{RecordedSession, SessionQuestion, ask_about, ask_each, is_allowed};
use crate::shared::{resets, shards};
use crate::storage::log_bounds;

/// Answers a query, or passes it on to leaders or workers.
pub(crate) fn answer_status(hub: &mut Hub, query: StatusQuery) {
    let shared = &hub.shared;
    match query {
        StatusQuery::Sample { reply } => drop(reply.send(hub.view().sample())),
        StatusQuery::Shared { reply } => drop(reply.send(Arc::clone(shared))),
        StatusQuery::ClientLog { reply } => drop(reply.send(Arc::clone(&shared.client_log))),
        StatusQuery::Sessions { client_ids, cursor, reply } => {
            let topic = cursor.topic.clone();
            let question = |client_id| SessionQuestion::Session { client_id, topic: cursor.topic.clone() };
            ask_about(hub, client_ids, question, |hub, found: Vec<Option<RecordedSession>>| {
                add_rights(hub, found.into_iter().flatten().collect(), topic, reply);
            });
        }
        StatusQuery::Share { share, message, reply } => shards::ask_names(hub, share, move |hub, names| {
            let route = hub.groups.route;
            let question =
                |name: String| (route.share_group(&name), SessionQuestion::ShareDelivery(name, message));
            // Only the shard that reads the partition knows the message.
            ask_each(hub, names.into_iter().map(question).collect(), |_, states: Vec<Option<_>>| {
                reply.send(states.into_iter().flatten().next()).unwrap_or(());
            });
        }),
        StatusQuery::SlowConsumers(search) => {
            for worker in hub.workers.numbers().filter(|_| shared.totals().unrecorded_subscriptions() > 0) {
                hub.workers.send_now(worker, Event::SlowConsumers(search.clone()));
            }
        }
        StatusQuery::Connections { clients, cursor, found } => {
            let own = hub.node();
            let here = clients.into_iter().filter(|(_, node)| *node == own).map(|(client_id, _)| client_id);
            ask_about(hub, here, SessionQuestion::Owner, move |hub, owners: Vec<Option<Owner>>| {
                for (worker, connections) in by_worker(hub, owners.into_iter().flatten()) {
                    let question =
                        ReadConnections { connections, cursor: cursor.clone(), found: found.clone() };
                    hub.workers.send_now(worker, Event::Connections(Box::new(question)));
                }
            });
        }
        StatusQuery::Subscriptions { search, reply } => unrecorded_subscriptions(hub, search, reply),
        StatusQuery::LogBounds { hold, reply } => {
            log_bounds::read(hub, &hold, |_, bounds| drop(reply.send(bounds)))
        }
    }
}

/// The connections of those owners that are on this node, by worker.
fn by_worker(hub: &Hub, owners: impl Iterator<Item = Owner>) -> BTreeMap<u32, Vec<ConnectionKey>> {
    let mut found: BTreeMap<u32, Vec<ConnectionKey>> = BTreeMap::new();
    for owner in owners.filter(|owner| is_connected_here(hub, *owner)) {
        found.entry(owner.worker).or_default().push(ConnectionKey::from_number(owner.connection));
    }
    found
}

/// Whether a session owner is a connection of this node and boot.
pub(crate) fn is_connected_here(hub: &Hub, owner: Owner) -> bool {
    hub.is_of_this_boot(owner) && hub.workers.numbers().contains(&owner.worker)
}

/// Finds out whether the clients may read a topic, and replies. Their credentials are in other session groups.
fn add_rights(
    hub: &mut Hub,
    sessions: Vec<RecordedSession>,
    topic: Option<String>,
    reply: Sender<Vec<SessionStatus>>,
) {
    let question = |session: &RecordedSession| {
        let (id, _) = CredentialId::from_subject(&session.subject).filter(|_| topic.is_some())?;
        let group = hub.groups.route.session_group(id.group_name());
        Some((session.subject.clone(), (group, SessionQuestion::Roles(session.subject.clone()))))
    };
    let (subjects, questions): (Vec<_>, _) = sessions.iter().filter_map(question).unzip();
    ask_each(hub, questions, move |hub, roles: Vec<Option<Vec<Box<str>>>>| {
        let roles: BTreeMap<_, _> = subjects.into_iter().zip(roles).collect();
        let statuses = sessions.into_iter().map(|mut session| {
            let roles = roles.get(&session.subject).cloned().flatten();
            session.cursor.allowed =
                topic.as_ref().and_then(|topic| is_allowed(&hub.groups, &session, roles, topic));
            let RecordedSession { client, will_topic, cursor, .. } = session;
            SessionStatus { client, will_topic, connection: None, cursor }
        });
        drop(reply.send(statuses.collect()));
    });
}

/// Asks the workers for the subscriptions of sessions that end with their connections.
fn unrecorded_subscriptions(hub: &Hub, search: UnrecordedSearch, reply: Sender<Page<Subscription>>) {
    let UnrecordedSearch { search, connections, page } = search;
    let asked = by_worker(hub, connections.into_iter());
    if asked.is_empty() {
        return drop(reply.send(Page::default()));
    }
    let gather = Arc::new(Gather::new(asked.len(), Vec::new(), move |items, last| {
        let through = last.as_deref().map(Subscription::end_of);
        drop(reply.send(Subscription::page(items, &page.after.unwrap_or_default(), through, page.limit)));
    }));
    let filter = Arc::new(SubscriptionFilter { filter: search.filter, topic: search.topic });
    for (worker, connections) in asked {
        let question =
            ReadSubscriptions { connections, filter: Arc::clone(&filter), gather: Arc::clone(&gather) };
        hub.workers.send_now(worker, Event::Subscriptions(Box::new(question)));
    }
}

/// Finds the client ids of publishers. Readers of live messages ask for each batch, so local replicas answer first.
pub(crate) fn publishers(hub: &mut Hub, mut hashes: BTreeSet<u64>, reply: Sender<HashMap<u64, String>>) {
    let groups = &hub.groups;
    let (local, remote): (Vec<_>, Vec<_>) =
        groups.route.all_session_groups().partition(|group| groups.is_local(*group));
    let mut found: HashMap<_, _> = local
        .into_iter()
        .flat_map(|group| groups.machines.sessions_of(group).client_ids_of(&hashes))
        .collect();
    hashes.retain(|hash| !found.contains_key(hash));
    if hashes.is_empty() || remote.is_empty() {
        return drop(reply.send(found));
    }
    let questions = remote.into_iter().map(|group| (group, SessionQuestion::Publishers(hashes.clone())));
    ask_each(hub, questions.collect(), |_, parts: Vec<Vec<(u64, String)>>| {
        found.extend(parts.into_iter().flatten());
        drop(reply.send(found));
    });
}

/// Lets the dispatcher of a shared subscription continue at these offsets. Without offsets it continues with new messages.
/// The reply follows the commit.
pub(crate) fn reset_share(
    hub: &mut Hub,
    share: String,
    mut next: Vec<Position>,
    reply: Sender<ResetOutcome>,
) {
    if hub.is_paused() {
        return reply.send(ResetOutcome::NoDispatcher).unwrap_or(());
    }
    shards::ask_names(hub, share, move |hub, names| {
        if names.is_empty() {
            return reply.send(ResetOutcome::Unknown).unwrap_or(());
        }
        log_bounds::read(hub, &next.clone(), move |hub, bounds| {
            let mut at_log_start = Vec::new();
            for at in &mut next {
                let start = bounds.get(at.partition as usize).map_or(0, |has| has.start);
                at_log_start.extend((at.next <= start).then_some(at.partition));
                at.next = at.next.max(start);
            }
            let leader = |name: &String| hub.groups.leaders.leader(hub.groups.route.share_group(name));
            if names.iter().any(|name| leader(name).is_none()) {
                return reply.send(ResetOutcome::NoDispatcher).unwrap_or(());
            }
            let of_shard = |share| ShareReset {
                share,
                next: next.clone(),
                at_log_start: at_log_start.clone(),
                id: None,
            };
            resets::begin(hub, names.into_iter().map(of_shard).collect(), reply);
        });
    });
}
