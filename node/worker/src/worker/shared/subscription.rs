//! A shared subscription as its dispatcher keeps it: which messages are assigned to which member, and which are free.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_log::GroupId;
use holdfast_node_backlog::Merge;
use holdfast_node_base::message_end::Recipient;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_base::share_shard::{Shard, subscription_of};
use holdfast_node_base::strategy::SharedStrategy;
use holdfast_node_channel::share_policy::SharePolicy;
use holdfast_node_channel::share_policy::is_by_publisher;
use holdfast_node_channel::{AssignedMessage, ShareReset};
use holdfast_node_context::environment::Environment;
use holdfast_node_state::session::op::{Assignment, ShareReport, ShareWindow};
use holdfast_node_state::session::record::Owner;
use holdfast_node_tail::Tails;
use holdfast_node_tail::origin::LogPosition;
use holdfast_node_tail::origin::Message;

use super::MemberEvent;
use super::buckets::Buckets;
use super::cursor::ShareCursor;
use super::dead_letters::DeadLetters;
use super::failures::{Failure, Outcomes};
use super::held::HeldMessages;
use super::members::{BoundSession, Members};
use super::unfinished::{FreeMessages, HeldBy, Unfinished, WaitingQos0};
use crate::worker::connection::delivery_cutoff::DeliveryCutoff;

/// The term in which this worker dispatches the shared subscriptions of a session group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DispatcherTerm {
    /// Term in which this node leads the group; 0: it does not.
    pub(super) term: u64,
    /// Whether all nodes have reported their members, so that messages may be assigned.
    pub(super) open: bool,
    /// Whether the group is about to move. Nothing is assigned meanwhile.
    pub(super) is_closing: bool,
}

impl DispatcherTerm {
    pub(super) fn may_assign(self) -> bool {
        self.open && !self.is_closing
    }
}

/// A shared subscription that this worker dispatches.
#[derive(Debug)]
pub(super) struct SharedSubscription {
    /// `$share/name/filter`, or the name of one of its shards.
    pub(super) name: Arc<str>,
    /// Index in `name` at which `$share/name/filter` begins.
    subscription_at: usize,
    pub(super) shard: Shard,
    pub(super) group: GroupId,
    pub(super) term: DispatcherTerm,
    /// Number that no other shared subscription of this worker has had.
    pub(super) number: u64,
    /// The number at its start, under which the hub answers. A reset keeps it.
    pub(super) first_number: u64,
    /// The members that learn of their registration when the routers of QoS 0 have the filter. `None`: they have it.
    pub(super) awaiting_routers: Option<Vec<Owner>>,
    /// Start of this dispatcher: the previous one assigned earlier QoS 0 messages.
    pub(super) qos0_cutoff: DeliveryCutoff,
    pub(super) members: Members,
    pub(super) cursor: ShareCursor,
    /// Messages that are assigned to a member and not finished.
    pub(super) held: HeldMessages,
    /// The clients to whose sessions a message may be bound. Any other client holds messages only while it is a member.
    pub(super) bound_clients: BTreeSet<Arc<str>>,
    /// Messages that have come back, or whose key has to wait.
    pub(super) free: FreeMessages,
    pub(super) waiting_qos0: WaitingQos0,
    /// [`Unfinished::number`] of the newest message.
    pub(super) last_message: u64,
    /// Whether a held message may lack the key that the strategy needs.
    pub(super) lacks_keys: bool,
    pub(super) policy: Option<SharePolicy>,
    pub(super) outcomes: Outcomes,
    pub(super) dead_letters: DeadLetters,
    /// The member behind which messages wait while another one is idle, and the monotonic time since which it does, ms.
    pub(super) slowest: Option<(Arc<str>, u64)>,
    pub(super) report: ShareReport,
    /// Whether its last member has left. Then it only stores its dead letters.
    pub(super) is_removed: bool,
    /// Monotonic time of the last commit of its window, ms.
    pub(super) committed_at: u64,
    /// Partitions in which the log reader was asked for free messages.
    pub(super) requested: Vec<u16>,
    /// Whether the window has changed since its last commit.
    pub(super) dirty: bool,
    /// Messages to members that leave when the window is committed.
    pub(super) after_commit: Vec<(Owner, MemberEvent)>,
    /// `None`: its members take turns.
    pub(super) buckets: Option<Buckets>,
    /// The last commit that messages to members wait for; 0: it is answered.
    pub(super) awaited_commit: u64,
    /// The ids of the resets whose commit an operator waits for.
    resets: Vec<u64>,
}

impl SharedSubscription {
    /// Continues from a committed window.
    pub(super) fn new(
        window: &ShareWindow,
        term: DispatcherTerm,
        number: u64,
        env: &Environment,
        tails: &Tails,
    ) -> Self {
        let name: Arc<str> = window.share.as_str().into();
        let route = env.context.route;
        let shard = Shard::new(&name, window.shards);
        let cursor = ShareCursor::new(&window.next, partitions(route, &name, shard), tails);
        let mut share = Self {
            group: route.share_group(&name),
            subscription_at: name.len() - subscription_of(&name).len(),
            name,
            shard,
            term,
            number,
            first_number: number,
            awaiting_routers: None,
            qos0_cutoff: DeliveryCutoff::now(env.now),
            members: Members::default(),
            cursor,
            held: HeldMessages::default(),
            bound_clients: BTreeSet::new(),
            free: FreeMessages::default(),
            waiting_qos0: WaitingQos0::default(),
            last_message: 0,
            lacks_keys: true,
            policy: None,
            outcomes: Outcomes::default(),
            dead_letters: DeadLetters::default(),
            slowest: None,
            report: window.report.as_deref().cloned().unwrap_or_default(),
            is_removed: false,
            committed_at: 0,
            requested: Vec::new(),
            dirty: false,
            after_commit: Vec::new(),
            buckets: None,
            awaited_commit: 0,
            resets: Vec::new(),
        };
        share.follow_policy(env);
        for ahead in &window.ahead {
            share
                .cursor
                .backlog()
                .set_ahead(u16::try_from(ahead.partition).unwrap_or(u16::MAX), ahead.ranges().collect());
        }
        let mut assignments: Vec<_> = window.assignments.iter().collect();
        assignments.sort_by_key(|assignment| (assignment.number, assignment.partition, assignment.offset));
        for assignment in assignments {
            share.restore(assignment, env, tails);
        }
        share
    }

    fn restore(&mut self, assignment: &Assignment, env: &Environment, tails: &Tails) {
        let partition = u16::try_from(assignment.partition).unwrap_or(u16::MAX);
        let position = LogPosition::new(partition, assignment.offset);
        self.cursor.add_assigned(position, tails);
        let failure =
            assignment.failure.clone().map(|failed| Box::new(Failure::restore(*failed, env.now.monotonic)));
        self.outcomes.is_failing |= failure.is_some();
        let message =
            Unfinished { failure, ..self.next_message(self.report.oldest_stamp.unwrap_or(env.now.group)) };
        if assignment.client_id.is_empty() {
            self.free.insert(position, None, message);
        } else {
            let client_id = assignment.client_id.as_str().into();
            let session = BoundSession { client_id, incarnation: assignment.incarnation };
            self.hold(position, HeldBy { session, bound: true, message });
        }
    }

    /// Notes that a session has a message.
    #[inline]
    pub(super) fn hold(&mut self, position: LogPosition, by: HeldBy) {
        if by.bound && !self.bound_clients.contains(&by.session.client_id) {
            self.bound_clients.insert(Arc::clone(&by.session.client_id));
        }
        self.held.insert(position, by);
    }

    /// Numbers a message that was stored at this group time.
    pub(super) fn next_message(&mut self, stamp: u64) -> Unfinished {
        self.last_message += 1;
        Unfinished { number: self.last_message, stamp, ..Unfinished::default() }
    }

    /// Takes the present policy of its Share Name. Returns whether that has changed anything.
    pub(super) fn follow_policy(&mut self, env: &Environment) -> bool {
        let policy = env.context.shared.share_policies.get().of(&self.name, self.report.mount_bytes).copied();
        let mut strategy = env.strategy_of(&self.name, self.report.mount_bytes);
        // No shard sees all messages of a publisher. The API refuses such a strategy, but a node may restart with it in its settings.
        if !self.shard.is_only() && is_by_publisher(strategy) {
            tracing::warn!(subscription = ?self.subscription(), "a shared subscription with several dispatchers cannot keep the order of a publisher, so it uses hash_topic");
            strategy = SharedStrategy::HashTopic;
        }
        if strategy != self.buckets.as_ref().map_or(SharedStrategy::RoundRobin, |buckets| buckets.strategy) {
            self.buckets = Buckets::new(strategy);
            self.cursor.rewind();
            self.held.by_position_mut().into_iter().for_each(|(_, by)| by.message.key = None);
            self.free.iter_mut().for_each(|free| free.message.key = None);
            self.free.checked_for = None;
            self.lacks_keys = true;
        }
        let has_changed = std::mem::replace(&mut self.policy, policy) != policy;
        if has_changed {
            self.members.iter_mut().for_each(|member| member.trial_until = None);
            self.dirty = true;
        }
        has_changed
    }

    /// Continues at these offsets; without offsets, with new messages. Messages that members hold stay with them.
    pub(super) fn reset(&mut self, number: u64, reset: &ShareReset, route: Routing, tails: &Tails) {
        self.number = number;
        let awaits_feeds = self.cursor.awaits_feeds;
        let unfed = std::mem::take(&mut self.cursor.unfed);
        let mut next = reset.next.clone();
        next.retain(|start| self.shard.reads(start.partition));
        // A reset to the start of a log must not pass the owed messages that cleaning has kept below it.
        let mut log_starts = BTreeMap::new();
        for start in next.iter_mut().filter(|start| reset.at_log_start.contains(&start.partition)) {
            log_starts.insert(start.partition, start.next);
            start.next =
                self.cursor.committed_in(start.partition).map_or(start.next, |own| own.min(start.next));
        }
        let is_kept = |free: &LogPosition| Some(&free.offset) < log_starts.get(&free.partition.into());
        self.cursor = ShareCursor::new(&next, partitions(route, &self.name, self.shard), tails);
        self.cursor.awaits_feeds = awaits_feeds;
        self.cursor.stay_in(unfed, tails);
        self.free.retain(|free| free.to.is_some() || free.message.is_given_up() || is_kept(&free.position));
        self.requested.clear();
        let held = self.held.by_position().into_iter().map(|(position, _)| position);
        for position in held.chain(self.free.iter().map(|free| free.position)) {
            self.cursor.add_assigned(position, tails);
        }
        self.resets.extend(reset.id);
        self.dirty = true;
    }

    /// Whether an operator waits for the next window. After a reset to the end, a partition has no offset until its feed has begun.
    pub(super) fn has_reset_to_commit(&self) -> bool {
        !self.resets.is_empty() && self.cursor.has_all_offsets()
    }

    /// The ids of the resets that the next window confirms.
    pub(super) fn take_resets(&mut self) -> Vec<u64> {
        if self.has_reset_to_commit() { std::mem::take(&mut self.resets) } else { Vec::new() }
    }

    /// The feeds have the filter from their present offsets on, except those of the `open` partitions.
    pub(super) fn follow_feeds(&mut self, route: Routing, tails: &Tails, open: &[Partition]) {
        let covered = || partitions(route, &self.name, self.shard);
        if self.cursor.awaits_feeds.is_some() {
            self.cursor.follow_feeds(covered(), tails);
            self.cursor.stay_in(covered().filter(|partition| open.contains(partition)).collect(), tails);
        } else {
            self.cursor.follow_late_feeds(open, tails);
        }
        self.dirty = true;
    }

    pub(super) fn as_recipient(&self) -> Recipient {
        Recipient::Share { has_policy: self.policy.is_some() }
    }

    /// The filter without `$share/name/`.
    pub(super) fn filter(&self) -> &str {
        filter_of(self.subscription())
    }

    /// `$share/name/filter`.
    #[inline]
    pub(super) fn subscription(&self) -> &str {
        &self.name[self.subscription_at..]
    }

    /// Whether a message is of one of its partitions.
    #[inline]
    pub(super) fn is_in_shard(&self, route: Routing, message: Message<'_>) -> bool {
        let of_topic = || route.partition(message.record.topic).get();
        self.shard.is_only()
            || self.shard.reads(message.origin.position().map_or_else(of_topic, |at| at.partition).into())
    }

    /// The window as it is now, which is to be committed.
    pub(super) fn take_window(&mut self, env: &Environment, tails: &Tails) -> ShareWindow {
        let changes_only = self.cursor.has_committed;
        let mut ahead = Vec::new();
        let next =
            self.cursor.commit(partitions(env.context.route, &self.name, self.shard), tails, &mut ahead);
        self.held.shrink();
        let held = self
            .held
            .by_position()
            .into_iter()
            .map(|(position, by)| (position, by.bound.then_some(&by.session), &by.message));
        let free = self.free.iter().map(|free| (free.position, free.to.as_ref(), &free.message));
        let mut assignments = Vec::with_capacity(self.held.len() + self.free.len());
        let mut oldest_stamp = u64::MAX;
        for (position, to, message) in held.chain(free) {
            let failure = message.failure.as_ref();
            oldest_stamp = oldest_stamp.min(message.stamp);
            assignments.push(Assignment {
                partition: u32::from(position.partition),
                offset: position.offset,
                client_id: to.map_or_else(String::new, |to| to.client_id.to_string()),
                incarnation: to.map_or(0, |to| to.incarnation),
                // With any other strategy the offsets say enough about the order.
                number: if self.merge() == Merge::Connections { message.number } else { 0 },
                failure: failure.map(|failure| Box::new(failure.committed.clone())),
            });
        }
        self.report.oldest_stamp = (!assignments.is_empty()).then_some(oldest_stamp);
        self.report.free = self.free.len() as u64;
        if assignments.is_empty() {
            self.bound_clients.clear();
        }
        self.dirty = false;
        self.committed_at = env.now.monotonic;
        ShareWindow {
            share: self.name.to_string(),
            next,
            assignments,
            term: self.term.term,
            changes_only,
            ahead,
            has_dead_letters: true,
            has_member_rows: true,
            shards: None,
            report: Some(Box::new(self.report.clone())),
        }
    }

    /// The order that its strategy keeps.
    pub(super) fn merge(&self) -> Merge {
        match &self.buckets {
            None => Merge::Partitions,
            Some(buckets) if buckets.is_by_publisher() => Merge::Connections,
            Some(_) => Merge::Topics,
        }
    }

    /// Whether its strategy has a key, so that stored and routed messages must not pass each other.
    pub(super) fn has_key(&self) -> bool {
        self.buckets.is_some()
    }

    /// Whether a message to a member needs a commit of its own. Otherwise they are assignments that follow an earlier one.
    pub(super) fn needs_commit(&self) -> bool {
        self.after_commit.iter().any(|(_, event)| match event {
            MemberEvent::Assign(assign, _) if assign.is_keyed => match assign.body {
                AssignedMessage::Log { partition, offset, .. } => {
                    self.held.get(LogPosition::new(partition.get(), offset)).is_some_and(|by| by.bound)
                }
                AssignedMessage::Qos0 { .. } => false,
            },
            _ => true,
        })
    }
}

/// The partitions that the shard with this name reads.
fn partitions(route: Routing, name: &str, shard: Shard) -> impl Iterator<Item = Partition> + use<> {
    let covers = route.stored_cover(filter_of(subscription_of(name)));
    let is_read = |partition: &Partition| shard.reads(partition.get().into()) && covers.contains(*partition);
    Vec::from_iter(route.all_partitions().filter(is_read)).into_iter()
}

/// The filter of `$share/name/filter`.
fn filter_of(share: &str) -> &str {
    share.splitn(3, '/').nth(2).unwrap_or(share)
}
