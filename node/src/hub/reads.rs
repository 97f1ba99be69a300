//! Linearizable reads (Raft thesis, section 6.4): how far each group was committed when a client asked.
//!
//! A round asks the leaders of some groups for their commit index, which a majority confirms. It ends when this node
//! has applied all groups up to these indexes. Requests of the same turn share a round.
//!
//! A subscription starts at the offsets that belong to these indexes, however long the round and the commit of the
//! subscription take: it gets everything that is committed after the answers of the leaders.

use std::sync::Arc;
use std::time::Duration;

use holdfast_log::{GroupId, Index, ReadReady};
use tokio::sync::oneshot;

use super::groups::Groups;
use super::qos0::Qos0Exchange;
use crate::admin::SubscriptionRequest;
use crate::channel::ReplyTo;
use crate::config::Fault;
use crate::routing::{Cover, Partition};
use crate::state::session::op::SubscriptionOutcome;

/// Time without an answer after which a leader is asked again: question or answer may be lost.
const READ_RETRY: Duration = Duration::from_millis(250);
/// Time after which a round fails because a group has no leader. SUBACK then returns 0x80.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest time from a SUBSCRIBE to its SUBACK. The round ends or fails; then the session group commits the
/// subscription, or the client is disconnected.
pub(super) fn subscribe_time_max(single_node: bool, lease: Duration) -> Duration {
    if single_node { READ_TIMEOUT } else { READ_TIMEOUT + 2 * lease }
}

/// Current and requested rounds.
#[derive(Debug, Default)]
pub(super) struct Reads {
    rounds: Vec<ReadRound>,
    /// Requests of this turn.
    requests: Vec<(ReplyTo, Cover)>,
    /// Offsets of the last round that has ended. While nothing is published, all subscriptions share them.
    last_starts: Arc<[u64]>,
}

#[derive(Debug)]
struct ReadRound {
    token: u64,
    started_at: Duration,
    asked_at: Duration,
    /// Version of this node's interest that the other nodes have to know before the round ends.
    interest: u64,
    /// Index up to which each group has to be applied; `None` until its leader answers.
    groups: Vec<(GroupId, Option<Index>)>,
    /// Next offset of each partition at the answer of its leader; of other partitions, at the start of the round.
    starts: Vec<u64>,
    purpose: Purpose,
}

#[derive(Debug)]
enum Purpose {
    /// These workers get the offsets at which their subscriptions start.
    Subscribe(Vec<ReplyTo>),
    /// An operator adds a subscription for a client that is not connected here.
    OperatorSubscribe(Box<SubscriptionRequest>),
    /// A backup needs everything that was acknowledged before. The reply is `false` if a group cannot be read.
    Backup(oneshot::Sender<bool>),
}

/// Result of a round.
#[derive(Debug)]
pub(super) enum ReadOutcome {
    /// Subscriptions start at these offsets, one for each partition.
    Started(Vec<ReplyTo>, Arc<[u64]>),
    /// The groups cannot be read, so the subscriptions fail.
    Failed(Vec<ReplyTo>),
    /// The subscription of an operator starts at these offsets, one for each partition.
    OperatorSubscribe(Box<SubscriptionRequest>, Vec<u64>),
    /// The reply to a backup: whether its groups are up to date.
    BackupRead(oneshot::Sender<bool>, bool),
}

impl Reads {
    /// Requests the current offsets of the partitions that `cover` includes.
    pub(super) fn request(&mut self, from: ReplyTo, cover: Cover) {
        self.requests.push((from, cover));
    }

    /// Starts one round for all requests of this turn. `interest` is the current version of this node's interest.
    pub(super) fn start_requested(&mut self, now: Duration, interest: u64, groups: &mut Groups) {
        if self.requests.is_empty() {
            return;
        }
        let requests = std::mem::take(&mut self.requests);
        let covered = |partition: &Partition| requests.iter().any(|(_, cover)| cover.contains(*partition));
        let read = groups.route.all_partitions().filter(covered).map(Partition::group).collect();
        let from = requests.into_iter().map(|(from, _)| from).collect();
        self.rounds.push(ReadRound::start(Purpose::Subscribe(from), read, interest, now, groups));
    }

    /// Starts a round over the partitions of a subscription that an operator adds.
    pub(super) fn start_subscription(
        &mut self,
        request: Box<SubscriptionRequest>,
        now: Duration,
        groups: &mut Groups,
    ) {
        let cover = groups.route.covers(request.change.plain_filter());
        let covered = groups.route.all_partitions().filter(|partition| cover.contains(*partition));
        let read = covered.map(Partition::group).collect();
        self.rounds.push(ReadRound::start(Purpose::OperatorSubscribe(request), read, 0, now, groups));
    }

    /// Starts a round over all partitions that does not wait until the other nodes know the interest of this one.
    pub(super) fn start_without_interest(&mut self, from: ReplyTo, now: Duration, groups: &mut Groups) {
        let read = groups.route.all_partitions().map(Partition::group).collect();
        self.rounds.push(ReadRound::start(Purpose::Subscribe(vec![from]), read, 0, now, groups));
    }

    /// Starts a round over `read` for a backup.
    pub(super) fn start_backup(
        &mut self,
        read: Vec<GroupId>,
        reply: oneshot::Sender<bool>,
        now: Duration,
        groups: &mut Groups,
    ) {
        self.rounds.push(ReadRound::start(Purpose::Backup(reply), read, 0, now, groups));
    }

    /// Notes the answer of a leader.
    pub(super) fn ready(&mut self, ready: ReadReady) {
        let round = self.rounds.iter_mut().find(|round| round.token == ready.token);
        let Some(round) = round else { return };
        for (_, index) in round.groups.iter_mut().filter(|(group, _)| *group == ready.group) {
            // Each of several answers is valid, and the lowest index is applied first.
            *index = Some(index.map_or(ready.index, |index| index.min(ready.index)));
        }
    }

    /// Ends the rounds whose groups are applied up to the answers, asks silent leaders again, and lets rounds fail
    /// after [`READ_TIMEOUT`]. Before a subscription starts, the other nodes also have to know this node's interest.
    pub(super) fn finish(
        &mut self,
        now: Duration,
        groups: &mut Groups,
        qos0: &Qos0Exchange,
    ) -> Vec<ReadOutcome> {
        let mut outcomes = Vec::new();
        for mut round in std::mem::take(&mut self.rounds) {
            round.remove_applied(groups);
            let waited = now.saturating_sub(round.started_at);
            if round.groups.is_empty() && qos0.is_interest_known(round.interest, waited, &groups.leaders) {
                outcomes.push(match round.purpose {
                    Purpose::Subscribe(from) => {
                        if *self.last_starts != *round.starts {
                            self.last_starts = round.starts.into();
                        }
                        ReadOutcome::Started(from, Arc::clone(&self.last_starts))
                    }
                    Purpose::OperatorSubscribe(request) => {
                        ReadOutcome::OperatorSubscribe(request, round.starts)
                    }
                    Purpose::Backup(reply) => ReadOutcome::BackupRead(reply, true),
                });
            } else if now > round.started_at + READ_TIMEOUT {
                match round.purpose {
                    Purpose::Subscribe(from) => outcomes.push(ReadOutcome::Failed(from)),
                    Purpose::OperatorSubscribe(request) => request.answer(SubscriptionOutcome::Unavailable),
                    Purpose::Backup(reply) => outcomes.push(ReadOutcome::BackupRead(reply, false)),
                }
            } else {
                if now > round.asked_at + READ_RETRY {
                    round.asked_at = now;
                    for (group, _) in round.groups.iter().filter(|(_, index)| index.is_none()) {
                        groups.engine.read_index(*group, round.token);
                    }
                }
                self.rounds.push(round);
            }
        }
        outcomes
    }
}

impl ReadRound {
    fn start(
        purpose: Purpose,
        read: Vec<GroupId>,
        interest: u64,
        now: Duration,
        groups: &mut Groups,
    ) -> Self {
        let token = groups.read_index(&read);
        let skip = Fault::SkipReadIndex.is_in(groups.fault);
        Self {
            token,
            started_at: now,
            asked_at: now,
            interest,
            groups: read.into_iter().filter(|_| !skip).map(|group| (group, None)).collect(),
            starts: groups.machines.next_offsets.clone(),
            purpose,
        }
    }

    /// Removes the groups that are applied up to the answers of their leaders, and notes the offsets of these answers.
    fn remove_applied(&mut self, groups: &Groups) {
        let starts = &mut self.starts;
        self.groups.retain(|(group, index)| {
            let Some(index) = *index else { return true };
            if groups.engine.status(*group).is_none_or(|status| status.applied < index) {
                return true;
            }
            let Some(partition) = Partition::of_group(*group) else { return false };
            match groups.reader.next_at(*group, index) {
                Ok(next) => starts[partition.index()] = next.get(),
                Err(error) => {
                    // A subscription cannot start at an unknown offset: the round fails at its timeout.
                    tracing::debug!(%partition, %error, "cannot read the offset at which a subscription starts");
                    return true;
                }
            }
            false
        });
    }
}
