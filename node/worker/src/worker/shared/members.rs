//! The members of a shared subscription as its dispatcher sees them, and the choice of the next one.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use holdfast_codec::{Qos, SubscribeOptions};
use holdfast_node_channel::ShareMember;
use holdfast_node_state::session::record::Owner;

use super::window::MemberWindow;

/// Time without an acknowledgement after which other keys no longer wait for a member. Unit: ms.
const STALLED_AFTER: u64 = 500;
/// The same for a message that needs a member to itself.
const SILENT_AFTER: u64 = 30_000;

/// Whether a connected member still has the subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberState {
    Subscribed,
    /// It only finishes what it holds [MQTT-3.10.4-3].
    Unsubscribed,
    /// The same, and the end of its membership is committed.
    Left,
}

/// A session to which messages can be bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BoundSession {
    pub(super) client_id: Arc<str>,
    pub(super) incarnation: u64,
}

/// A member.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) session: BoundSession,
    pub(super) owner: Owner,
    /// Epoch of the owner.
    pub(super) epoch: u64,
    pub(super) options: SubscribeOptions,
    /// Subscription Identifier; 0: none.
    pub(super) id: u32,
    pub(super) window: MemberWindow,
    /// Index of its last run in the batch of a turn.
    pub(super) last_run: usize,
    /// Messages that it holds.
    pub(super) holds: u32,
    /// As [`ShareMember::needs_records`].
    pub(super) needs_records: bool,
    /// Its Maximum Packet Size.
    pub(super) packet_max: u32,
    pub(super) state: MemberState,
    /// As [`ShareMember::is_clean`].
    is_clean: bool,
    /// Monotonic time of its last acknowledgement, or of the first message after it had none, ms.
    pub(super) progress_at: u64,
    /// Whether this connection has acknowledged a message.
    pub(super) has_succeeded: bool,
    /// It tries a message alone, and gets no other one before this monotonic time, ms.
    pub(super) trial_until: Option<u64>,
    /// Whether such a message waits until it holds nothing.
    pub(super) is_reserved: bool,
}

impl Member {
    pub(super) fn new(joined: &ShareMember) -> Self {
        let client_id = joined.client_id.as_str().into();
        let mut member = Self {
            session: BoundSession { client_id, incarnation: joined.incarnation },
            owner: joined.owner,
            epoch: joined.epoch,
            options: SubscribeOptions::new(Qos::AtLeastOnce),
            id: 0,
            window: MemberWindow::default(),
            last_run: usize::MAX,
            holds: 0,
            needs_records: false,
            packet_max: joined.packet_max.unwrap_or(u32::MAX),
            state: MemberState::Subscribed,
            is_clean: joined.is_clean,
            progress_at: 0,
            has_succeeded: false,
            trial_until: None,
            is_reserved: false,
        };
        member.update(joined);
        member
    }

    /// The member has reported itself again.
    pub(super) fn update(&mut self, joined: &ShareMember) {
        let options = u8::try_from(joined.options).ok().and_then(|bits| SubscribeOptions::from_u8(bits).ok());
        self.options = options.unwrap_or(self.options);
        self.id = joined.id;
        self.window = MemberWindow::new(joined.capacity, joined.capacity_max);
        self.needs_records = joined.needs_records;
    }

    pub(super) fn is_subscribed(&self) -> bool {
        self.state == MemberState::Subscribed
    }

    pub(super) fn has_room(&self) -> bool {
        self.holds < self.window.size()
            && self.is_subscribed()
            && self.trial_until.is_none()
            && !self.is_reserved
    }

    /// Time for which it has held messages and acknowledged none, ms.
    fn silence(&self, now: u64) -> u64 {
        if self.holds == 0 { 0 } else { now.saturating_sub(self.progress_at) }
    }

    pub(super) fn is_stalled(&self, now: u64) -> bool {
        self.silence(now) >= STALLED_AFTER
    }

    /// It gets a message that it has to acknowledge.
    pub(super) fn hold(&mut self, now: u64) {
        if self.holds == 0 {
            self.progress_at = now;
            self.window.begin_work(now);
        }
        self.holds += 1;
    }

    /// It holds one message less.
    pub(super) fn release(&mut self, now: u64) {
        self.holds = self.holds.saturating_sub(1);
        self.progress_at = now;
        self.trial_until = None;
    }
}

/// The members of one shared subscription, and whose turn it is.
#[derive(Debug, Default)]
pub(super) struct Members {
    all: Vec<Member>,
    /// Index in `all` by client id.
    by_id: HashMap<Arc<str>, usize, RandomState>,
    next: usize,
    /// Rises when a member comes or goes.
    version: u64,
}

impl Members {
    pub(super) fn push(&mut self, member: Member) {
        self.by_id.insert(Arc::clone(&member.session.client_id), self.all.len());
        self.all.push(member);
        self.version += 1;
    }

    pub(super) fn remove(&mut self, at: usize) -> Member {
        self.version += 1;
        let member = self.all.swap_remove(at);
        self.by_id.remove(&member.session.client_id);
        if let Some(moved) = self.all.get(at) {
            self.by_id.insert(Arc::clone(&moved.session.client_id), at);
        }
        member
    }

    pub(super) fn set_state(&mut self, at: usize, state: MemberState) {
        self.version += 1;
        self.all[at].state = state;
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.all.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Member> {
        self.all.iter_mut()
    }

    pub(super) fn named(&self, client_id: &str) -> Option<usize> {
        self.by_id.get(client_id).copied()
    }

    fn of_session(&self, session: &BoundSession) -> Option<usize> {
        self.named(&session.client_id).filter(|at| self.all[*at].session == *session)
    }

    fn subscribed(&self) -> impl Iterator<Item = usize> {
        (0..self.all.len()).filter(|at| self.all[*at].is_subscribed())
    }

    pub(super) fn get(&self, at: usize) -> &Member {
        &self.all[at]
    }

    pub(super) fn get_mut(&mut self, at: usize) -> &mut Member {
        &mut self.all[at]
    }

    /// The member with this connection. The client id is empty if the connection had ended before a message reached it.
    pub(super) fn of_connection(&self, client_id: &str, owner: Owner) -> Option<usize> {
        if client_id.is_empty() {
            return self.all.iter().position(|member| member.owner == owner);
        }
        self.named(client_id).filter(|at| self.all[*at].owner == owner)
    }

    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Whether the subscription may end with one connection.
    pub(super) fn is_one_clean_session(&self) -> bool {
        matches!(&self.all[..], [only] if only.is_clean)
    }

    /// Whether none takes new messages.
    pub(super) fn is_empty(&self) -> bool {
        self.subscribed().next().is_none()
    }

    /// The member whose client id has the highest score.
    pub(super) fn highest(&self, score: impl Fn(&str) -> u64) -> Option<usize> {
        self.subscribed().max_by_key(|at| score(&self.all[*at].session.client_id))
    }

    /// Removes and returns the members for which `is` holds.
    pub(super) fn take(&mut self, is: impl Fn(&Member) -> bool) -> Vec<Member> {
        let (gone, stay) = std::mem::take(&mut self.all).into_iter().partition(is);
        self.all = stay;
        self.by_id = self.all.iter().map(|member| Arc::clone(&member.session.client_id)).zip(0..).collect();
        self.version += 1;
        gone
    }

    /// Whether a message can be assigned: a bound one to its session, any other one to a member with room.
    pub(super) fn can_take(&self, bound: Option<&BoundSession>) -> bool {
        match bound {
            Some(session) => self.of_session(session).is_some(),
            None => self.all.iter().any(Member::has_room),
        }
    }

    /// The member for a logged message: that of the session to which it is bound, or the next one with room.
    pub(super) fn choose(&mut self, bound: Option<&BoundSession>) -> Option<usize> {
        if let Some(session) = bound {
            return self.of_session(session);
        }
        let count = self.all.len();
        let mut turns = (0..count).map(|step| (self.next + step) % count);
        let found = turns.find(|at| self.all[*at].has_room())?;
        self.next = (found + 1) % count;
        Some(found)
    }

    /// The largest packet that any of them takes.
    pub(super) fn packet_max(&self) -> u32 {
        self.subscribed().map(|at| self.all[at].packet_max).max().unwrap_or(0)
    }

    /// The member with room and the fewest messages, among those that take a packet of this size.
    pub(super) fn least_busy_for(&self, packet_bytes: u32) -> Option<usize> {
        let takes_it = |at: &usize| self.all[*at].has_room() && self.all[*at].packet_max >= packet_bytes;
        self.subscribed().filter(takes_it).min_by_key(|at| self.all[*at].holds)
    }

    /// The member for a QoS 0 message: the next one, whether it has room or not.
    pub(super) fn choose_for_qos0(&mut self) -> Option<usize> {
        let count = self.all.len();
        self.next =
            (1..=count).map(|step| (self.next + step) % count).find(|at| self.all[*at].is_subscribed())?;
        Some(self.next)
    }

    /// The member that should try a message alone. It may still hold others. `failed` is the client id at which the message has
    /// failed alone: the next attempt goes to a member that works, or one broken member would use up the attempts of good messages.
    pub(super) fn choose_for_trial(&self, failed: &str, packet_bytes: u32, now: u64) -> Option<usize> {
        self.subscribed().min_by_key(|at| {
            let member = &self.all[*at];
            let may_hang =
                member.silence(now) >= SILENT_AFTER || member.trial_until.is_some() && member.is_stalled(now);
            let is_unproven = !failed.is_empty() && !member.has_succeeded;
            let is_too_small = member.packet_max < packet_bytes;
            (is_too_small, may_hang, *member.session.client_id == *failed, is_unproven, member.holds)
        })
    }

    /// Index of the member after the one at index `at`, if there are several.
    pub(super) fn after(&self, at: usize) -> Option<usize> {
        (self.all.len() > 1).then(|| (at + 1) % self.all.len())
    }

    #[cfg(test)]
    pub(super) fn owners(&self) -> Vec<Owner> {
        self.all.iter().map(|member| member.owner).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(capacities: &[u32]) -> Members {
        let mut members = Members::default();
        for (number, capacity) in (0..).zip(capacities) {
            let (client_id, capacity) = (format!("client{number}"), *capacity);
            members.push(Member::new(&ShareMember { client_id, capacity, ..ShareMember::default() }));
        }
        members
    }

    #[test]
    fn members_with_room_take_turns() {
        let mut members = members(&[2, 0, 1]);
        let mut chosen = Vec::new();
        while let Some(at) = members.choose(None) {
            members.get_mut(at).holds += 1;
            chosen.push(at);
        }
        assert_eq!(chosen, [0, 2, 0]);
        assert!(!members.can_take(None));
        members.get_mut(members.named("client2").unwrap()).release(0);
        assert_eq!(members.choose(None), Some(2));
    }

    #[test]
    fn a_bound_message_goes_to_its_session_alone() {
        let mut members = members(&[1, 0]);
        let own = members.get(1).session.clone();
        assert_eq!(members.choose(Some(&own)), Some(1), "its room was taken when it was bound");
        let ended = BoundSession { incarnation: 9, ..own };
        assert_eq!((members.choose(Some(&ended)), members.can_take(Some(&ended))), (None, false));
    }
}
