//! Sessions, subscriptions and retained messages for the admin API. They are read from the state machines;
//! subscriptions that are in no log come from the workers.
//!
//! A list may be long and its filter may match little, so an answer contains only what a short look finds, and the
//! position at which the list continues. The admin thread asks again until its page is full. Each turn answers one
//! query.
//!
//! [`ClusterView::answer_list`] is the only function that reads sessions and retained messages for a list, and
//! queries and answers are plain values. So a node without a replica can ask another one.

mod shared_subscriptions;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Bound;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::cluster_view::ClusterView;
use super::worker_queues::WorkerQueues;
use crate::access::CredentialId;
use crate::admin::{
    Client, ClientFilter, Lag, Page, PageQuery, Payload, Query, Retained, SessionState, Subscription, Time,
};
use crate::channel::{ConnectionKey, Event, Gather, ReadSubscriptions, SubscriptionFilter};
use crate::state::partition::{Bounds, Match, Step};
use crate::state::session::by_client_id;
use crate::state::session::record::{self, NEVER, Owner, SessionRecord};
use crate::topic::FilterRange;

/// Sessions, subscriptions or retained topics that are read for one answer, about a millisecond. More than the largest
/// number of partitions, each of which is looked at once.
const LOOKED_MAX: usize = 2_048;
/// Items of one answer. An item costs about ten times as much as a look.
const ITEMS_MAX: usize = 256;
/// Looks that a connection counts for if its worker has to be asked.
const ASKED_COST: usize = 4;
/// Bytes of payloads after which an answer ends, because they are copied.
const PAYLOAD_BYTES_MAX: usize = 1 << 20;

/// The subscriptions of one client, or of all.
struct Wanted {
    client_id: Option<String>,
    filter: SubscriptionFilter,
    /// Only subscriptions that no session group has.
    unrecorded: bool,
}

/// Subscriptions that were found in the sessions.
#[derive(Default)]
struct Found {
    items: Vec<Subscription>,
    /// Connections whose subscriptions only their worker knows.
    ask: BTreeMap<u32, Vec<ConnectionKey>>,
    /// Key of the last subscription that was looked at, if there are more.
    through: Option<String>,
}

impl ClusterView<'_> {
    /// Answers a query for a list. Workers that have to be asked answer it later.
    pub(super) fn answer_list(&self, query: Query, workers: &WorkerQueues) {
        // The receiver of a reply may have given up, so errors are ignored.
        match query {
            Query::Clients { filter, page, reply } => {
                let _ = reply.send(self.clients(&filter, &page));
            }
            Query::ClientSubscriptions { client_id, page, reply } => {
                self.client_subscriptions(client_id, page, reply, workers);
            }
            Query::Subscriptions { unrecorded: true, reply, .. }
                if self.groups.leaders.shared().totals().unrecorded_subscriptions() == 0 =>
            {
                let _ = reply.send(Page::default());
            }
            Query::Subscriptions { filter, topic, page, unrecorded, reply } => {
                let wanted =
                    Wanted { client_id: None, filter: SubscriptionFilter { filter, topic }, unrecorded };
                self.subscriptions(wanted, page, workers, |page| {
                    let _ = reply.send(page);
                });
            }
            Query::Retained { filter, page, reply } => {
                let _ = reply.send(self.retained(&filter.unwrap_or_else(|| "#".to_owned()), &page));
            }
            Query::SharedSubscriptions { page, reply } => {
                let _ = reply.send(shared_subscriptions::list(self.groups, &page));
            }
            _ => unreachable!("the hub queues only lists"),
        }
    }

    /// A session as the API shows it.
    pub(super) fn client(&self, record: &SessionRecord) -> Client {
        let core = &record.core;
        let connected = core.owner.is_some();
        let backlog = self.lag(record).iter().map(|lag| lag.messages).sum();
        Client {
            client_id: core.client_id.clone(),
            state: if connected { SessionState::Connected } else { SessionState::Disconnected },
            node: core.owner.map(|owner| owner.node),
            protocol: match core.level {
                3 => "3.1",
                4 => "3.1.1",
                _ => "5.0",
            }
            .to_owned(),
            address: connected.then(|| core.peer.clone()),
            since: Time(core.since),
            keep_alive_seconds: core.keep_alive,
            session_expiry_seconds: (core.expiry != NEVER).then_some(core.expiry),
            user: user(record),
            subscriptions: record.subscriptions.len() as u64,
            inflight: record.window.flights.len() as u64,
            backlog,
        }
    }

    /// Messages after the committed cursor of a durable session, for each partition.
    fn lag(&self, record: &SessionRecord) -> Vec<Lag> {
        let lag = record.lag(self.groups.route, &self.groups.machines.next_offsets).into_iter();
        lag.map(|(partition, messages)| Lag { partition, messages }).collect()
    }

    fn clients(&self, filter: &ClientFilter, page: &PageQuery) -> Page<Client> {
        let prefix = filter.prefix.as_str();
        let from = match page.after.as_deref() {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let limit = page.limit.min(ITEMS_MAX);
        let (mut items, mut last) = (Vec::new(), None::<&str>);
        let sessions = by_client_id(&self.groups.machines.sessions, from);
        let sessions = sessions.take_while(|record| record.core.client_id.starts_with(prefix));
        for (looked, record) in sessions.enumerate() {
            let fits = fits(filter, record);
            if looked == LOOKED_MAX || fits && items.len() == limit {
                return Page { items, next: last.map(str::to_owned) };
            }
            if fits {
                items.push(self.client(record));
            }
            last = Some(&record.core.client_id);
        }
        Page { items, next: None }
    }

    fn client_subscriptions(
        &self,
        client_id: String,
        page: PageQuery,
        reply: oneshot::Sender<Option<Page<Subscription>>>,
        workers: &WorkerQueues,
    ) {
        let Some(record) = self.groups.sessions(&client_id).get(&client_id) else {
            let _ = reply.send(None);
            return;
        };
        let lag = self.lag(record);
        let wanted =
            Wanted { client_id: Some(client_id), filter: SubscriptionFilter::default(), unrecorded: false };
        self.subscriptions(wanted, page, workers, move |mut page| {
            for item in &mut page.items {
                item.lag = Some(lag.clone());
            }
            let _ = reply.send(Some(page));
        });
    }

    fn subscriptions(
        &self,
        wanted: Wanted,
        page: PageQuery,
        workers: &WorkerQueues,
        finish: impl FnOnce(Page<Subscription>) + Send + 'static,
    ) {
        let limit = page.limit.min(ITEMS_MAX);
        let after = page.after.unwrap_or_default();
        let Found { items, ask, through } = self.committed_subscriptions(&wanted, &after, limit);
        if ask.is_empty() {
            return finish(Subscription::page(items, &after, through, limit));
        }
        let gather = Arc::new(Gather::new(ask.len(), items, move |items, asked| {
            let through = asked.map(|client_id| end_of(&client_id)).into_iter().chain(through).min();
            finish(Subscription::page(items, &after, through, limit));
        }));
        let filter = Arc::new(wanted.filter);
        for (worker, connections) in ask {
            let (filter, gather) = (Arc::clone(&filter), Arc::clone(&gather));
            let question = ReadSubscriptions { connections, filter, gather };
            workers.send_now(worker, Event::Subscriptions(Box::new(question)));
        }
    }

    /// Reads sessions after the key `after`, until there are more than `limit` subscriptions or [`LOOKED_MAX`] looks.
    fn committed_subscriptions(&self, wanted: &Wanted, after: &str, limit: usize) -> Found {
        let (client_id, filter) = after.split_once('\0').unwrap_or((after, ""));
        let from = wanted.client_id.as_deref().unwrap_or(client_id);
        let mut found = Found::default();
        let mut looked = 0;
        for record in by_client_id(&self.groups.machines.sessions, Bound::Included(from)) {
            let own = &record.core.client_id;
            if wanted.client_id.as_ref().is_some_and(|wanted| wanted != own) {
                break;
            }
            if looked >= LOOKED_MAX {
                return found;
            }
            if let Some(owner) = self.known_to_worker(record) {
                let connection = ConnectionKey::from_number(owner.connection);
                found.ask.entry(owner.worker).or_default().push(connection);
                looked += ASKED_COST;
            } else if wanted.unrecorded {
                looked += 1;
            } else {
                let seen = |one: &record::Subscription| own == client_id && *one.filter <= *filter;
                let first = record.subscriptions.partition_point(seen);
                for subscription in &record.subscriptions[first..] {
                    looked += 1;
                    if wanted.filter.shows(&subscription.filter) {
                        found.items.extend(view(record, subscription));
                    }
                    if found.items.len() > limit || looked >= LOOKED_MAX {
                        found.through = Some(format!("{own}\0{}", subscription.filter));
                        return found;
                    }
                }
                looked += 1;
            }
            found.through = Some(end_of(own));
        }
        found.through = None;
        found
    }

    /// The connection of a session that ends with it, if it is on this node. Its subscriptions are in no log.
    fn known_to_worker(&self, record: &SessionRecord) -> Option<Owner> {
        record.core.owner.filter(|owner| !record.core.durable() && self.is_of_this_boot(*owner))
    }

    /// Reads all partitions in parallel, in the order of topics. The key of the next page need not be a topic.
    fn retained(&self, filter: &str, page: &PageQuery) -> Page<Retained> {
        let range = FilterRange::new(filter);
        let from = page.after.clone().unwrap_or_else(|| range.first());
        let covers = self.groups.route.covers(filter);
        let bounds = Bounds { hits_max: 0, looked_max: 0, below: u64::MAX, now: self.now.group };
        let limit = page.limit.min(ITEMS_MAX);
        // For each partition the key up to which it was read, and the match there.
        let partitions = self.groups.route.all_partitions().filter(|partition| covers.contains(*partition));
        let mut heads: BinaryHeap<Reverse<(String, usize)>> =
            partitions.map(|partition| Reverse((from.clone(), partition.index()))).collect();
        let mut hits: BTreeMap<usize, Match<'_>> = BTreeMap::new();
        let (mut items, mut looked, mut bytes) = (Vec::new(), 0, 0);
        while let Some(Reverse((key, at))) = heads.pop() {
            if let Some(hit) = hits.remove(&at) {
                if items.len() == limit || bytes > PAYLOAD_BYTES_MAX {
                    return Page { items, next: Some(key) };
                }
                bytes += hit.retained.record.len();
                items.push(retained_view(&hit));
                heads.push(Reverse((format!("{key}\0"), at)));
                continue;
            }
            if looked == LOOKED_MAX {
                return Page { items, next: Some(key) };
            }
            looked += 1;
            match self.groups.machines.partitions[at].step((filter, &range), &key, &bounds) {
                Step::Hit(hit) => {
                    heads.push(Reverse((hit.topic.to_owned(), at)));
                    hits.insert(at, hit);
                }
                Step::Other(next) => heads.push(Reverse((next, at))),
                Step::End => {}
            }
        }
        Page { items, next: None }
    }
}

/// Whether a list includes a session.
fn fits(filter: &ClientFilter, record: &SessionRecord) -> bool {
    let ClientFilter { state, user: wanted, address, node, .. } = filter;
    let owner = record.core.owner;
    let is_at = |address: &String| owner.is_some() && record.core.peer.starts_with(address.as_str());
    state.is_none_or(|state| (state == SessionState::Connected) == owner.is_some())
        && node.is_none_or(|node| owner.is_some_and(|owner| owner.node == node))
        && address.as_ref().is_none_or(is_at)
        && wanted.as_ref().is_none_or(|wanted| user(record).as_ref() == Some(wanted))
}

/// User name of the last connection.
fn user(record: &SessionRecord) -> Option<String> {
    let subject = &record.core.username;
    match CredentialId::from_subject(subject) {
        Some((id, _)) => id.user.map(String::from),
        None => Some(subject.clone()).filter(|subject| !subject.is_empty()),
    }
}

/// A committed subscription.
fn view(record: &SessionRecord, subscription: &record::Subscription) -> Option<Subscription> {
    let options = u8::try_from(subscription.options).ok()?;
    let id = (subscription.id > 0).then_some(subscription.id);
    Subscription::of(&record.core.client_id, &subscription.filter, options, id)
}

fn retained_view(hit: &Match<'_>) -> Retained {
    let record = hit.retained.record();
    Retained {
        topic: hit.topic.to_owned(),
        qos: record.qos.get(),
        published: Time(hit.retained.stamp),
        expires: record.expiry.map(|seconds| Time(hit.retained.stamp + u64::from(seconds) * 1_000)),
        payload: Payload(bytes::Bytes::copy_from_slice(record.payload)),
    }
}

/// A key after all subscriptions of a client and before those of the next one.
fn end_of(client_id: &str) -> String {
    format!("{client_id}\u{1}")
}
