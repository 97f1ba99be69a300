//! A session group by the rules of layout 1. These rules never change: later operations name the epochs that they gave out.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_log::{Entry, GroupId, Kind};
use holdfast_node_state::session::op::{self, RequestNumber};
use holdfast_node_state::session::outbox::{self, ForgetTokens, LeaveShare, Task};
use holdfast_node_state::session::record::{Core, Position};
use holdfast_node_state::session::{Sessions, intents, key};
use prost::Message;

use super::session_rows::Session;
use super::wire::{self, EndedSession, OpKind, PreviousOwner, PreviousOwners};
use super::{Rows, StateMachine, change_rows};

const PACKET_IDS_RESERVED: u64 = 4_096;

#[derive(Default)]
pub(super) struct SessionGroup {
    /// The number of the group, as it stands in an incarnation.
    number: u64,
    /// Time of the entry that is applied.
    stamp: u64,
    /// The last epoch or number of a task.
    counter: u64,
    sessions: BTreeMap<String, Session>,
    deadlines: BTreeSet<(u64, String)>,
    /// By node and worker.
    tails: BTreeMap<(u64, u32), Vec<u64>>,
    previous: BTreeMap<String, PreviousOwners>,
    /// The last closed boot of each node.
    closed: BTreeMap<u64, u64>,
    /// Has only the shared subscriptions, whose rules are those of today.
    shares: Sessions,
    /// The rows of these and of the outbox, which keep their form.
    rows: Rows,
}

impl StateMachine for SessionGroup {
    fn load(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let (tag, rest) = key.split_first()?;
        let client_id = || Some(str::from_utf8(rest).ok()?.split('\0').next()?.to_owned());
        match tag {
            b's' => {
                let session = self.sessions.entry(client_id()?).or_default();
                session.core = Core::decode(value).ok()?;
                self.deadlines.extend(session.deadlines());
            }
            b'w' => self.sessions.entry(client_id()?).or_default().window = Message::decode(value).ok()?,
            b'f' => {
                let row = wire::Subscription::decode(value).ok()?;
                self.sessions.entry(client_id()?).or_default().subscriptions.insert(row.filter.clone(), row);
            }
            b'o' | b'h' => {
                self.shares.load(key, value).ok()?;
                self.rows.insert(key.to_vec(), value.to_vec());
            }
            b't' => self.set_tail(Message::decode(value).ok()?),
            b'u' => drop(self.previous.insert(client_id()?, Message::decode(value).ok()?)),
            b'c' => drop(self.closed.insert(
                u64::from_be_bytes(rest.try_into().ok()?),
                u64::from_le_bytes(value.try_into().ok()?),
            )),
            b'n' => self.counter = u64::from_be_bytes(value.try_into().ok()?),
            _ => return None,
        }
        Some(())
    }

    fn apply(&mut self, entry: &Entry) -> Option<()> {
        self.stamp = entry.stamp.get();
        if let Kind::CloseBoot { node, boot } = entry.kind {
            self.close_boot(node.get(), boot.get());
        } else if entry.kind == Kind::Command {
            for op in wire::Ops::decode(&*entry.payload).ok()?.ops {
                self.apply_op(op.kind?, entry.term.get());
            }
        }
        Some(())
    }
}

impl SessionGroup {
    pub(super) fn new(group: GroupId) -> Self {
        Self { number: u64::from(group.get()) << 48, ..Self::default() }
    }

    pub(super) fn client_ids(&self) -> impl Iterator<Item = &String> {
        self.sessions.keys()
    }

    /// Ends all connections at the time `now`, as a start of the old program would, and returns the rows of today.
    pub(super) fn into_rows(mut self, now: u64) -> Rows {
        self.stamp = self.stamp.max(now);
        let owners = self.sessions.values().filter_map(|session| Some(session.core.owner?.node));
        let previous = self.previous.values().flat_map(|previous| &previous.owners).map(|owner| owner.node);
        for node in owners.chain(previous).collect::<BTreeSet<_>>() {
            self.close_boot(node, u64::MAX);
        }
        // Terms begin anew.
        for window in self.shares.shares().map(|(_, share)| share.window.clone()).collect::<Vec<_>>() {
            self.apply_to_shares(&op::Kind::ShareWindow(op::ShareWindow { term: 0, ..window }));
        }
        change_rows(&mut self.rows, |changes| changes.put_counter(self.counter));
        self.sessions.into_values().for_each(|session| session.write(&mut self.rows));
        self.rows
    }

    /// `None`: the operation is that of an earlier owner or dispatcher.
    fn apply_op(&mut self, op: OpKind, term: u64) -> Option<()> {
        match op {
            OpKind::Attach(op) => self.attach(*op),
            OpKind::Detach(op) => self.detach(op)?,
            OpKind::Subscribe(op) => {
                let session = self.owned(&op.client_id, op.epoch)?;
                for new in op.subscriptions {
                    let starts =
                        session.subscriptions.remove(&new.filter).map_or(new.starts, |old| old.starts);
                    session.subscriptions.insert(new.filter.clone(), wire::Subscription { starts, ..new });
                }
                session.window.retained.extend(op.retained);
            }
            OpKind::Unsubscribe(op) => {
                let session = self.owned(&op.client_id, op.epoch)?;
                session.window.retained.retain(|pending| !op.filters.contains(&pending.filter));
                let removed =
                    session.subscriptions.extract_if(.., |filter, _| op.filters.contains(filter)).collect();
                self.leave_shares(
                    &op.client_id,
                    removed,
                    RequestNumber { epoch: op.epoch, number: op.number },
                );
            }
            OpKind::Window(op) => self.owned(&op.client_id, op.epoch)?.window = op.window,
            OpKind::Intents(op) => intents::add(&mut self.owned(&op.client_id, op.epoch)?.core, &op),
            OpKind::Release(op) => {
                intents::release(&mut self.owned(&op.client_id, op.epoch)?.core, &op.packet_ids)
            }
            OpKind::Expire(_) => self.expire(),
            OpKind::OutboxDone(op) => drop(self.rows.remove(&key::outbox(op.number))),
            OpKind::Forget(op) => {
                self.add_previous_owner(&op.client_id);
                self.end(&op.client_id);
            }
            OpKind::Tail(tail) => self.set_tail(tail),
            OpKind::ShareJoin(op) => self.apply_to_shares(&op::Kind::ShareJoin(op)),
            OpKind::ShareLeave(op) => self.apply_to_shares(&op::Kind::ShareLeave(op)),
            OpKind::ShareWindow(op) if op.term == term => self.apply_to_shares(&op::Kind::ShareWindow(op)),
            OpKind::ShareWindow(_) => return None,
            OpKind::OwnerReleased(op) => self.release_owners(&op.client_id, |owner| owner.epoch == op.epoch),
        }
        Some(())
    }

    fn attach(&mut self, op: op::Attach) {
        self.expire();
        self.counter += 1;
        let (id, epoch, stamp) = (&op.client_id, self.counter, self.stamp);
        self.add_previous_owner(id);
        self.freeze_tail(id);
        if let Some(Session { core, .. }) = self.sessions.get_mut(id) {
            let continues = core.durable() && !op.clean_start;
            if core.owner.take().is_some()
                && let Some(will) = core.will.take().filter(|will| !continues || will.delay == 0)
            {
                self.add_task(id, Task::Will(will));
            }
            if !continues {
                self.end(id);
            }
        }
        let is_present = self.sessions.contains_key(id);
        let session = self.sessions.entry(id.clone()).or_insert_with(|| {
            let core = Core {
                client_id: id.clone(),
                incarnation: self.number | epoch,
                next_token: 1,
                ..Core::default()
            };
            Session { core, ..Session::default() }
        });
        for deadline in session.deadlines() {
            self.deadlines.remove(&deadline);
        }
        let op::Attach { owner, expiry, will, level, keep_alive, peer, username, .. } = op;
        let (owner, will, old) = (Some(owner), will.map(Box::new), std::mem::take(&mut session.core));
        session.core =
            Core { epoch, owner, expiry, since: stamp, will, level, keep_alive, peer, username, ..old };
        if expiry > 0 || is_present {
            session.window.reserved += PACKET_IDS_RESERVED;
        }
    }

    fn detach(&mut self, op: wire::Detach) -> Option<()> {
        self.release_owners(&op.client_id, |owner| owner.epoch == op.epoch);
        let session = self.owned(&op.client_id, op.epoch)?;
        if let Some(window) = op.window.filter(|window| !window.follows_tail) {
            session.window = window;
        }
        session.core.will.take_if(|_| op.discard_will);
        session.core.expiry = op.expiry.filter(|_| session.core.durable()).unwrap_or(session.core.expiry);
        self.disconnect(&op.client_id);
        self.expire();
        Some(())
    }

    fn close_boot(&mut self, node: u64, boot: u64) {
        let closed = self.closed.entry(node).or_default();
        *closed = boot.max(*closed);
        for id in self.previous.keys().cloned().collect::<Vec<_>>() {
            self.release_owners(&id, |owner| owner.node == node && owner.boot <= boot);
        }
        let owners = self.sessions.iter().filter_map(|(id, session)| Some((id.clone(), session.core.owner?)));
        let (ended, open): (Vec<_>, Vec<_>) =
            owners.filter(|(_, owner)| owner.node == node).partition(|(_, owner)| owner.boot <= boot);
        ended.iter().for_each(|(id, _)| self.disconnect(id));
        self.tails.retain(|(of, _), _| *of != node || !open.is_empty());
        self.expire();
    }

    fn disconnect(&mut self, id: &str) {
        self.freeze_tail(id);
        let Some(session) = self.sessions.get_mut(id) else { return };
        (session.core.owner, session.core.since) = (None, self.stamp);
        self.deadlines.extend(session.deadlines());
    }

    fn set_tail(&mut self, tail: wire::Tail) {
        self.tails.insert((tail.node, tail.worker), tail.next);
    }

    /// Turns the tail that a session follows into its own cursor.
    fn freeze_tail(&mut self, id: &str) {
        if let Some(Session { core, window, .. }) = self.sessions.get_mut(id)
            && let Some(owner) = core.owner
            && std::mem::take(&mut window.follows_tail)
            && let Some(tail) = self.tails.get(&(owner.node, owner.worker))
        {
            window.next = (0..).zip(tail).map(|(partition, &next)| Position { partition, next }).collect();
        }
    }

    fn expire(&mut self) {
        let stamp = self.stamp;
        let is_due = |at: Option<u64>| at.is_some_and(|at| at <= stamp);
        while is_due(self.deadlines.first().map(|(at, _)| *at))
            && let Some((_, id)) = self.deadlines.pop_first()
        {
            let Some(Session { core, .. }) = self.sessions.get_mut(&id) else { continue };
            let ends = is_due(core.ends_at());
            if is_due(core.will_due_at())
                && let Some(will) = core.will.take()
            {
                self.add_task(&id, Task::Will(will));
            }
            if ends {
                self.end(&id);
            }
        }
    }

    fn end(&mut self, id: &str) {
        let Some(session) = self.sessions.remove(id) else { return };
        for deadline in session.deadlines() {
            self.deadlines.remove(&deadline);
        }
        let Core { will, incarnation, epoch, token_partitions: partitions, .. } = session.core;
        will.into_iter().for_each(|will| self.add_task(id, Task::Will(will)));
        self.leave_shares(id, session.subscriptions, RequestNumber { epoch, number: u64::MAX });
        self.previous.entry(id.to_owned()).or_default().ended.push(EndedSession {
            incarnation,
            epoch,
            partitions,
        });
        self.release_owners(id, |_| false);
    }

    fn leave_shares(
        &mut self,
        id: &str,
        subscriptions: BTreeMap<String, wire::Subscription>,
        at: RequestNumber,
    ) {
        for share in subscriptions.into_keys().filter(|filter| filter.starts_with("$share/")) {
            self.add_task(id, Task::LeaveShare(LeaveShare { share, at }));
        }
    }

    fn add_previous_owner(&mut self, id: &str) {
        if let Some(Session { core, .. }) = self.sessions.get(id)
            && let Some(owner) = core.owner.filter(|owner| self.closed.get(&owner.node) < Some(&owner.boot))
        {
            let owner = PreviousOwner { node: owner.node, boot: owner.boot, epoch: core.epoch };
            self.previous.entry(id.to_owned()).or_default().owners.push(owner);
        }
    }

    /// Forgets previous owners, and then the tokens of the ended sessions that have none left.
    fn release_owners(&mut self, id: &str, is_released: impl Fn(&PreviousOwner) -> bool) {
        let Some(PreviousOwners { mut owners, mut ended }) = self.previous.remove(id) else { return };
        owners.retain(|owner| !is_released(owner));
        for EndedSession { incarnation, partitions, .. } in
            ended.extract_if(.., |ended| owners.iter().all(|owner| owner.epoch > ended.epoch))
        {
            for partition in partitions {
                self.add_task(id, Task::ForgetTokens(ForgetTokens { incarnation, partition }));
            }
        }
        if !owners.is_empty() {
            self.previous.insert(id.to_owned(), PreviousOwners { owners, ended });
        }
    }

    fn add_task(&mut self, id: &str, task: Task) {
        self.counter += 1;
        self.rows.insert(
            key::outbox(self.counter),
            outbox::Entry { client_id: id.to_owned(), task: Some(task) }.encode_to_vec(),
        );
    }

    fn apply_to_shares(&mut self, op: &op::Kind) {
        change_rows(&mut self.rows, |changes| self.shares.apply(self.stamp, op, changes));
    }

    fn owned(&mut self, id: &str, epoch: u64) -> Option<&mut Session> {
        self.sessions
            .get_mut(id)
            .filter(|session| session.core.epoch == epoch && session.core.owner.is_some())
    }
}
