//! What members tell their dispatcher: they come, finish messages and go. Their unfinished messages become free or are given up.

use std::collections::BTreeSet;

use holdfast_codec::ReasonCode;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::feature::Feature;
use holdfast_node_base::message_end::{MessageEnd, Obstacle};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::{Departure, MessageOutcome, ShareHeld, ShareMember, ShareMemberGone};
use holdfast_node_context::environment::Environment;
use holdfast_node_state::session::op::FailureCause;
use holdfast_node_state::session::record::Owner;
use holdfast_node_tail::Tails;
use holdfast_node_tail::origin::LogPosition;

use super::failures::Return;
use super::held::HeldMessages;
use super::members::{BoundSession, Member, MemberState};
use super::subscription::SharedSubscription;
use super::unfinished::{HeldBy, Unfinished};
use super::{MemberEvent, position_of};

/// Time after a reset in which a report of a member may still name messages that it had finished before. Unit: ms.
const RESET_DOUBT: u64 = 60_000;

/// A message that a member has finished.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberFinished<'a> {
    pub(crate) client_id: &'a str,
    pub(crate) position: LogPosition,
    pub(crate) outcome: MessageOutcome,
    /// Owner of a QoS 2 message, which waits until its end is committed.
    pub(crate) notify: Option<Owner>,
}

impl SharedSubscription {
    /// A member has joined, has joined again, or was asked to report itself. Returns false if the client has a newer owner.
    pub(super) fn member_joined(
        &mut self,
        env: &mut Environment,
        joined: &ShareMember,
        tails: &Tails,
    ) -> bool {
        // Members below nested mount points, or below none, can name the same subscription. The innermost one counts.
        if joined.mount_bytes > self.report.mount_bytes {
            self.report.mount_bytes = joined.mount_bytes;
            self.dirty = true;
            self.follow_policy(env);
        }
        if let Some(at) = self.members.named(&joined.client_id) {
            let member = self.members.get_mut(at);
            if member.epoch > joined.epoch {
                // A node that was stalled reports a connection that has lost its session.
                return false;
            }
            if member.owner == joined.owner {
                // The connection is the same, so messages that are under way to it arrive.
                member.update(joined);
                self.members.set_state(at, MemberState::Subscribed);
                return true;
            }
            self.members.remove(at);
            self.take_back_unreported(env, joined);
        } else if self.bound_clients.contains(&*joined.client_id) {
            self.take_back_unreported(env, joined);
        }
        self.add_member(env, joined, tails);
        true
    }

    /// Messages that were assigned to a client and have not arrived are free again, those of QoS 2 for its session alone.
    ///
    /// It looks at all unfinished messages, so it is left out for a client that can have none.
    fn take_back_unreported(&mut self, env: &mut Environment, joined: &ShareMember) {
        let client_id = &*joined.client_id;
        self.end_bound(env, |session| {
            &*session.client_id == client_id && session.incarnation < joined.incarnation
        });
        let reported: BTreeSet<LogPosition> = joined.held.iter().map(position_of).collect();
        let lost = self
            .held
            .take_all(|position, by| &*by.session.client_id == client_id && !reported.contains(&position));
        for (position, by) in lost {
            let session = BoundSession { incarnation: joined.incarnation, ..by.session };
            self.free.insert(position, by.bound.then_some(session), by.message);
        }
    }

    /// Adds a member with the messages that it reports.
    fn add_member(&mut self, env: &mut Environment, joined: &ShareMember, tails: &Tails) {
        let mut member = Member::new(joined);
        let client_id = &*joined.client_id;
        for held in &joined.held {
            self.claim(&member.session, held, env.now.group, tails);
            if held.recording {
                let finished = MemberFinished {
                    client_id,
                    position: position_of(held),
                    outcome: held.outcome.into(),
                    notify: Some(joined.owner),
                };
                self.message_finished(env, finished);
            }
        }
        let reported: BTreeSet<LogPosition> = joined.held.iter().map(position_of).collect();
        let holds = reported
            .iter()
            .filter_map(|position| self.held.get(*position))
            .filter(|by| &*by.session.client_id == client_id)
            .count();
        member.holds = u32::try_from(holds).unwrap_or(u32::MAX);
        member.progress_at = env.now.monotonic;
        self.members.push(member);
        self.finish_reported(env, joined);
        self.dirty = true;
    }

    /// Finishes the messages of the last window that a member has finished since.
    fn finish_reported(&mut self, env: &mut Environment, joined: &ShareMember) {
        // After a reset the same messages are owed again.
        let is_reset = self.report.reset_at.is_some_and(|at| env.now.group < at + RESET_DOUBT);
        let is_trusted = env.context.shared.allows(Feature::ResetTimes) && !is_reset;
        if !is_trusted || Fault::MoveForgetsFinished.is_in(env.settings.fault) {
            return;
        }
        for finished in &joined.finished {
            let position = position_of(finished);
            if self.free.get_mut(position).is_some_and(|free| free.to.is_none()) {
                let outcome = finished.outcome.into();
                self.message_finished(
                    env,
                    MemberFinished { client_id: &joined.client_id, position, outcome, notify: None },
                );
            }
        }
    }

    /// A member reports that it holds a message: no other member gets it. `now` is group time.
    fn claim(&mut self, session: &BoundSession, held: &ShareHeld, now: u64, tails: &Tails) {
        let position = position_of(held);
        if self.held.get(position).is_some() {
            return;
        }
        let message = if self.free.get_mut(position).is_some() {
            self.take_free(position, &session.client_id)
        } else {
            // Either an earlier dispatcher assigned it after its last commit, or it is finished.
            self.cursor.add_assigned(position, tails).then(|| self.next_message(now))
        };
        if let Some(message) = message {
            self.hold(position, HeldBy { session: session.clone(), bound: held.exactly_once, message });
            self.lacks_keys = true;
        }
    }

    /// Removes a free message that this client may have.
    fn take_free(&mut self, position: LogPosition, client_id: &str) -> Option<Unfinished> {
        let free = self.free.get_mut(position)?;
        if free.message.is_given_up() || free.to.as_ref().is_some_and(|to| &*to.client_id != client_id) {
            return None;
        }
        self.free.remove(position).map(|free| free.message)
    }

    /// A connection takes no more messages. Returns false if that changes nothing.
    pub(super) fn member_gone(&mut self, env: &mut Environment, gone: &ShareMemberGone) -> bool {
        let has_returns = self.take_back_at_most_once(env, gone);
        let Some(at) = self.members.of_connection(&gone.client_id, gone.owner) else { return has_returns };
        let is_its = |by: &HeldBy| *by.session.client_id == *gone.client_id;
        for position in gone.unsent.iter().map(position_of) {
            if let Some(by) = self.held.take_if(position, is_its) {
                self.free.insert(position, None, by.message);
                self.members.get_mut(at).release(env.now.monotonic);
            }
        }
        if gone.is_denied {
            self.unbind_unsent(gone);
        }
        self.dirty = true;
        match gone.departure() {
            Departure::Unsubscribed if self.members.get(at).holds > 0 => {
                if self.members.get(at).is_subscribed() {
                    self.members.set_state(at, MemberState::Unsubscribed);
                }
                return true;
            }
            Departure::Unsubscribed | Departure::Released => {}
            Departure::Disconnected => {
                self.count_returns(gone, FailureCause::Disconnected, env.now.monotonic)
            }
            Departure::TimedOut => self.count_returns(gone, FailureCause::AckTimeout, env.now.monotonic),
        }
        if Fault::LoseShared.is_in(env.settings.fault) {
            self.held.take_all(|_, by| !by.bound && is_its(by));
        }
        let mut member = self.members.remove(at);
        // Mostly it names all that it holds, which saves the search for the rest.
        for position in gone.sent.iter().map(position_of) {
            if let Some(by) = self.held.take_if(position, |by| !by.bound && is_its(by)) {
                self.free.insert(position, None, by.message);
                member.release(env.now.monotonic);
            }
        }
        self.release_messages(env, &member);
        true
    }

    /// Frees the messages that a member was to send at QoS 0, and gives back. Returns whether there are any.
    fn take_back_at_most_once(&mut self, env: &mut Environment, gone: &ShareMemberGone) -> bool {
        let before = self.free.len();
        for position in gone.unsent.iter().filter(|unsent| unsent.is_at_most_once).map(position_of) {
            // Such a member has no window, so it may give back a whole backlog.
            if self.free.is_full() {
                env.counters.dropped(Dropped::NotAuthorized);
            } else if self.held.get(position).is_none() && !self.free.contains(position) {
                let message = self.next_message(env.now.group);
                self.free.insert(position, None, message);
                self.dirty = true;
            }
        }
        self.free.len() > before
    }

    /// A client has lost the permission, so any member may get the messages that are bound to its session and have not reached it.
    fn unbind_unsent(&mut self, gone: &ShareMemberGone) {
        let is_its = |session: &BoundSession| *session.client_id == *gone.client_id;
        for free in self.free.iter_mut() {
            free.to.take_if(|session| is_its(session));
        }
        self.free.checked_for = None;
        // While it is connected, it gives back those that are under way when they arrive.
        if gone.departure() != Departure::Unsubscribed {
            let kept: BTreeSet<LogPosition> = gone.kept.iter().map(position_of).collect();
            let unsent = self.held.take_all(|position, by| is_its(&by.session) && !kept.contains(&position));
            for (position, by) in unsent {
                self.free.insert(position, None, by.message);
            }
        }
    }

    /// Notes the failure of the messages that a member had got.
    fn count_returns(&mut self, gone: &ShareMemberGone, cause: FailureCause, now: u64) {
        let was_alone = gone.sent.len() == 1 && !gone.holds_other_shard;
        for position in gone.sent.iter().map(position_of) {
            let Some(by) = self.held.get_mut(position).filter(|by| *by.session.client_id == *gone.client_id)
            else {
                continue;
            };
            let returned = Return { position, member: &gone.client_id, cause, was_alone, at: now };
            // QoS 2 has to be completed, however often it fails [MQTT-4.8.2-4].
            let policy = self.policy.as_ref().filter(|_| !by.bound);
            self.outcomes.failed(by.message.failure.get_or_insert_default(), returned, policy);
        }
    }

    /// Makes a dead letter of a message that has failed. One that a member holds becomes one if it comes back again.
    pub(super) fn give_up(&mut self, position: LogPosition) {
        // QoS 2 has to be completed by its session [MQTT-4.8.2-4].
        let held = self.held.get_mut(position).filter(|by| !by.bound).map(|by| &mut by.message);
        let message = held.or(self
            .free
            .get_mut(position)
            .filter(|free| free.to.is_none())
            .map(|free| &mut free.message));
        let Some(failure) = message.and_then(|message| message.failure.as_mut()) else { return };
        if !failure.committed.is_given_up {
            failure.give_up_by_operator();
            self.free.checked_for = None;
            self.dirty = true;
        }
    }

    /// The end of a membership is committed: the member has unsubscribed, or its session has ended.
    pub(super) fn member_left(&mut self, env: &mut Environment, client_id: &str) {
        match self.members.named(client_id) {
            Some(at) if !self.members.get(at).is_subscribed() => {
                return self.members.set_state(at, MemberState::Left);
            }
            Some(at) => {
                let member = self.members.remove(at);
                self.free_held(&member);
            }
            None => self.dirty = true,
        }
        if self.bound_clients.remove(client_id) {
            self.end_bound(env, |session| &*session.client_id == client_id);
        }
    }

    /// The last membership has ended. Only the messages that become dead letters stay.
    pub(super) fn last_member_left(&mut self, env: &mut Environment) {
        let members = self.members.take(|_| true);
        self.end_bound(env, |session| {
            members.iter().all(|member| member.is_subscribed() || member.session != *session)
        });
        self.held = HeldMessages::default();
        let unfinished = self.free.iter().filter(|free| !free.message.is_given_up()).count();
        if unfinished > 0 {
            env.counters.dropped_some(Dropped::SessionEnded, u32::try_from(unfinished).unwrap_or(u32::MAX));
            tracing::info!(subscription = ?self.name, unfinished, "a shared subscription has lost its last member, so its backlog is deleted");
        }
        self.free.retain(|free| free.message.is_given_up());
        self.is_removed = true;
    }

    /// The boots of a node up to this one have ended, or it cannot be reached. That counts against no message. Returns false if it
    /// had no members.
    pub(super) fn node_lost(&mut self, env: &mut Environment, node: u64, boot: u64) -> bool {
        let gone = self.members.take(|member| member.owner.node == node && member.owner.boot <= boot);
        gone.iter().for_each(|member| self.release_messages(env, member));
        !gone.is_empty()
    }

    pub(super) fn message_finished(&mut self, env: &mut Environment, finished: MemberFinished<'_>) {
        let MemberFinished { client_id, position, outcome, notify } = finished;
        let message = match self.held.take_if(position, |by| &*by.session.client_id == client_id) {
            Some(held) => {
                self.release_one(client_id, outcome, env.now.monotonic);
                Some(held.message)
            }
            None => self.take_free(position, client_id),
        };
        match (outcome, message) {
            (MessageOutcome::Acknowledged, _) => self.outcomes.succeeded(),
            // No other member gets it [MQTT-4.8.2-6].
            (MessageOutcome::Refused(code), Some(mut message))
                if self.keeps_letter(env, obstacle_of(code)) =>
            {
                message.failure.get_or_insert_default().give_up(client_id, FailureCause::Refused, code);
                self.free.insert(position, None, message);
            }
            _ => {}
        }
        self.dirty = true;
        if let Some(owner) = notify {
            self.after_commit.push((owner, MemberEvent::done_recorded(&self.name, position)));
        }
    }

    fn keeps_letter(&self, env: &Environment, obstacle: Obstacle) -> bool {
        // Without their note, the letters that any client can cause would fill the room of all.
        let may_bound = env.context.shared.allows(Feature::LetterNotes)
            && !Fault::ShareDropsUndelivered.is_in(env.settings.fault);
        MessageEnd::of(obstacle, self.as_recipient()) == MessageEnd::DeadLetter
            && (self.policy.is_some() || may_bound)
    }

    /// A client holds one message less.
    fn release_one(&mut self, client_id: &str, outcome: MessageOutcome, now: u64) {
        let Some(at) = self.members.named(client_id) else { return };
        let member_count = self.members.count();
        let member = self.members.get_mut(at);
        member.release(now);
        if outcome == MessageOutcome::Acknowledged {
            member.has_succeeded = true;
            member.window.count_acknowledgement(now, member_count);
        }
        if member.holds == 0 && !member.is_subscribed() {
            self.members.remove(at);
        }
    }

    /// Takes back what a removed member held. QoS 2 stays bound to its session [MQTT-4.8.2-4], while that is a member.
    fn release_messages(&mut self, env: &mut Environment, member: &Member) {
        self.free_held(member);
        if member.state == MemberState::Left {
            self.end_bound(env, |session| *session == member.session);
        }
    }

    /// Frees the messages of QoS 1 that a removed member holds.
    fn free_held(&mut self, member: &Member) {
        self.dirty = true;
        if member.holds == 0 {
            return;
        }
        for (position, by) in
            self.held.take_all(|_, by| !by.bound && by.session.client_id == member.session.client_id)
        {
            self.free.insert(position, None, by.message);
        }
    }

    /// No other member gets the messages that are bound to sessions that have ended [MQTT-4.8.2-5], so they become dead letters.
    fn end_bound(&mut self, env: &mut Environment, has_ended: impl Fn(&BoundSession) -> bool) {
        for (position, by) in self.held.take_all(|_, by| by.bound && has_ended(&by.session)) {
            self.free.insert(position, Some(by.session), by.message);
        }
        let has_dead_letters = self.keeps_letter(env, Obstacle::SessionEnd);
        self.free.retain(|free| {
            let Some(session) = free.to.take_if(|session| has_ended(session)) else { return true };
            env.counters.dropped(Dropped::SessionEnded);
            free.message.failure.get_or_insert_default().give_up(
                &session.client_id,
                FailureCause::SessionEnded,
                0,
            );
            has_dead_letters
        });
    }
}

/// The meaning of the Reason Code with which a member has finished a message.
fn obstacle_of(code: u8) -> Obstacle {
    match MessageOutcome::Refused(code) {
        MessageOutcome::DENIED => Obstacle::Permission,
        _ if code == ReasonCode::PacketTooLarge.get() => Obstacle::PacketSize,
        _ => Obstacle::OwnRefusal,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_state::session::record::Position;

    use holdfast_codec::{Qos, SubscribeOptions};

    use holdfast_node_channel::ShareReset;
    use holdfast_node_state::session::op::ShareWindow;

    use super::super::subscription::DispatcherTerm;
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
        ShareHeld { partition: 0, offset, exactly_once, ..ShareHeld::default() }
    }

    /// A shared subscription without messages, and the tails of its worker at offset 0.
    fn share() -> (SharedSubscription, Tails) {
        let (env, tails) = (Environment::sample(), Tails::new(4, u64::MAX));
        let window = ShareWindow { share: "$share/crew/a".into(), ..ShareWindow::default() };
        let term = DispatcherTerm { term: 3, open: true, is_closing: false };
        (SharedSubscription::new(&window, term, 1, &env, &tails), tails)
    }

    #[test]
    fn messages_of_a_member_that_is_gone_are_free_at_qos_1_and_bound_at_qos_2() {
        let (mut share, tails) = share();
        let env = &mut Environment::sample();
        assert!(share.member_joined(env, &joined(5, vec![held(1, false), held(2, true)]), &tails));
        let owner = Owner { connection: 5, ..OWNER };
        let gone = ShareMemberGone { client_id: "diver".into(), owner, ..ShareMemberGone::default() };
        assert!(share.member_gone(env, &gone) && !share.member_gone(env, &gone));
        assert_eq!(share.free.get_mut(LogPosition::new(0, 1)).unwrap().to, None);
        assert!(share.held.get(LogPosition::new(0, 2)).is_some_and(|by| by.bound));
    }

    /// A shared subscription with these messages bound to one member, and the departure of that without the permission.
    fn denied(offsets: &[u64], departure: Departure) -> (SharedSubscription, ShareMemberGone) {
        let (mut share, tails) = share();
        let bound = offsets.iter().map(|offset| held(*offset, true)).collect();
        share.member_joined(&mut Environment::sample(), &joined(5, bound), &tails);
        let gone = ShareMemberGone {
            client_id: "diver".into(),
            owner: Owner { connection: 5, ..OWNER },
            departure: departure.into(),
            is_denied: true,
            ..ShareMemberGone::default()
        };
        (share, gone)
    }

    fn unbound(share: &SharedSubscription) -> Vec<u64> {
        share.free.iter().filter(|free| free.to.is_none()).map(|free| free.position.offset).collect()
    }

    #[test]
    fn a_connected_member_without_the_permission_gives_back_each_message_that_reaches_it_later() {
        let (mut share, gone) = denied(&[1, 2], Departure::Unsubscribed);
        let env = &mut Environment::sample();
        share.member_gone(env, &gone);
        assert!(share.members.is_empty() && share.free.is_empty());
        share.member_gone(env, &ShareMemberGone { unsent: vec![held(2, false)], ..gone });
        assert_eq!((unbound(&share), share.held.len()), (vec![2], 1));
    }

    #[test]
    fn a_member_that_is_closed_for_its_permissions_keeps_only_what_it_names() {
        let (mut share, gone) = denied(&[1, 2], Departure::Released);
        share.member_gone(&mut Environment::sample(), &ShareMemberGone { kept: vec![held(1, true)], ..gone });
        assert_eq!((unbound(&share), share.held.len()), (vec![2], 1));
    }

    #[test]
    fn a_member_that_returns_without_the_permission_frees_what_it_has_never_got() {
        let (mut share, gone) = denied(&[1, 2], Departure::Unsubscribed);
        let env = &mut Environment::sample();
        let owner = Owner { connection: 6, ..OWNER };
        let returned = ShareMember { owner, epoch: 6, ..joined(5, vec![held(1, true)]) };
        share.member_joined(env, &returned, &Tails::new(4, u64::MAX));
        assert!(unbound(&share).is_empty());
        share.member_gone(env, &ShareMemberGone { owner, ..gone });
        assert_eq!((unbound(&share), share.held.len()), (vec![2], 1));
    }

    #[test]
    fn a_message_for_qos_0_is_taken_back_also_from_a_member_that_is_gone() {
        let (mut share, gone) = denied(&[], Departure::Unsubscribed);
        let env = &mut Environment::sample();
        share.member_gone(env, &gone);
        let unsent = vec![ShareHeld { is_at_most_once: true, ..held(3, false) }, held(4, false)];
        assert!(share.member_gone(env, &ShareMemberGone { unsent, ..gone }));
        assert_eq!(unbound(&share), [3]);
    }

    #[test]
    fn mqtt_4_8_2_5_a_message_that_is_bound_to_an_ended_session_becomes_a_dead_letter() {
        let (mut share, tails) = share();
        let env = &mut Environment::sample();
        env.context.shared.set_feature_level(Feature::LetterNotes.level());
        share.member_joined(env, &joined(5, vec![held(2, true)]), &tails);
        assert!(share.member_joined(env, &joined(6, Vec::new()), &tails));
        assert!(share.held.is_empty());
        assert_eq!(Vec::from_iter(share.free.iter().map(|free| free.message.is_given_up())), [true]);
        assert!(!share.member_joined(env, &joined(5, Vec::new()), &tails), "the older owner");
    }

    #[test]
    fn after_a_reset_members_keep_what_they_hold_and_get_the_rest() {
        let (mut share, mut tails) = share();
        tails.start(&[9; 4]);
        let route = Environment::sample().context.route;
        let partition = route.partition("a").get();
        let at = |offset| LogPosition::new(partition, offset);
        let session = BoundSession { client_id: "diver".into(), incarnation: 5 };
        share.held.insert(at(6), HeldBy { session, bound: false, message: Unfinished::default() });
        share.free.insert(at(4), None, Unfinished::default());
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
        let env = &mut Environment::sample();
        share.member_joined(env, &joined(5, vec![held(1, false), held(2, true)]), &tails);
        share.message_finished(
            env,
            MemberFinished {
                client_id: "diver",
                position: LogPosition::new(0, 1),
                outcome: MessageOutcome::Acknowledged,
                notify: None,
            },
        );
        assert!(share.after_commit.is_empty());
        share.message_finished(
            env,
            MemberFinished {
                client_id: "diver",
                position: LogPosition::new(0, 2),
                outcome: MessageOutcome::Acknowledged,
                notify: Some(OWNER),
            },
        );
        assert!(share.held.is_empty() && share.after_commit.len() == 1 && share.dirty);
    }
}
