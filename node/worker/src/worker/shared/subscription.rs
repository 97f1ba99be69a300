//! A shared subscription as its dispatcher keeps it: which messages are assigned to which member, and which are free.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_log::GroupId;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::AssignedMessage;
use holdfast_node_channel::ShareReset;
use holdfast_node_channel::{ShareHeld, ShareMember, ShareMemberGone};
use holdfast_node_state::session::op::{Assignment, ShareWindow};
use holdfast_node_state::session::record::Owner;

use super::buckets::Buckets;
use super::cursor::ShareCursor;
use super::members::HeldBy;
use super::members::{BoundSession, Member, Members};
use super::{MemberEvent, position_of};
use crate::worker::connection::delivery_cutoff::DeliveryCutoff;
use crate::worker::context::environment::Environment;
use crate::worker::tail::Tails;
use crate::worker::tail::origin::LogPosition;

/// The term in which this worker dispatches the shared subscriptions of a session group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DispatcherTerm {
    /// Term in which this node leads the group; 0: it does not.
    pub(super) term: u64,
    /// Whether all nodes have reported their members, so that messages may be assigned.
    pub(super) open: bool,
}

/// A shared subscription that this worker dispatches.
#[derive(Debug)]
pub(super) struct SharedSubscription {
    /// `$share/name/filter`.
    pub(super) name: Arc<str>,
    pub(super) group: GroupId,
    pub(super) term: DispatcherTerm,
    /// Number that no other shared subscription of this worker has had.
    pub(super) number: u64,
    /// Start of this dispatcher: the previous one assigned earlier QoS 0 messages.
    pub(super) qos0_cutoff: DeliveryCutoff,
    pub(super) members: Members,
    pub(super) cursor: ShareCursor,
    /// Messages that are assigned to a member and not finished.
    pub(super) held: BTreeMap<LogPosition, HeldBy>,
    /// Messages to assign again: to any member, or to the session to which they are bound.
    pub(super) free: BTreeMap<LogPosition, Option<BoundSession>>,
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
        let cursor = ShareCursor::new(&window.next, partitions(route, filter_of(&name)), tails);
        let mut share = Self {
            group: route.session_group(&name),
            name,
            term,
            number,
            qos0_cutoff: DeliveryCutoff::now(env.now),
            members: Members::default(),
            cursor,
            held: BTreeMap::new(),
            free: BTreeMap::new(),
            requested: Vec::new(),
            dirty: false,
            after_commit: Vec::new(),
            buckets: Buckets::new(env.settings.shared_strategies.of(&window.share)),
            awaited_commit: 0,
        };
        for ahead in &window.ahead {
            share
                .cursor
                .backlog()
                .set_ahead(u16::try_from(ahead.partition).unwrap_or(u16::MAX), ahead.ranges().collect());
        }
        for assignment in &window.assignments {
            let partition = u16::try_from(assignment.partition).unwrap_or(u16::MAX);
            let position = LogPosition::new(partition, assignment.offset);
            share.cursor.add_assigned(position, tails);
            if assignment.client_id.is_empty() {
                share.free.insert(position, None);
            } else {
                let client_id: Arc<str> = assignment.client_id.as_str().into();
                let session = BoundSession { client_id, incarnation: assignment.incarnation };
                share.held.insert(position, HeldBy { session, bound: true });
            }
        }
        share
    }

    /// Continues at these offsets; without offsets, with new messages. Messages that members hold stay with them.
    pub(super) fn reset(&mut self, number: u64, reset: &ShareReset, route: Routing, tails: &Tails) {
        self.number = number;
        let awaits_feeds = self.cursor.awaits_feeds;
        let mut next = reset.next.clone();
        // A reset to the start of a log must not pass the owed messages that cleaning has kept below it.
        let mut log_starts = BTreeMap::new();
        for start in next.iter_mut().filter(|start| reset.at_log_start.contains(&start.partition)) {
            log_starts.insert(start.partition, start.next);
            start.next =
                self.cursor.committed_in(start.partition).map_or(start.next, |own| own.min(start.next));
        }
        let is_kept = |free: &LogPosition| Some(&free.offset) < log_starts.get(&free.partition.into());
        self.cursor = ShareCursor::new(&next, partitions(route, self.filter()), tails);
        self.cursor.awaits_feeds = awaits_feeds;
        self.free.retain(|position, to| to.is_some() || is_kept(position));
        self.requested.clear();
        for position in self.held.keys().chain(self.free.keys()) {
            self.cursor.add_assigned(*position, tails);
        }
        self.dirty = true;
    }

    /// The feeds have the filter from their present offsets on.
    pub(super) fn follow_feeds(&mut self, route: Routing, tails: &Tails) {
        self.cursor.follow_feeds(partitions(route, filter_of(&self.name)), tails);
        self.dirty = true;
    }

    /// The filter without `$share/name/`.
    pub(super) fn filter(&self) -> &str {
        filter_of(&self.name)
    }

    /// The window as it is now, which is to be committed.
    pub(super) fn take_window(&mut self, route: Routing, tails: &Tails) -> ShareWindow {
        let changes_only = self.cursor.has_committed;
        let mut ahead = Vec::new();
        let next = self.cursor.commit(partitions(route, filter_of(&self.name)), tails, &mut ahead);
        if let Some(buckets) = &mut self.buckets {
            buckets.retain(|position| self.held.contains_key(position) || self.free.contains_key(position));
        }
        let held = self.held.iter().map(|(position, by)| (position, by.bound.then_some(&by.session)));
        let free = self.free.iter().map(|(position, to)| (position, to.as_ref()));
        let assignments = held.chain(free).map(|(position, to)| assignment(*position, to)).collect();
        self.dirty = false;
        ShareWindow {
            share: self.name.to_string(),
            next,
            assignments,
            term: self.term.term,
            changes_only,
            ahead,
        }
    }

    /// Whether a message to a member needs a commit of its own. Otherwise they are assignments that follow an earlier one.
    pub(super) fn needs_commit(&self) -> bool {
        self.after_commit.iter().any(|(_, event)| match event {
            MemberEvent::Assign(assign, _) if assign.is_keyed => match assign.body {
                AssignedMessage::Log { partition, offset, .. } => {
                    self.held.get(&LogPosition::new(partition.get(), offset)).is_some_and(|by| by.bound)
                }
                AssignedMessage::Qos0 { .. } => false,
            },
            _ => true,
        })
    }

    /// A member has joined, has joined again, or was asked to report itself. Returns the number of messages that were
    /// dropped, because they were bound to an older session of the client; `None`: the client has a newer owner.
    pub(super) fn member_joined(&mut self, joined: &ShareMember, tails: &Tails) -> Option<usize> {
        let old = self.members.position(|member| *member.session.client_id == *joined.client_id);
        if let Some(at) = old {
            let member = self.members.get_mut(at);
            if member.epoch > joined.epoch {
                // A node that was stalled reports a connection that has lost its session.
                return None;
            }
            if member.owner == joined.owner {
                // The connection is the same, so messages that are under way to it arrive.
                member.update(joined);
                return Some(0);
            }
            self.members.remove(at);
        }
        Some(self.add_member(joined, tails))
    }

    /// Adds a member with the messages that it holds. Messages that were assigned to it and have not arrived are free
    /// again, those of QoS 2 for its session alone.
    fn add_member(&mut self, joined: &ShareMember, tails: &Tails) -> usize {
        let mut member = Member::new(joined);
        let client_id = &*member.session.client_id;
        let is_older = |of: &BoundSession| &*of.client_id == client_id && of.incarnation < joined.incarnation;
        let dropped = self.drop_bound(is_older);
        let reported: BTreeMap<LogPosition, &ShareHeld> =
            joined.held.iter().map(|held| (position_of(held), held)).collect();
        let assigned = self.held.iter().filter(|(_, by)| &*by.session.client_id == client_id);
        let assigned: Vec<(LogPosition, bool)> = assigned.map(|(at, by)| (*at, by.bound)).collect();
        for (position, bound) in assigned {
            if !reported.contains_key(&position) {
                self.held.remove(&position);
                self.free.insert(position, bound.then(|| member.session.clone()));
            }
        }
        for (position, held) in reported {
            self.claim(&member.session, held, tails);
            if held.recording {
                self.after_commit.push((joined.owner, MemberEvent::done_recorded(&self.name, position)));
            }
        }
        let holds = self.held.values().filter(|by| &*by.session.client_id == client_id).count();
        member.holds = u32::try_from(holds).unwrap_or(u32::MAX);
        self.members.push(member);
        self.dirty = true;
        dropped
    }

    /// A member reports that it holds a message: no other member gets it.
    fn claim(&mut self, session: &BoundSession, held: &ShareHeld, tails: &Tails) {
        let position = position_of(held);
        if let Some(known) = self.held.get(&position) {
            if held.recording && known.session.client_id == session.client_id {
                self.held.remove(&position);
            }
            return;
        }
        match self.free.get(&position) {
            Some(to) if to.as_ref().is_none_or(|to| to == session) => {
                self.free.remove(&position);
            }
            Some(_) => return,
            // An earlier dispatcher assigned it after its last commit.
            None if self.cursor.add_assigned(position, tails) => {}
            // It is finished, or was bound to a session that has ended.
            None => return,
        }
        if !held.recording {
            let by = HeldBy { session: session.clone(), bound: held.exactly_once };
            self.held.insert(position, by);
        }
    }

    /// The connection of a member has ended, or the member has unsubscribed. Its messages of QoS 1 are free again, and
    /// those that it had not begun to send; `lose` drops them instead, as a fault. Returns false if it was no member.
    pub(super) fn member_gone(&mut self, gone: &ShareMemberGone, lose: bool) -> bool {
        let is = |member: &Member| member.owner == gone.owner && *member.session.client_id == *gone.client_id;
        let Some(at) = self.members.position(is) else { return false };
        self.members.remove(at);
        self.free_held(&gone.client_id, lose);
        for position in gone.unsent.iter().map(position_of) {
            let by = self.held.get(&position);
            if by.is_some_and(|by| *by.session.client_id == *gone.client_id) {
                self.held.remove(&position);
                self.free.insert(position, None);
            }
        }
        self.dirty = true;
        true
    }

    /// A member has left permanently, or its session has ended. Returns the number of messages that were bound to the
    /// session and are dropped [MQTT-4.8.2-5].
    pub(super) fn member_left(&mut self, client_id: &str) -> usize {
        self.members.take(|member| &*member.session.client_id == client_id);
        self.free_held(client_id, false);
        self.dirty = true;
        self.drop_bound(|session| &*session.client_id == client_id)
    }

    /// The boots of a node up to this one have ended, or it cannot be reached. Returns false if it had no members.
    pub(super) fn node_lost(&mut self, node: u64, boot: u64) -> bool {
        let gone = self.members.take(|member| member.owner.node == node && member.owner.boot <= boot);
        for member in &gone {
            self.free_held(&member.session.client_id, false);
        }
        self.dirty |= !gone.is_empty();
        !gone.is_empty()
    }

    /// A member has finished a message. `notify` is the owner of a QoS 2 message, which is told when that is committed.
    pub(super) fn message_finished(&mut self, client_id: &str, at: LogPosition, notify: Option<Owner>) {
        if self.held.get(&at).is_some_and(|by| &*by.session.client_id == client_id) {
            self.held.remove(&at);
            self.members.release(client_id);
        }
        let may_take = |to: &Option<BoundSession>| to.as_ref().is_none_or(|to| &*to.client_id == client_id);
        if self.free.get(&at).is_some_and(may_take) {
            self.free.remove(&at);
        }
        self.dirty = true;
        if let Some(owner) = notify {
            self.after_commit.push((owner, MemberEvent::done_recorded(&self.name, at)));
        }
    }

    /// Frees the messages of QoS 1 that a member holds, or drops them with `lose`. Those of QoS 2 stay bound to its
    /// session.
    fn free_held(&mut self, client_id: &str, lose: bool) {
        let is_free = |by: &HeldBy| !by.bound && &*by.session.client_id == client_id;
        let freed: Vec<LogPosition> =
            self.held.iter().filter(|(_, by)| is_free(by)).map(|(position, _)| *position).collect();
        for position in freed {
            self.held.remove(&position);
            if !lose {
                self.free.insert(position, None);
            }
        }
    }

    /// Drops the messages that are bound to sessions that have ended. Returns their number.
    fn drop_bound(&mut self, has_ended: impl Fn(&BoundSession) -> bool) -> usize {
        let before = self.held.len() + self.free.len();
        self.held.retain(|_, by| !(by.bound && has_ended(&by.session)));
        self.free.retain(|_, to| !to.as_ref().is_some_and(&has_ended));
        before - self.held.len() - self.free.len()
    }
}

fn partitions(route: Routing, filter: &str) -> impl Iterator<Item = Partition> {
    let covers = route.covers(filter);
    route.all_partitions().filter(move |partition| covers.contains(*partition))
}

/// The filter of `$share/name/filter`.
fn filter_of(share: &str) -> &str {
    share.splitn(3, '/').nth(2).unwrap_or(share)
}

fn assignment(position: LogPosition, to: Option<&BoundSession>) -> Assignment {
    Assignment {
        partition: u32::from(position.partition),
        offset: position.offset,
        client_id: to.map_or_else(String::new, |to| to.client_id.to_string()),
        incarnation: to.map_or(0, |to| to.incarnation),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_state::session::record::Position;

    use holdfast_codec::{Qos, SubscribeOptions};

    use super::*;

    const OWNER: Owner = Owner { node: 1, boot: 1, worker: 0, connection: 7 };

    fn joined(incarnation: u64, held: Vec<ShareHeld>) -> ShareMember {
        ShareMember {
            client_id: "diver".into(),
            incarnation,
            owner: Owner { connection: incarnation, ..OWNER },
            options: u32::from(SubscribeOptions::new(Qos::ExactlyOnce).to_u8()),
            capacity: 10,
            held,
            epoch: incarnation,
            ..ShareMember::default()
        }
    }

    fn held(offset: u64, exactly_once: bool) -> ShareHeld {
        ShareHeld { partition: 0, offset, exactly_once, recording: false }
    }

    /// A shared subscription without messages, and the tails of its worker at offset 0.
    fn share() -> (SharedSubscription, Tails) {
        let (env, tails) = (Environment::sample(), Tails::new(4, u64::MAX));
        let window = ShareWindow { share: "$share/crew/a".into(), ..ShareWindow::default() };
        let term = DispatcherTerm { term: 3, open: true };
        (SharedSubscription::new(&window, term, 1, &env, &tails), tails)
    }

    #[test]
    fn messages_of_a_member_that_is_gone_are_free_at_qos_1_and_bound_at_qos_2() {
        let (mut share, tails) = share();
        assert_eq!(share.member_joined(&joined(5, vec![held(1, false), held(2, true)]), &tails), Some(0));
        let owner = Owner { connection: 5, ..OWNER };
        let gone = ShareMemberGone { client_id: "diver".into(), owner, ..ShareMemberGone::default() };
        assert!(share.member_gone(&gone, false) && !share.member_gone(&gone, false));
        assert_eq!(share.free.get(&LogPosition::new(0, 1)), Some(&None));
        assert!(share.held.get(&LogPosition::new(0, 2)).is_some_and(|by| by.bound));
    }

    #[test]
    fn mqtt_4_8_2_5_a_message_that_is_bound_to_an_ended_session_is_dropped() {
        let (mut share, tails) = share();
        share.member_joined(&joined(5, vec![held(2, true)]), &tails);
        assert_eq!(share.member_joined(&joined(6, Vec::new()), &tails), Some(1));
        assert!(share.held.is_empty() && share.free.is_empty());
        assert_eq!(share.member_joined(&joined(5, Vec::new()), &tails), None, "the older owner");
    }

    #[test]
    fn after_a_reset_members_keep_what_they_hold_and_get_the_rest() {
        let (mut share, mut tails) = share();
        tails.start(&[9; 4]);
        let route = Environment::sample().context.route;
        let partition = route.partition("a").get();
        let at = |offset| LogPosition::new(partition, offset);
        let session = BoundSession { client_id: "diver".into(), incarnation: 5 };
        share.held.insert(at(6), HeldBy { session, bound: false });
        share.free.insert(at(4), None);
        let next = Position { partition: u32::from(partition), next: 5 };
        share.reset(2, &ShareReset { next: vec![next], ..ShareReset::default() }, route, &tails);
        assert_eq!((share.number, share.cursor.next(partition, &tails)), (2, 5));
        assert!(share.free.is_empty() && share.dirty);
        assert!(share.cursor.is_assigned_already(at(6)) && !share.cursor.is_assigned_already(at(7)));
        share.reset(3, &ShareReset::default(), route, &tails);
        assert_eq!(share.cursor.next(partition, &tails), 9);
    }

    #[test]
    fn a_finished_message_is_neither_held_nor_free() {
        let (mut share, tails) = share();
        share.member_joined(&joined(5, vec![held(1, false), held(2, true)]), &tails);
        share.message_finished("diver", LogPosition::new(0, 1), None);
        assert!(share.after_commit.is_empty());
        share.message_finished("diver", LogPosition::new(0, 2), Some(OWNER));
        assert!(share.held.is_empty() && share.after_commit.len() == 1 && share.dirty);
    }
}
