//! What a dispatcher does for a shared subscription ten times a second, whether members answer or not.

use std::sync::Arc;

use holdfast_node_base::metrics::count_shared_dead_letters;

use super::context::ShareContext;
use super::members::Member;
use super::subscription::SharedSubscription;

/// Time for which a member has to hold messages up before the operator is told. Unit: ms.
const REPORT_AFTER: u64 = 10_000;

impl SharedSubscription {
    /// Ends the waits that are over. Returns whether it has to read on.
    pub(super) fn check_timers(&mut self, context: &mut ShareContext<'_>) -> bool {
        let now = context.env.now.monotonic;
        // Only a pass or the time could let these go on.
        let mut was_held_up = self.buckets.is_some() || !self.free.is_empty();
        for position in self.dead_letters.take_stored(now) {
            self.free.remove(position);
            self.report.dead_letters += 1;
            self.report.last_dead_letter = Some(context.env.now.group);
            self.dirty = true;
            count_shared_dead_letters(1);
        }
        for member in self.members.iter_mut() {
            was_held_up |= member.trial_until.take_if(|until| now >= *until).is_some();
        }
        if self.is_removed || self.term.may_assign() && self.cursor.awaits_feeds.is_none() {
            self.assign_free(context);
        }
        self.report_slowest(now);
        let may_go_on = was_held_up && !self.cursor.lags.is_empty() && self.members.can_take(None);
        let backlog = self.cursor.backlog();
        may_go_on || backlog.is_read_overdue(now) || backlog.is_qos0_overdue(now)
    }

    /// Whether neither its timers nor a commit have anything to do, until something happens to it.
    pub(super) fn is_at_rest(&mut self) -> bool {
        let is_committed = !self.dirty && self.after_commit.is_empty() && self.awaited_commit == 0;
        let has_unfinished =
            !self.held.is_empty() || !self.free.is_empty() || !self.waiting_qos0.queue.is_empty();
        let needs_pass = self.free.has_failures || !self.free.waiting_keys.is_empty();
        let is_reporting = self.slowest.is_some() || self.report.slow_member.is_some();
        // Without members a backlog waits in the log.
        let is_reading = self.cursor.lags.iter().any(|lag| lag.reading || !self.members.is_empty());
        is_committed
            && !(has_unfinished
                || needs_pass
                || is_reporting
                || is_reading
                || self.cursor.backlog().has_qos0())
            && self.members.iter().all(|member| member.trial_until.is_none())
    }

    /// Frees the memory of its backlog if no member has room.
    pub(super) fn free_stalled_backlog(&mut self) {
        if !self.dirty && !self.members.can_take(None) {
            self.cursor.rewind();
        }
    }

    /// Names the member behind which messages wait although another one had nothing to do.
    fn report_slowest(&mut self, now: u64) {
        let keys_wait = self.buckets.is_some() && !(self.free.is_empty() && self.cursor.lags.is_empty());
        let holds_up = |member: &Member| {
            let is_stalled = member.is_stalled(now);
            is_stalled && member.holds > 1
                || keys_wait && (is_stalled || member.holds > 0 && !member.has_room())
        };
        let members = &self.members;
        self.slowest
            .take_if(|(client_id, _)| !members.named(client_id).is_some_and(|at| holds_up(members.get(at))));
        if self.slowest.is_none() && members.iter().any(|member| member.holds == 0) {
            let slowest =
                members.iter().filter(|member| holds_up(member)).min_by_key(|member| member.progress_at);
            self.slowest = slowest.map(|member| (Arc::clone(&member.session.client_id), now));
        }
        let named = self
            .slowest
            .as_ref()
            .filter(|(_, since)| now >= since + REPORT_AFTER)
            .map(|(client_id, _)| &**client_id);
        if self.report.slow_member.as_deref() != named {
            self.report.slow_member = named.map(str::to_owned);
            self.dirty = true;
        }
    }
}
