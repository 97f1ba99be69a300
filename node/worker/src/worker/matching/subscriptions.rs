//! The subscriptions of a worker's sessions: for matching, for the other workers and nodes, and for the node's
//! counters.
//!
//! A filter is announced to the hub before its SUBSCRIBE asks for the starts of the partitions, so the answer means
//! that their leaders know the filter too.

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard};

use holdfast_node_backlog::receiver::Matches;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::share_shard::Shard;
use holdfast_node_channel::{ConnectionKey, FeedReader, Request};
use holdfast_node_context::environment::Environment;
use holdfast_node_session::Subscription;
use holdfast_node_sieve::Sieve;
use holdfast_node_tail::read_partitions::ReadPartitions;

use super::filter_counts::FilterCounts;
use super::subscription_index::{Subscriber, SubscriptionIndex};
use crate::worker::connection::connections::Connections;

/// Subscriptions of the sessions of this worker, and the shared subscriptions that it dispatches.
#[derive(Default)]
pub(crate) struct LocalSubscriptions {
    index: SubscriptionIndex,
    filters: FilterCounts,
    /// Slot and index of the subscriptions of integrations. They get QoS 0 messages from the log, not from other workers.
    of_integrations: BTreeSet<(u32, usize)>,
    /// Partitions that the plain subscriptions of durable sessions cover.
    pub(crate) durable_reads: ReadPartitions,
}

impl LocalSubscriptions {
    /// None yet. The hub will see their filters.
    pub(crate) fn new(env: &Environment) -> Self {
        let mut subscriptions = Self::default();
        subscriptions.index.interest = Arc::clone(env.context.shared.interest_of(env.context.worker));
        subscriptions
    }

    /// Whether there is none.
    pub(crate) fn is_empty(&self) -> bool {
        self.index.is_empty()
    }

    /// Whether one of them gets the QoS 0 messages that are not in the log.
    pub(crate) fn wants_qos0(&self) -> bool {
        self.index.len() > self.of_integrations.len()
    }

    /// The rights of sessions have changed: receivers that were found before are no longer right.
    pub(crate) fn rights_changed(&mut self) {
        self.index.forget_receivers();
    }

    /// The receivers of messages to `topic`.
    pub(crate) fn receivers(&mut self, topic: &str, conns: &mut Connections) -> Matches {
        self.index.receivers(topic, conns)
    }

    /// The keys of their filters. `None`: there are no subscriptions.
    pub(crate) fn sieve(&self) -> Option<MutexGuard<'_, Sieve>> {
        (!self.is_empty()).then(|| self.index.interest.sieve())
    }

    /// Rises whenever the receivers of a topic may change.
    #[inline]
    pub(crate) fn version(&self) -> u64 {
        self.index.version()
    }

    /// As [`SubscriptionIndex::count`].
    pub(crate) fn count(&mut self, topic: &str, budget: &mut usize) -> Option<u64> {
        self.index.count(topic, budget)
    }

    /// Announces the filter of a subscription. That of a shared subscription is announced by its dispatcher.
    pub(crate) fn announce(&mut self, env: &Environment, subscription: &Subscription) {
        if !subscription.is_shared() && reports_filters(env) {
            self.filters.add(Arc::clone(&subscription.filter));
        }
    }

    /// Reverses [`LocalSubscriptions::announce`].
    pub(crate) fn withdraw(&mut self, env: &Environment, subscription: &Subscription) {
        if !subscription.is_shared() && reports_filters(env) {
            self.filters.remove(subscription.plain());
        }
    }

    /// Tells the hub which filters are new and which are gone.
    pub(crate) fn send_filter_changes(&mut self, env: &mut Environment) {
        let changes = self.filters.take_changes();
        if !changes.is_empty() {
            env.out.requests.push(Request::Interest(changes));
        }
    }

    /// Adds a subscription, which is announced already, to its session. The session has none with this filter.
    pub(crate) fn add(&mut self, conns: &mut Connections, key: ConnectionKey, subscription: Subscription) {
        let filter = Arc::clone(&subscription.filter);
        let shared = subscription.is_shared();
        let at = conns.open_session(key).subscriptions.add(subscription);
        if shared {
            conns.index.members.insert(key.slot);
        } else {
            self.index.insert(Arc::clone(&filter), Subscriber::Session { slot: key.slot, at });
            if conns.open_session(key).client.integration.is_some() {
                self.of_integrations.insert((key.slot, at));
            }
            self.count_plain(conns, key.slot, &filter, 1);
            self.publish_flags(&conns.env);
        }
    }

    /// Adds a subscription, which is announced already, or replaces the one with the same filter. Returns whether there
    /// was one whose start was known.
    pub(crate) fn put(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        subscription: Subscription,
    ) -> bool {
        let session = conns.open_session(key);
        let found = session.place_of(&subscription.filter);
        let Some((at, old)) = found.and_then(|at| Some((at, session.subscriptions[at].as_ref()?))) else {
            self.add(conns, key, subscription);
            return false;
        };
        let existed = old.starts.is_some();
        let changed = (old.options, old.id) != (subscription.options, subscription.id);
        // The old starts stay: messages that the old subscription has still to receive are not lost.
        let starts = old.starts.clone().or_else(|| subscription.starts.clone());
        let filter = Arc::clone(&subscription.filter);
        let shared = subscription.is_shared();
        session.subscriptions.replace(at, Subscription { starts, ..subscription });
        if changed && !shared {
            self.index.replace(filter, Subscriber::Session { slot: key.slot, at });
        }
        existed
    }

    /// Removes a plain subscription that its session no longer has at index `at`. The caller publishes the flags.
    pub(crate) fn remove_plain(
        &mut self,
        conns: &mut Connections,
        slot: u32,
        at: usize,
        subscription: &Subscription,
    ) {
        self.index.remove(subscription.plain(), Subscriber::Session { slot, at });
        self.of_integrations.remove(&(slot, at));
        self.count_plain(conns, slot, subscription.plain(), -1);
        self.withdraw(&conns.env, subscription);
    }

    /// Adds a shared subscription that this worker dispatches, or a watcher.
    pub(crate) fn add_dispatched(
        &mut self,
        env: &Environment,
        filter: &str,
        shard: Shard,
        subscriber: Subscriber,
    ) {
        self.index.insert(filter, subscriber);
        self.report_dispatched(env, filter, shard, true);
    }

    /// One of several shards reports its filter only in its own partitions, so that its node gets no other messages.
    fn report_dispatched(&mut self, env: &Environment, filter: &str, shard: Shard, wanted: bool) {
        let partitions =
            env.context.route.open_partitions().filter(|partition| shard.reads(partition.get().into()));
        match (shard.is_only(), wanted) {
            _ if !reports_filters(env) => {}
            (true, true) => self.filters.add(filter),
            (true, false) => self.filters.remove(filter),
            (false, _) => self.filters.change_in(partitions, filter, wanted),
        }
        self.publish_flags(env);
    }

    /// Asks the hub to answer when the feeds are matched with a filter of [`LocalSubscriptions::add_dispatched`].
    pub(crate) fn await_feeds(&mut self, env: &mut Environment, filter: &str, reader: FeedReader) {
        self.send_filter_changes(env);
        let (worker, cover) = (env.context.worker, env.context.route.covers(filter));
        env.out.requests.push(Request::AwaitFeeds { worker, reader, cover });
    }

    /// Reverses [`LocalSubscriptions::add_dispatched`].
    pub(crate) fn remove_dispatched(
        &mut self,
        env: &Environment,
        filter: &str,
        shard: Shard,
        subscriber: Subscriber,
    ) {
        self.index.remove(filter, subscriber);
        self.report_dispatched(env, filter, shard, false);
    }

    /// Tells the other threads of the node whether this worker wants QoS 0 messages and `$SYS` topics.
    pub(crate) fn publish_flags(&self, env: &Environment) {
        let (shared, worker) = (&env.context.shared, env.context.worker);
        shared.set_subscribed(worker, self.wants_qos0());
        shared.set_reads_sys_topics(worker, self.index.reads_sys_topics());
    }

    /// Counts a plain subscription that was added or removed. The totals lack those that a session group counts.
    fn count_plain(&mut self, conns: &mut Connections, slot: u32, filter: &str, change: i64) {
        match conns.session_at(slot).map(|session| session.durable()) {
            Some(true) => self.durable_reads.count(conns.env.context.route.covers(filter), change),
            Some(false) => conns.env.context.shared.totals().change_unrecorded_subscriptions(change),
            None => {}
        }
    }
}

/// Whether the hub needs the filters. A single node that serves from its replicas selects nothing with them.
fn reports_filters(env: &Environment) -> bool {
    let shared = &env.context.shared;
    !shared.is_single_node() || !shared.is_local(Partition::new(0).group())
}
