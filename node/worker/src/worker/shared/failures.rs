//! Messages that come back from members: when they are tried again, and when they are given up. Pure. Times are monotonic, ms.

use holdfast_node_channel::share_policy::SharePolicy;
use holdfast_node_state::session::op::{FailedDelivery, FailureCause};
use holdfast_node_tail::origin::LogPosition;

/// Delay after the second return of a message. Each further one doubles it.
const DELAY_MIN: u64 = 500;
const DELAY_MAX: u64 = 60_000;
/// Time for which a message is kept alone after its first return. Each further one makes it four times as long. It has to end,
/// because a member that acknowledges in batches never finishes a single message.
const ISOLATION_MIN: u64 = 3_000;
const ISOLATION_MAX: u64 = 3_600_000;
/// Returns alone after which a later message of the same key may be sent as a probe. That bends the order, so it comes late.
const PROBE_AFTER: u32 = 5;

/// The failures of one message.
#[derive(Clone, Debug, Default)]
pub(super) struct Failure {
    pub(super) committed: FailedDelivery,
    pub(super) retry_at: u64,
    /// `None` until it is due and there is a member.
    alone_until: Option<u64>,
    /// [`Outcomes::successes`] at its last failure.
    successes: u64,
}

/// The end of a connection that had not acknowledged a message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Return<'a> {
    pub(super) position: LogPosition,
    pub(super) member: &'a str,
    pub(super) cause: FailureCause,
    /// Whether the member held no other message of the subscription.
    pub(super) was_alone: bool,
    pub(super) at: u64,
}

/// The results of one shared subscription. They tell a bad message from an outage behind all members.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
    /// Messages that members have acknowledged.
    successes: u64,
    /// Whether the last result was a failure.
    pub(super) is_failing: bool,
    pub(super) probe: Option<Probe>,
}

/// A message that keeps failing may hold up the very messages whose success would count against it. Then one of those is sent before
/// its turn. The position is that of the failing message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Probe {
    Wanted(LogPosition),
    Sent(LogPosition),
}

impl Failure {
    /// Continues from a committed window. The delay begins anew.
    pub(super) fn restore(committed: FailedDelivery, now: u64) -> Self {
        let retry_at = if committed.is_given_up { now } else { now + delay(committed.returns) };
        Self { committed, retry_at, ..Self::default() }
    }

    /// The end of the time in which a due message is kept alone. `None`: that time is over.
    pub(super) fn isolation(&mut self, now: u64, policy: Option<&SharePolicy>) -> Option<u64> {
        // Only an attempt alone can be counted.
        if policy.is_some_and(|policy| policy.attempts_max.is_some()) {
            return Some(u64::MAX);
        }
        let factor = 4_u64.saturating_pow(self.committed.returns.saturating_sub(1));
        let until =
            *self.alone_until.get_or_insert(now + ISOLATION_MIN.saturating_mul(factor).min(ISOLATION_MAX));
        (now < until).then_some(until)
    }

    /// Makes it a dead letter without another attempt.
    pub(super) fn give_up_by_operator(&mut self) {
        self.retry_at = 0;
        self.committed.set_cause(FailureCause::Operator);
        self.committed.is_given_up = true;
    }

    /// Makes it a dead letter after this one attempt, whatever its count.
    pub(super) fn give_up(&mut self, member: &str, cause: FailureCause, reason_code: u8) {
        self.retry_at = 0;
        self.committed = FailedDelivery {
            returns: self.committed.returns,
            lone_returns: self.committed.lone_returns,
            attempts: self.committed.attempts.saturating_add(1),
            member: member.to_owned(),
            cause: cause.into(),
            reason_code: reason_code.into(),
            is_given_up: true,
        };
    }
}

impl Outcomes {
    pub(super) fn succeeded(&mut self) {
        self.successes += 1;
        self.probe.take_if(|probe| matches!(probe, Probe::Wanted(_)));
        self.is_failing = false;
    }

    /// Notes that a message has come back.
    pub(super) fn failed(
        &mut self,
        failure: &mut Failure,
        returned: Return<'_>,
        policy: Option<&SharePolicy>,
    ) {
        let committed = &mut failure.committed;
        // An operator has given it up while the member held it.
        if committed.is_given_up {
            return;
        }
        let others_succeed =
            if committed.returns == 0 { !self.is_failing } else { self.successes > failure.successes };
        self.is_failing = true;
        committed.returns = committed.returns.saturating_add(1);
        if returned.was_alone {
            returned.member.clone_into(&mut committed.member);
            committed.set_cause(returned.cause);
            committed.lone_returns = committed.lone_returns.saturating_add(1);
        }
        let attempts_max = policy.and_then(|policy| policy.attempts_max);
        let was_probed = self.probe.take_if(|probe| *probe == Probe::Sent(returned.position)).is_some();
        if returned.was_alone && others_succeed {
            // One probe stands for all attempts so far, or each would need another message out of order.
            committed.attempts =
                if was_probed { committed.lone_returns } else { committed.attempts.saturating_add(1) };
            committed.is_given_up = attempts_max.is_some_and(|most| committed.attempts >= most);
        } else if attempts_max.is_some_and(|most| committed.lone_returns >= PROBE_AFTER.max(most - 1)) {
            self.probe = Some(Probe::Wanted(returned.position));
        }
        *failure =
            Failure { successes: self.successes, ..Failure::restore(std::mem::take(committed), returned.at) };
    }
}

/// The first return has none, because most messages that come back were only in the window of a member that stopped.
fn delay(returns: u32) -> u64 {
    returns
        .checked_sub(2)
        .map_or(0, |doublings| DELAY_MIN.saturating_mul(2_u64.saturating_pow(doublings)).min(DELAY_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALONE: Return<'_> = Return {
        position: LogPosition { partition: 0, offset: 0 },
        member: "a",
        cause: FailureCause::Disconnected,
        was_alone: true,
        at: 0,
    };

    #[test]
    fn an_attempt_counts_only_if_it_was_alone_and_another_message_has_succeeded_since_the_last() {
        let policy = SharePolicy { attempts_max: Some(2), ..SharePolicy::default() };
        let mut outcomes = Outcomes::default();
        let mut failure = Failure::default();
        let steps = [
            (true, false, 0),
            (false, true, 0),
            (true, true, 1),
            (false, true, 1),
            (true, false, 1),
            (true, true, 2),
        ];
        for (other_succeeds, was_alone, attempts) in steps {
            if other_succeeds {
                outcomes.succeeded();
            }
            outcomes.failed(&mut failure, Return { was_alone, ..ALONE }, Some(&policy));
            assert_eq!(
                (failure.committed.attempts, failure.committed.is_given_up),
                (attempts, attempts == 2)
            );
        }
    }

    #[test]
    fn without_a_policy_a_message_is_never_given_up_and_its_delay_grows_to_a_minute() {
        let mut outcomes = Outcomes::default();
        let mut failure = Failure::default();
        let mut delays = Vec::new();
        for _ in 0..100 {
            outcomes.succeeded();
            outcomes.failed(&mut failure, ALONE, None);
            delays.push(failure.retry_at);
        }
        assert_eq!((&delays[..4], delays[99]), (&[0, 500, 1_000, 2_000][..], 60_000));
        assert!(!failure.committed.is_given_up);
    }

    #[test]
    fn isolation_ends_unless_attempts_are_counted() {
        let mut failure = Failure::default();
        Outcomes::default().failed(&mut failure, ALONE, None);
        assert_eq!(
            [10_000, 12_999, 13_000].map(|now| failure.isolation(now, None)),
            [Some(13_000), Some(13_000), None]
        );
        let policy = SharePolicy { attempts_max: Some(2), ..SharePolicy::default() };
        assert_eq!(failure.isolation(13_000, Some(&policy)), Some(u64::MAX));
    }
}
