//! Keeps the nodes in step after a commit interval, so that each sends one round of appends and syncs once.
//!
//! The intervals of all nodes end together. A leader then holds its appends until the other nodes have proposed, and its write until
//! they have appended. It waits only for those that did so in the last interval, and briefly unless they do so in each. To Raft that is a slower network and disk.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::{GroupId, Message, NodeId};
use holdfast_node_base::routing::{META, Partition};

/// Proposals of one node in quick succession, from which on a client there is taken to wait for each commit.
const URGENT_STREAK: u32 = 2;
/// Intervals in a row with entries of a node, after which it gets the whole wait. A small fleet leaves many intervals out.
const REGULAR_INTERVALS: u32 = 8;
/// Any other node gets one of so many parts of it, which is enough in a local network.
const IRREGULAR_DIVISOR: u32 = 4;

/// The waits of one node. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct Lockstep {
    /// Length of the commit interval.
    interval: Duration,
    /// Whether the entries of session groups wait for intervals too.
    is_paced: bool,
    /// The end of the last interval, while anything is held.
    began_at: Option<Duration>,
    /// Whether [`Lockstep::end`] was called in this turn.
    is_ending: bool,
    /// Nothing is held before this time.
    urgent_until: Duration,
    peers: BTreeMap<NodeId, Arrivals>,
    appends: Vec<Message>,
}

/// When another node last sent entries that wait for intervals.
#[derive(Debug, Default)]
struct Arrivals {
    proposals: Participation,
    appends: Participation,
    /// Turns in a row whose proposals came within half an interval of the last.
    streak: u32,
}

/// The entries of one kind from one node.
#[derive(Clone, Copy, Debug, Default)]
struct Participation {
    last_at: Option<Duration>,
    intervals_in_a_row: u32,
}

impl Participation {
    /// Returns the time of the entry before.
    fn note(&mut self, now: Duration, interval: Duration) -> Option<Duration> {
        let before = self.last_at.replace(now);
        match before.map(|at| now.saturating_sub(at)) {
            Some(age) if age < interval / 4 => {}
            Some(age) if age < interval * 3 / 2 => {
                self.intervals_in_a_row = self.intervals_in_a_row.saturating_add(1)
            }
            _ => self.intervals_in_a_row = 1,
        }
        before
    }

    /// Its part of a wait of `length` that begins at `began_at`. `None`: it has taken part in this interval, or did not in the last.
    fn wait(self, began_at: Duration, interval: Duration, length: Duration) -> Option<Duration> {
        let is_expected = (interval / 4..interval * 3 / 2).contains(&began_at.saturating_sub(self.last_at?));
        let is_regular = self.intervals_in_a_row >= REGULAR_INTERVALS;
        is_expected.then(|| if is_regular { length } else { length / IRREGULAR_DIVISOR })
    }
}

impl Lockstep {
    pub(crate) fn new(interval: Duration) -> Self {
        Self { interval, ..Self::default() }
    }

    /// With an interval of zero, nothing waits.
    pub(super) fn set_pace(&mut self, interval: Duration, is_paced: bool) {
        self.interval = interval;
        self.is_paced = is_paced;
    }

    /// Whether the entries of a group wait for intervals.
    pub(crate) fn includes(&self, group: GroupId) -> bool {
        Partition::of_group(group).is_some() || self.is_paced && group != META
    }

    /// An interval has ended.
    pub(crate) fn begin(&mut self, now: Duration) {
        // Waits never follow each other without a write between them.
        self.began_at = (self.began_at.is_none() && now >= self.urgent_until).then_some(now);
    }

    /// Something has to be written that does not wait for intervals. That also holds for one that ends later in this turn.
    pub(crate) fn end(&mut self) {
        self.is_ending = true;
    }

    /// A client may be waiting for each commit.
    pub(crate) fn suspend(&mut self, now: Duration) {
        (self.began_at, self.urgent_until) = (None, now + self.interval);
    }

    /// `now` is the same for all proposals of a turn.
    pub(crate) fn proposal_arrived(&mut self, from: NodeId, now: Duration) {
        let peer = self.peers.entry(from).or_default();
        if let Some(last) = peer.proposals.note(now, self.interval).filter(|last| *last < now) {
            peer.streak = if now < last + self.interval / 2 { peer.streak.saturating_add(1) } else { 0 };
            if peer.streak >= URGENT_STREAK {
                self.suspend(now);
            }
        }
    }

    pub(crate) fn append_arrived(&mut self, from: NodeId, now: Duration) {
        self.peers.entry(from).or_default().appends.note(now, self.interval);
    }

    /// The end of a wait of up to `length` for the nodes that are still expected, if it is ahead.
    fn wait_until(
        &self,
        now: Duration,
        length: Duration,
        kind: fn(&Arrivals) -> Participation,
    ) -> Option<Duration> {
        let began_at = self.began_at?;
        let longest =
            self.peers.values().filter_map(|peer| kind(peer).wait(began_at, self.interval, length)).max()?;
        Some(began_at + longest).filter(|until| now < *until)
    }

    fn appends_wait_until(&self, now: Duration) -> Option<Duration> {
        self.wait_until(now, self.interval / 8, |peer| peer.proposals)
    }

    fn write_waits_until(&self, now: Duration) -> Option<Duration> {
        self.appends_wait_until(now).or_else(|| self.wait_until(now, self.interval / 4, |peer| peer.appends))
    }

    /// Takes the appends out of `messages` while they have to wait, and puts them back in front afterwards.
    pub(crate) fn hold_or_release(&mut self, now: Duration, messages: &mut Vec<Message>) {
        if std::mem::take(&mut self.is_ending) {
            self.began_at = None;
        }
        if self.appends_wait_until(now).is_some() {
            for message in std::mem::take(messages) {
                // A commit notice waits only behind entries: without them its follower would reject it.
                let waits = message.has_entries()
                    || message.is_append() && self.appends.iter().any(|held| held.group() == message.group());
                if waits { self.appends.push(message) } else { messages.push(message) }
            }
            return;
        }
        if !self.appends.is_empty() {
            messages.splice(..0, self.appends.drain(..));
        }
        if self.write_waits_until(now).is_none() {
            self.began_at = None;
        }
    }

    /// Whether the write has to wait, as of the last [`Lockstep::hold_or_release`].
    pub(crate) fn holds_write(&self) -> bool {
        self.began_at.is_some()
    }

    /// The time at which something that is held has to leave.
    pub(crate) fn due_at(&self, now: Duration) -> Option<Duration> {
        let until =
            if self.appends.is_empty() { self.write_waits_until(now) } else { self.appends_wait_until(now) };
        self.holds_write().then(|| until.unwrap_or(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// An interval has ended at 116 ms. Nodes 2 and 3 took part in so many before it.
    fn begun_after(intervals: u32) -> Lockstep {
        let mut lockstep = Lockstep::new(16 * MS);
        for node in [2, 3].map(NodeId::new) {
            // They are closer together than usual, so that enough fit before that time.
            for at in (0..intervals).rev().map(|back| (100 - 10 * back) * MS) {
                lockstep.proposal_arrived(node, at);
                lockstep.append_arrived(node, at + MS);
            }
        }
        lockstep.begin(116 * MS);
        lockstep
    }

    fn begun() -> Lockstep {
        begun_after(REGULAR_INTERVALS)
    }

    /// Whether appends and the write wait in a turn.
    fn waits(lockstep: &mut Lockstep, at: u32) -> (bool, bool) {
        lockstep.hold_or_release(at * MS, &mut Vec::new());
        (lockstep.appends_wait_until(at * MS).is_some(), lockstep.holds_write())
    }

    #[test]
    fn appends_wait_for_all_proposals_and_the_write_for_all_appends() {
        let mut lockstep = begun();
        let steps = [Lockstep::proposal_arrived, Lockstep::append_arrived].map(|arrive| {
            [2, 3].map(|node| {
                arrive(&mut lockstep, NodeId::new(node), 117 * MS);
                waits(&mut lockstep, 117)
            })
        });
        assert_eq!(steps, [[(true, true), (false, true)], [(false, true), (false, false)]]);
    }

    const APPEND: u8 = 3;
    const HEARTBEAT: u8 = 8;

    /// A message of Raft's type `kind` with so many empty entries, in the frame of `log/src/message.rs`.
    fn message(kind: u8, group: u8, entries: u8) -> Message {
        const VERSION: u8 = 2;
        const GROUP_AT: usize = 4;
        const ENTRIES_AT: usize = 108;
        const HEADER_BYTES: usize = 112;
        const ENTRY_HEADER_BYTES: usize = 21;
        let mut bytes = vec![VERSION, kind];
        bytes.resize(HEADER_BYTES + ENTRY_HEADER_BYTES * usize::from(entries), 0);
        (bytes[GROUP_AT], bytes[ENTRIES_AT]) = (group, entries);
        Message::decode(bytes.into()).unwrap()
    }

    #[test]
    fn only_entries_and_the_commit_notices_behind_them_wait_and_they_leave_first() {
        let mut lockstep = begun();
        let (entries, notice) = (message(APPEND, 1, 1), message(APPEND, 1, 0));
        let (other_notice, heartbeat) = (message(APPEND, 2, 0), message(HEARTBEAT, 1, 0));
        let mut messages =
            [&notice, &entries, &other_notice, &heartbeat, &notice].map(Message::clone).to_vec();
        lockstep.hold_or_release(117 * MS, &mut messages);
        assert_eq!(messages, [notice.clone(), other_notice, heartbeat]);
        let mut messages = vec![message(APPEND, 1, 2)];
        lockstep.hold_or_release(118 * MS, &mut messages);
        assert_eq!(messages, [entries, notice, message(APPEND, 1, 2)]);
    }

    #[test]
    fn a_silent_node_costs_a_quarter_of_an_interval_once() {
        let mut lockstep = begun();
        assert_eq!([117, 118].map(|at| waits(&mut lockstep, at)), [(true, true), (false, true)]);
        assert_eq!(lockstep.due_at(118 * MS), Some(120 * MS));
        assert_eq!((waits(&mut lockstep, 120), lockstep.due_at(120 * MS)), ((false, false), None));
        lockstep.begin(132 * MS);
        assert_eq!(waits(&mut lockstep, 132), (false, false));
    }

    #[test]
    fn a_node_that_leaves_intervals_out_is_awaited_only_briefly() {
        let mut lockstep = begun_after(REGULAR_INTERVALS - 1);
        assert_eq!(
            (waits(&mut lockstep, 116), lockstep.due_at(116 * MS)),
            ((true, true), Some(116 * MS + MS / 2))
        );
        assert_eq!(waits(&mut lockstep, 117), (false, false));
    }

    #[test]
    fn nothing_waits_while_a_node_proposes_in_quick_succession() {
        let mut lockstep = begun();
        let held = [116, 116, 117, 118].map(|at| {
            lockstep.proposal_arrived(NodeId::new(2), at * MS);
            waits(&mut lockstep, at).1
        });
        lockstep.begin(124 * MS);
        assert_eq!((held, waits(&mut lockstep, 124).1), ([true, true, true, false], false));
    }

    #[test]
    fn a_late_turn_that_ends_the_next_interval_does_not_hold_the_write_again() {
        let mut lockstep = begun();
        lockstep.proposal_arrived(NodeId::new(2), 116 * MS);
        lockstep.begin(132 * MS);
        assert_eq!(waits(&mut lockstep, 132), (false, false));
    }

    #[test]
    fn an_entry_of_another_group_is_not_held_by_an_interval_that_ends_in_its_turn() {
        let mut lockstep = Lockstep { began_at: None, ..begun() };
        lockstep.end();
        lockstep.begin(116 * MS);
        assert_eq!(waits(&mut lockstep, 116), (false, false));
    }
}
