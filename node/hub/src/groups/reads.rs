//! Linearizable reads (Raft thesis, section 6.4): how far each group was committed when it was asked.
//!
//! A round asks the leaders of some groups for their commit index, which a majority confirms. It ends when this node
//! has applied all groups up to these indexes.

use std::time::Duration;

use holdfast_log::{GroupId, Index, ReadReady};
use tokio::sync::oneshot;

use super::table::Groups;

/// Time without an answer after which a leader is asked again: question or answer may be lost.
pub(crate) const READ_RETRY: Duration = Duration::from_millis(250);
/// Time after which a round fails because a group has no leader. SUBACK then returns 0x80.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest time from a SUBSCRIBE to its SUBACK. The round ends or fails; then the session group commits the
/// subscription, or the client is disconnected.
pub(crate) fn subscribe_time_max(single_node: bool, lease: Duration) -> Duration {
    if single_node { READ_TIMEOUT } else { READ_TIMEOUT + 2 * lease }
}

/// Current rounds of backups, which need everything that was acknowledged before.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    rounds: Vec<ReadRound>,
}

#[derive(Debug)]
struct ReadRound {
    token: u64,
    started_at: Duration,
    asked_at: Duration,
    /// Index up to which each group has to be applied; `None` until its leader answers.
    groups: Vec<(GroupId, Option<Index>)>,
    /// Gets `false` if a group cannot be read.
    reply: oneshot::Sender<bool>,
}

impl Reads {
    /// Starts a round over `read` for a backup.
    pub(crate) fn start_backup(
        &mut self,
        read: Vec<GroupId>,
        reply: oneshot::Sender<bool>,
        now: Duration,
        groups: &mut Groups,
    ) {
        let token = groups.read_index(&read);
        let groups = read.into_iter().map(|group| (group, None)).collect();
        self.rounds.push(ReadRound { token, started_at: now, asked_at: now, groups, reply });
    }

    /// Notes the answer of a leader.
    pub(crate) fn ready(&mut self, ready: ReadReady) {
        let round = self.rounds.iter_mut().find(|round| round.token == ready.token);
        let Some(round) = round else { return };
        for (_, index) in round.groups.iter_mut().filter(|(group, _)| *group == ready.group) {
            // Each of several answers is valid, and the lowest index is applied first.
            *index = Some(index.map_or(ready.index, |index| index.min(ready.index)));
        }
    }

    /// Ends the rounds whose groups are applied up to the answers, asks silent leaders again, and lets rounds fail
    /// after [`READ_TIMEOUT`].
    pub(crate) fn finish(&mut self, now: Duration, groups: &mut Groups) {
        for mut round in std::mem::take(&mut self.rounds) {
            round.groups.retain(|(group, index)| index.is_none_or(|index| groups.applied(*group) < index));
            if round.groups.is_empty() || now > round.started_at + READ_TIMEOUT {
                // The backup may have been given up.
                let _ = round.reply.send(round.groups.is_empty());
                continue;
            }
            if now > round.asked_at + READ_RETRY {
                round.asked_at = now;
                for (group, _) in round.groups.iter().filter(|(_, index)| index.is_none()) {
                    groups.engine.read_index(*group, round.token);
                }
            }
            self.rounds.push(round);
        }
    }
}
