//! How the dispatcher of a shared subscription gets its messages: as they arrive, or from its backlog.

use std::sync::Arc;

use holdfast_node_backlog::{
    Backlog, BacklogReader, LiveOrder, Merge, Offered, Stop, first_waiting_partition,
};
use holdfast_node_base::message::{Awaits, Record};
use holdfast_node_base::message_end::{MessageEnd, Obstacle};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::matches_filter;
use holdfast_node_channel::{ReadAnswer, ReadRequest};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::environment::Environment;
use holdfast_node_session::Lag;
use holdfast_node_tail::origin::{LogRecord, Origin};
use holdfast_node_tail::{FilterKey, TailRead, Tails};

use super::context::ShareContext;
use super::subscription::SharedSubscription;

/// A shared subscription as the reader of its backlog.
struct ShareReader<'a, 'b> {
    share: &'a mut SharedSubscription,
    context: &'a mut ShareContext<'b>,
}

impl SharedSubscription {
    fn with_backlog<T>(
        &mut self,
        context: &mut ShareContext<'_>,
        act: impl FnOnce(&mut Backlog, &mut ShareReader<'_, '_>) -> T,
    ) -> T {
        let mut backlog = self.cursor.backlog.take().unwrap_or_default();
        let result = act(&mut backlog, &mut ShareReader { share: self, context });
        self.cursor.backlog = Some(backlog);
        result
    }

    /// Assigns free messages, and reads on in the partitions in which it lags, as far as members have room.
    pub(super) fn read_on(&mut self, context: &mut ShareContext<'_>) -> Stop {
        if self.cursor.backlog().is_qos0_overdue(context.env.now.monotonic) {
            self.with_backlog(context, |backlog, reader| backlog.overtake(reader));
        }
        if !self.term.may_assign() || self.is_removed || self.cursor.awaits_feeds.is_some() {
            return Stop::Idle;
        }
        self.assign_free(context);
        let was_behind = !self.cursor.lags.is_empty();
        let merge = self.merge();
        let stop = self.with_backlog(context, |backlog, reader| backlog.read(reader, merge));
        // One that is held up tries again and again, and must not commit each time.
        self.dirty |= was_behind && stop != Stop::Full;
        if stop == Stop::Full && self.members.is_empty() {
            self.cursor.rewind();
        }
        stop
    }

    /// Assigns a QoS 0 message, or keeps it behind the backlog. `routed_term` is the term of the dispatcher that its router
    /// knows, if any. Returns whether the dispatcher has to read on.
    pub(super) fn dispatch_qos0(
        &mut self,
        context: &mut ShareContext<'_>,
        record: &Record<'_>,
        stamp: u64,
        routed_term: Option<u64>,
    ) -> bool {
        let env = &mut *context.env;
        let is_behind = !self.cursor.lags.is_empty() || self.cursor.awaits_feeds.is_some();
        // A router that names this term has given the message to no other dispatcher, and its clock may be a little behind.
        let is_for_previous = routed_term.is_none() && self.qos0_cutoff.excludes(stamp, env.now);
        if routed_term.is_some_and(|term| term != self.term.term) {
            env.counters.dropped(Dropped::LeaderMoved);
        } else if is_for_previous || self.members.is_empty() {
            env.counters.dropped(Dropped::Disconnected);
        } else if self.has_key() && self.cursor.backlog().must_hold(record, is_behind, context.order) {
            let tails = self.cursor.unread_ends(context.tails);
            self.with_backlog(context, |backlog, reader| backlog.hold(reader, record, stamp, tails));
            return true;
        } else {
            self.assign_qos0(env, record, stamp);
        }
        false
    }

    /// Assigns a message of the tail, unless the dispatcher lags in its partition. It lags from here if no member has room,
    /// or the message may have overtaken another one. Returns whether it has to read on.
    pub(super) fn dispatch_logged(
        &mut self,
        context: &mut ShareContext<'_>,
        record: &Record<'_>,
        from: LogRecord<'_>,
    ) -> bool {
        let env = &mut *context.env;
        let position = from.position;
        if !record.is_for_share(self.subscription())
            || !self.cursor.follows_tail(position.partition)
            || self.cursor.is_assigned_already(position)
            || self.cursor.backlog().is_ahead(position)
        {
            return false;
        }
        let first_waiting = first_waiting_partition(env.context.route, env.settings.fault, &self.cursor.lags);
        let must_merge =
            self.may_have_overtaken(context.order, record, from) || position.partition >= first_waiting;
        if must_merge || !self.assign_new(env, record, from) {
            self.cursor.start_lag(position.partition, position.offset);
            self.dirty = true;
        }
        must_merge
    }

    /// Whether an earlier message with the key of a stored one may be unassigned.
    fn may_have_overtaken(&mut self, live: &LiveOrder, record: &Record<'_>, from: LogRecord<'_>) -> bool {
        match self.merge() {
            Merge::Partitions => false,
            // Routed QoS 0 may be on its way, or wait in the worker or in the backlog.
            Merge::Topics => {
                Merge::Topics.awaits(record, from.entry) != Awaits::Nothing
                    || live.has_publisher(record.publisher)
                    || self.cursor.backlog().has_qos0()
            }
            Merge::Connections | Merge::Session(_) => record.order.is_numbered(),
        }
    }

    /// Entries came from the log.
    pub(super) fn log_read(&mut self, env: &mut Environment, tails: &Tails, answer: &ReadAnswer) {
        if let Some(Awaited::ShareFree { .. }) = Awaited::from_tag(answer.tag) {
            return self.free_read(env, answer);
        }
        let backlog = self.cursor.backlog.get_or_insert_default();
        let lost = backlog.add_page(&mut self.cursor.lags, tails, answer, self.members.is_empty());
        if !lost.is_empty() {
            env.count_claimed_gap(answer.partition.get(), lost);
        }
    }
}

impl BacklogReader for ShareReader<'_, '_> {
    fn state(&mut self) -> (&mut Vec<Lag>, &LiveOrder) {
        (&mut self.share.cursor.lags, self.context.order)
    }

    fn worker(&mut self) -> (&Environment, &mut LiveOrder) {
        (self.context.env, self.context.order)
    }

    fn tail(&mut self, lag: &Lag) -> TailRead<'_> {
        self.context.tails.read(lag)
    }

    fn tails(&self) -> &Tails {
        self.context.tails
    }

    fn filter_count(&mut self) -> usize {
        1
    }

    fn filter_keys(&mut self) -> Option<Vec<FilterKey>> {
        Some(vec![FilterKey::of(self.share.filter())?])
    }

    fn held_from(&mut self, _: u16) -> u64 {
        u64::MAX
    }

    fn request_read(&mut self, at: usize) {
        let (env, lag) = (&mut *self.context.env, &mut self.share.cursor.lags[at]);
        (lag.reading, lag.requested_to) = (true, u64::MAX);
        env.out.reads.push(ReadRequest {
            worker: env.context.worker,
            connection: None,
            tag: Awaited::ShareBacklog { share: self.share.number }.tag(),
            partition: Partition::new(lag.partition),
            from: lag.next,
            filters: Arc::from([self.share.filter().to_owned()]),
            offsets: Vec::new(),
        });
    }

    fn wants(&mut self, record: &Record<'_>) -> bool {
        record.is_for_share(self.share.subscription()) && matches_filter(self.share.filter(), record.topic)
    }

    fn offer(&mut self, record: &Record<'_>, origin: Origin<'_>) -> Offered {
        let Origin::Log(from) = origin else {
            self.share.assign_qos0(self.context.env, record, origin.stamp());
            return Offered::Taken;
        };
        if !self.wants(record) || self.share.cursor.is_assigned_already(from.position) {
            Offered::NotOwed
        } else if self.context.env.expiry_left(record, origin.stamp()).is_none() {
            Offered::Ended(MessageEnd::of(Obstacle::Expiry, self.share.as_recipient()))
        } else if self.share.assign_new(self.context.env, record, from) {
            Offered::Taken
        } else {
            Offered::Later
        }
    }
}
