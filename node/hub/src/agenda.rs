//! What a turn of the hub has to do: its deadlines in one table, and whether its input concerns more than messages.
//!
//! Most turns only move messages. The *control parts*, such as leases, sessions, placement and retention, run only in a turn that has
//! input for them or finds a timer expired. They check their own long deadlines then, so those are up to one tick late.

use std::time::Duration;

use holdfast_cluster::link::{Frame, Incoming};
use holdfast_log::{CommittedEntry, Effects, Kind};
use holdfast_node_base::message::EntryFlags;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{Request, ShareMessageKind};
use holdfast_node_feed::message::FeedMessageKind;

use crate::peers::peer_message::PeerMessageKind;

/// A reason to begin a turn without input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timer {
    /// The control parts have not run for a tick.
    Tick,
    /// Lifecycle events may be published.
    LifecycleEvents,
    /// Barriers have waited for their pace.
    Barriers,
    /// Scans of retained messages wait until the workers have taken large ones.
    RetainedScans,
    /// The questions of surveys have waited for their pace.
    Surveys,
    /// The held round has to be released.
    CommitInterval,
    /// Held appends have to leave, or the held write has to begin.
    Lockstep,
}

impl Timer {
    const COUNT: usize = Self::Lockstep as usize + 1;
    /// The timers of the control parts.
    const CONTROL: [Self; 3] = [Self::Tick, Self::LifecycleEvents, Self::Barriers];
}

/// Times are monotonic.
#[derive(Debug)]
pub(crate) struct Agenda {
    timers: [Option<Duration>; Timer::COUNT],
    is_control_due: bool,
    /// Whether the last turn had input for the control parts. Those that run before its commits have not seen the results.
    had_control_input: bool,
}

impl Default for Agenda {
    fn default() -> Self {
        Self { timers: [None; Timer::COUNT], is_control_due: true, had_control_input: true }
    }
}

impl Agenda {
    /// `None` stops the timer.
    pub(crate) fn set(&mut self, timer: Timer, at: Option<Duration>) {
        self.timers[timer as usize] = at;
    }

    /// The time at which the next timer expires.
    pub(crate) fn next_at(&self) -> Option<Duration> {
        self.timers.iter().flatten().min().copied()
    }

    /// Whether no timer but the tick is set.
    pub(crate) fn has_only_tick(&self) -> bool {
        self.timers.iter().flatten().count() == usize::from(self.timers[Timer::Tick as usize].is_some())
    }

    /// `is_wanted`: a part of the hub has asked for this turn.
    pub(crate) fn begin_turn(&mut self, now: Duration, is_wanted: bool) {
        let has_expired = |timer: &Timer| self.timers[*timer as usize].is_some_and(|at| at <= now);
        let is_due = Timer::CONTROL.iter().any(has_expired);
        self.is_control_due = std::mem::take(&mut self.had_control_input) || is_due || is_wanted;
    }

    /// Whether the control parts run in the rest of this turn.
    pub(crate) fn is_control_due(&self) -> bool {
        self.is_control_due
    }

    pub(crate) fn note_control_input(&mut self) {
        self.is_control_due = true;
        self.had_control_input = true;
    }

    /// Whatever is not known to be about messages alone counts as input for the control parts.
    fn note_input(&mut self, is_about_messages: bool) {
        if !is_about_messages {
            self.note_control_input();
        }
    }

    pub(crate) fn note_request(&mut self, request: &Request) {
        use Request::{AwaitPaths, Publish, Qos0, RouteQos0, ShareMessage, Written};
        // A write counts by its effects, and a message about a shared subscription where it arrives.
        self.note_input(matches!(
            request,
            Publish(_) | Qos0(_) | RouteQos0(..) | AwaitPaths(..) | Written(..) | ShareMessage { .. }
        ));
    }

    pub(crate) fn note_incoming(&mut self, incoming: &Incoming) {
        self.note_input(match incoming {
            // Raft counts by its effects, and the other frames when they are decoded.
            Incoming::Frame { frame: Frame::Raft(_) | Frame::App(_), .. } => true,
            Incoming::Frame {
                frame: Frame::Propose(proposal) | Frame::ProposeForResult(proposal), ..
            } => Partition::of_group(proposal.group).is_some(),
            _ => false,
        });
    }

    pub(crate) fn note_peer_message(&mut self, message: &PeerMessageKind) {
        self.note_input(match message {
            PeerMessageKind::Feed(feed) => {
                matches!(
                    feed.kind,
                    Some(
                        FeedMessageKind::Batches(_) | FeedMessageKind::Await(_) | FeedMessageKind::Applied(_)
                    )
                )
            }
            PeerMessageKind::Qos0Batches(_) | PeerMessageKind::NodeHeartbeat(_) => true,
            // Each of their items counts by itself.
            PeerMessageKind::ProposalResults(_) | PeerMessageKind::ShareMessages(_) => true,
            _ => false,
        });
    }

    pub(crate) fn note_share_message(&mut self, message: &ShareMessageKind) {
        use ShareMessageKind::{Assign, AssignRun, Done, DoneRun};
        self.note_input(matches!(message, Assign(_) | AssignRun(_) | Done(_) | DoneRun(_)));
    }

    pub(crate) fn note_effects(&mut self, effects: &Effects) {
        let has_changes = !(effects.roles.is_empty()
            && effects.members.is_empty()
            && effects.reads.is_empty()
            && effects.installed.is_empty()
            && effects.lost.is_empty());
        self.note_input(!has_changes && effects.committed.iter().all(has_only_plain_records));
    }
}

/// Whether an entry changes no state but the end of its partition.
fn has_only_plain_records(committed: &CommittedEntry) -> bool {
    let entry = committed.entry();
    entry.kind == Kind::Records
        && entry.payload.first().is_some_and(|flags| !EntryFlags::from_byte(*flags).stateful())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_control_parts_run_at_their_timers_and_in_two_turns_for_their_input_but_not_for_messages() {
        let mut agenda = Agenda::default();
        agenda.begin_turn(Duration::ZERO, false);
        agenda.set(Timer::Tick, Some(50 * MS));
        assert!(agenda.has_only_tick());
        agenda.set(Timer::CommitInterval, Some(2 * MS));
        assert_eq!((agenda.next_at(), agenda.has_only_tick()), (Some(2 * MS), false));
        let mut runs_control = |at: u32, request: Request| {
            agenda.begin_turn(at * MS, false);
            agenda.note_request(&request);
            agenda.is_control_due()
        };
        let message = || Request::AwaitPaths(0, Vec::new());
        let turns = [
            (2, message()),
            (3, Request::Interest(Vec::new())),
            (4, message()),
            (5, message()),
            (50, message()),
        ];
        assert_eq!(turns.map(|(at, request)| runs_control(at, request)), [false, true, true, false, true]);
    }
}
