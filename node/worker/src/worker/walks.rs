//! Events that may concern all connections of a worker. Each turn does one step of them, in their order.

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_codec::ReasonCode;
use holdfast_node_access::Policy;
use holdfast_node_base::limits::Limits;
use holdfast_node_channel::client_moves::{ClientSelection, MoveClients};
use holdfast_node_channel::planned_access::HarmedConnections;
use holdfast_node_channel::{AccessChanged, ConnectionKey, CountClosed, Event, Request};
use holdfast_node_context::close::Close;

use super::Worker;
use super::connection::conn::{Conn, Phase};
use super::requests::rights;

/// The walks of one worker.
#[derive(Default)]
pub(crate) struct Walks {
    queue: VecDeque<Walk>,
    /// Slot at which the first one goes on.
    next_slot: u32,
    /// The rate limits at the last change of access.
    limits: Option<Arc<Limits>>,
    pub(crate) stopping: bool,
    /// While it is set, the worker does nothing but close connections.
    pub(crate) boot_change: Option<BootChange>,
}

/// The end of a boot epoch.
pub(crate) struct BootChange {
    /// The next one; 0: none.
    pub(crate) boot: u64,
    pub(crate) next_slot: u32,
    /// Events that have come since. They are few, because the worker asks for nothing.
    pub(crate) deferred: Vec<Event>,
}

enum Walk {
    /// All sessions follow the policy, if it has changed, and the rate limits.
    Policy {
        number: u64,
        policy: Option<Arc<Policy>>,
    },
    /// The sessions of one credential of a change follow it.
    Credential(Arc<AccessChanged>, usize),
    /// The change of access with this number is in force.
    Confirm(u64),
    Count(Arc<CountClosed>, HarmedConnections),
    /// Some clients are sent to other nodes. It has the number so far.
    Move(Arc<MoveClients>, u64),
    Stop,
}

impl Walks {
    pub(crate) fn has_more(&self) -> bool {
        !self.queue.is_empty() || self.boot_change.is_some()
    }
}

fn begin(worker: &mut Worker, walks: impl IntoIterator<Item = Walk>) {
    let was_idle = worker.walks.queue.is_empty();
    worker.walks.queue.extend(walks);
    if was_idle {
        step(worker);
    }
}

/// Users, rules, limits or credentials have changed. The hub is told when every decision follows the new ones.
pub(crate) fn change_access(worker: &mut Worker, change: Arc<AccessChanged>) {
    if !change.stale_groups.is_empty() {
        let route = worker.conns.env.context.route;
        close_all(worker, |conn| rights::uses_credential_of(conn, &change.stale_groups, route));
    }
    worker.conns.follow_totals();
    worker.conns.index.newest.access = change.number;
    if !change.credentials.is_empty() {
        for slot in worker.conns.index.unopened.clone() {
            follow_credentials(worker, worker.conns.key_at(slot), &change.credentials);
        }
    }
    let limits = worker.conns.env.context.shared.limits().get();
    let has_new_limits =
        worker.walks.limits.replace(Arc::clone(&limits)).is_none_or(|old| !Arc::ptr_eq(&old, &limits));
    let (number, policy) = (change.number, change.policy.clone());
    let of_all = (has_new_limits || policy.is_some()).then_some(Walk::Policy { number, policy });
    let credentials = (0..change.credentials.len()).map(|at| Walk::Credential(Arc::clone(&change), at));
    begin(worker, of_all.into_iter().chain(credentials).chain([Walk::Confirm(number)]));
}

/// Counts the connections that a change of access would close or restrict.
pub(crate) fn count_closed(worker: &mut Worker, question: Arc<CountClosed>) {
    begin(worker, [Walk::Count(question, HarmedConnections::default())]);
}

/// Sends some clients to other nodes.
pub(crate) fn move_clients(worker: &mut Worker, question: Arc<MoveClients>) {
    begin(worker, [Walk::Move(question, 0)]);
}

/// Closes all connections, because the node stops.
pub(crate) fn stop(worker: &mut Worker) {
    worker.walks.stopping = true;
    begin(worker, [Walk::Stop]);
}

/// Sends clients to other nodes in this turn: none of their packets may count any more.
pub(crate) fn close_all(worker: &mut Worker, which: impl Fn(&Conn) -> bool) {
    let keys = worker.conns.iter_from(0).filter(|(_, conn)| which(conn)).map(|(key, _)| key);
    for key in keys.collect::<Vec<_>>() {
        worker.close(key, Close::ByBroker(ReasonCode::UseAnotherServer));
    }
}

/// Closes a connection of the boot that has ended. It belongs to a boot from its CONNECT on.
pub(crate) fn close_if_of_boot(worker: &mut Worker, key: ConnectionKey) {
    if worker.conns.get(key).is_some_and(|conn| !conn.awaits_connect()) {
        worker.close(key, Close::ByBroker(ReasonCode::UseAnotherServer));
    }
}

/// Closes the next connections of the boot that has ended. Returns the change after the last.
pub(crate) fn continue_boot_change(worker: &mut Worker) -> Option<BootChange> {
    let (change, step) = (worker.walks.boot_change.as_mut()?, worker.conns.env.step);
    let keys: Vec<_> = worker.conns.iter_from(change.next_slot).take(step).map(|(key, _)| key).collect();
    change.next_slot = keys.last().map_or(0, |last| last.slot + 1);
    keys.iter().for_each(|key| close_if_of_boot(worker, *key));
    // The end of the boot releases their sessions, and the hub may have the next one already.
    worker.conns.env.out.requests.retain(|request| !matches!(request, Request::UnansweredSessionOp { .. }));
    worker.walks.boot_change.take_if(|_| keys.len() < step)
}

/// Does the next step.
pub(crate) fn step(worker: &mut Worker) {
    let mut budget = worker.conns.env.step;
    while budget > 0
        && let Some(mut walk) = worker.walks.queue.pop_front()
    {
        let (conns, first) = (&worker.conns, std::mem::take(&mut worker.walks.next_slot));
        let keys: Vec<_> = match &walk {
            Walk::Confirm(_) => Vec::new(),
            Walk::Move(question, count) if *count == question.selection.count => Vec::new(),
            Walk::Credential(change, at) => conns
                .index
                .with_credential(&change.credentials[*at].0, first)
                .take(budget)
                .map(|slot| conns.key_at(slot))
                .collect(),
            _ => conns.iter_from(first).take(budget).map(|(key, _)| key).collect(),
        };
        keys.iter().for_each(|key| visit(worker, &mut walk, *key));
        worker.delivery.subscriptions.rights_changed();
        let env = &mut worker.conns.env;
        match (keys.get(budget - 1), walk) {
            (Some(last), walk) => {
                worker.walks.next_slot = last.slot + 1;
                worker.walks.queue.push_front(walk);
            }
            (None, Walk::Confirm(number)) => {
                env.out.requests.push(Request::AccessInForce { worker: env.context.worker, number })
            }
            (None, Walk::Count(question, harmed)) => question.tally.add(&harmed.counts()),
            (None, Walk::Move(question, count)) => question.tally.add(&[count]),
            (None, _) => {}
        }
        budget -= keys.len().max(1);
    }
}

fn visit(worker: &mut Worker, walk: &mut Walk, key: ConnectionKey) {
    let (date, now) = (worker.conns.env.date(), worker.conns.env.now.group);
    let Some(conn) = worker.conns.get(key) else { return };
    // A session that has opened since a change has its state, or a later one.
    let opened_in = conn.followed.access;
    match walk {
        Walk::Policy { number, policy } if opened_in < *number => {
            policy.iter().for_each(|policy| follow_policy(worker, key, policy));
            worker.conns.follow_limits(key);
        }
        Walk::Credential(change, at) if opened_in < change.number => {
            follow_credentials(worker, key, &change.credentials[*at..=*at]);
            worker.conns.follow_limits(key);
        }
        Walk::Count(question, harmed) => rights::count_harmed(conn, question, date, harmed),
        Walk::Move(question, count) => {
            if *count < question.selection.count
                && may_move(conn, question.selection, now)
                && question.take_one()
            {
                *count += 1;
                worker.close(key, Close::ByBroker(ReasonCode::UseAnotherServer));
            }
        }
        Walk::Stop => worker.close(key, Close::ByBroker(ReasonCode::ServerShuttingDown)),
        Walk::Policy { .. } | Walk::Credential(..) | Walk::Confirm(_) => {}
    }
}

/// An integration runs where its session group is led, so it cannot move.
fn may_move(conn: &Conn, selection: ClientSelection, now: u64) -> bool {
    let Phase::Open(session) = &conn.phase else { return false };
    session.client.integration.is_none()
        && !(selection.spares_wills && session.inbound.has_will)
        && now.saturating_sub(conn.qos0_cutoff.stamp()) >= selection.age_min
}

fn follow_credentials(worker: &mut Worker, key: ConnectionKey, changed: &rights::ChangedCredentials) {
    let (conns, delivery, requests) = (&mut worker.conns, &mut worker.delivery, &mut worker.requests);
    if let Err(close) = rights::follow_credentials(conns, delivery, requests, key, changed) {
        worker.close(key, close);
    }
}

pub(crate) fn follow_policy(worker: &mut Worker, key: ConnectionKey, policy: &Arc<Policy>) {
    let (conns, delivery, requests) = (&mut worker.conns, &mut worker.delivery, &mut worker.requests);
    if let Err(close) = rights::follow_policy(conns, delivery, requests, key, policy) {
        worker.close(key, close);
    }
}
