//! Publishes of clients until they are acknowledged. QoS 0 without RETAIN is routed at once; all other messages go to
//! the log, in one batch for each partition and turn.

use holdfast_codec::{AckKind, PacketId, Publish, Qos, ReasonCode, Version, encode_ack};
use holdfast_node_base::message::{
    ENTRY_BYTES_MAX, EntryFlags, Extension, ExtensionFields, PackedRecords, Record, WillNote, low_epoch,
};
use holdfast_node_base::message::{Order, PathMasks};
use holdfast_node_base::metrics::{Dropped, Limited};
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::delayed::DelayFault;
use holdfast_node_channel::history::without_position;
use holdfast_node_channel::{ConnectionKey, PublishBatch, Refused, Request};
use holdfast_node_context::close::Close;
use holdfast_node_context::environment::Environment;
use holdfast_node_ingress::Admitted;
use holdfast_node_integration::topic_rules::RuleApplier;
use holdfast_node_session::{Ack, DeferredPublish, ReadyAck};
use holdfast_node_session::{Inbound, UsedPath};
use smallvec::SmallVec;

use super::back_pressure::BackPressure;
use super::client_topics::{Target, resolve_target};
use super::numbering::Numbering;
use super::partition_batch::{Admission, PartitionBatch, UnsettledRecord, Waiter};
use super::paused_results::PausedResults;
use super::publish_budget::PublishBudget;
use super::publish_checks::{check, check_receive_maximum, exceeded_limit, write_refusal};
use super::qos0::Qos0Path;
use super::recent_retained::RecentRetained;
use super::retained_limits;
use super::retained_qos0::RetainedQos0;
use super::rule_pauses::RulePauses;
use crate::worker::connection::connections::Connections;
use crate::worker::reports::{client_events, refusals};

/// Publishes that are not acknowledged.
pub(crate) struct Publisher {
    /// By partition.
    batches: Vec<PartitionBatch>,
    /// Partitions with records in their batch.
    filled: Vec<Partition>,
    /// See [`PublishBatch::is_urgent`].
    is_urgent: bool,
    /// Connections whose deferred publishes may continue.
    pub(crate) deferring: Vec<ConnectionKey>,
    /// Ended connections whose last deferred publish was settled in this turn.
    pub(crate) released: Vec<ConnectionKey>,
    pub(crate) retained_qos0: RetainedQos0,
    pub(super) recent_retained: RecentRetained,
    pub(crate) paused_results: PausedResults,
    pub(crate) budget: PublishBudget,
    pub(crate) back_pressure: BackPressure,
    /// Bytes of copies and events that are not settled.
    pub(crate) unawaited_bytes: usize,
    /// Number of the delayed messages of this worker so far.
    pub(super) delayed_count: u64,
    /// Buffer for the extension block of a record.
    pub(crate) block: Vec<u8>,
    pub(crate) numbering: Numbering,
    /// `None` until the first message under a topic rule.
    pub(super) topic_rules: Option<Box<RuleApplier>>,
    pub(crate) rule_pauses: RulePauses,
}

/// The note for a retained message on the topic of its connection's retained will.
fn birth_note(conns: &mut Connections, key: ConnectionKey, record: &Record<'_>) -> Option<WillNote> {
    let slot = conns.env.context.route.topic_slot(record.topic);
    let will = conns.get(key)?.retained_will.as_ref()?;
    // On another topic of the slot the note does no harm, because the tag includes the topic.
    (will.slot == slot).then_some(WillNote::Birth(will.tag))
}

/// Acknowledgement that a publish needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AckForm {
    pub(crate) ack: Ack,
    /// Packet Identifier; 0 at QoS 0.
    pub(crate) packet_id: u16,
}

/// Records of a partition that are being settled. [`Publisher::settle`] takes them one after another.
#[derive(Debug)]
pub(crate) struct SettledRun {
    partition: Partition,
    /// Number of records that are left.
    count: u32,
    /// Reason why they were not appended; `None`: they were.
    refused: Option<Refused>,
    /// Connection of the last record, whose acknowledgements are not sent yet.
    unacknowledged: Option<ConnectionKey>,
}

/// Something that the worker has to do before more records are settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SettleAction {
    /// Close a connection.
    Close(ConnectionKey, Close),
    /// A publish of a connection that has ended is settled.
    SettledAfterClose(ConnectionKey),
}

impl Publisher {
    pub(crate) fn new(partitions: u16) -> Self {
        let mut batches = Vec::new();
        batches.resize_with(usize::from(partitions), PartitionBatch::default);
        Self {
            batches,
            filled: Vec::new(),
            is_urgent: false,
            deferring: Vec::new(),
            released: Vec::new(),
            retained_qos0: RetainedQos0::default(),
            recent_retained: RecentRetained::default(),
            paused_results: PausedResults::default(),
            budget: PublishBudget::new(partitions),
            back_pressure: BackPressure::default(),
            unawaited_bytes: 0,
            delayed_count: 0,
            block: Vec::new(),
            numbering: Numbering::default(),
            topic_rules: None,
            rule_pauses: RulePauses::default(),
        }
    }

    /// The node serves under another boot epoch: nothing of the old one is settled any more.
    pub(crate) fn clear(&mut self) {
        for (partition, batch) in (0..).map(Partition::new).zip(&mut self.batches) {
            let unsettled = std::mem::take(&mut batch.unsettled);
            let awaited = unsettled.iter().filter(|record| matches!(record.waiter, Waiter::Client { .. }));
            self.budget.remove(Some(partition), awaited.map(|record| record.bytes as usize).sum());
            *batch = PartitionBatch::default();
        }
        self.filled.clear();
        self.unawaited_bytes = 0;
        self.retained_qos0 = RetainedQos0::default();
        self.paused_results = PausedResults::default();
    }

    /// Handles a PUBLISH.
    ///
    /// # Errors
    /// The reason to close the connection.
    pub(crate) fn publish(
        &mut self,
        conns: &mut Connections,
        qos0: &mut Qos0Path<'_>,
        key: ConnectionKey,
        publish: &Publish<'_>,
    ) -> Result<(), Close> {
        conns.env.counters.message_in(publish.qos);
        let Target { topic: resolved, delay } = resolve_target(conns, key, publish)?;
        let topic = resolved.as_deref().unwrap_or(publish.topic);
        let session = conns.open_session(key);
        let (publisher, epoch) = (session.publisher, low_epoch(session.epoch));
        let properties = without_position(&publish.properties.forward);
        let record = Record {
            order: Default::default(),
            qos: publish.qos,
            retain: publish.retain,
            slot: 0,
            publisher,
            epoch,
            expiry: publish.properties.message_expiry,
            token: None,
            extension: Default::default(),
            topic,
            properties: &properties,
            payload: publish.payload,
        };
        let checked = match check(conns, key, record) {
            Ok(checked) => checked,
            Err(rejected) => return self.refuse_rejected(conns, key, publish, record, delay, &rejected),
        };
        check_receive_maximum(conns, key, publish)?;
        let delay = match delay {
            None => None,
            Some(Ok(_)) if checked.is_silent() => {
                return self.refuse_delay(conns, key, publish, record, DelayFault::Characters);
            }
            Some(Ok(seconds)) => Some(seconds),
            Some(Err(fault)) => return self.refuse_delay(conns, key, publish, record, fault),
        };
        if let Some(limit) = exceeded_limit(conns, key, publish) {
            return self.refuse_limited(conns, key, publish, limit);
        }
        match checked.admit_without_rules(&conns.env.context.shared.topic_rules) {
            Some(message) => self.publish_admitted(conns, qos0, key, message, publish, delay),
            None => self.publish_under_rules(conns, qos0, key, checked, publish, delay),
        }
    }

    /// Stores or routes a message. `delay` is in seconds.
    #[inline(always)]
    pub(super) fn publish_admitted(
        &mut self,
        conns: &mut Connections,
        qos0: &mut Qos0Path<'_>,
        key: ConnectionKey,
        message: Admitted<'_>,
        publish: &Publish<'_>,
        delay: Option<u32>,
    ) -> Result<(), Close> {
        let record = *message;
        let context = &conns.env.context;
        if context.shared.refused_backlogs.refuses(record.topic, context.route)
            && let Some(answer) = self.refuse_for_backlog(conns, key, &record, publish)
        {
            return answer;
        }
        if let Some(seconds) = delay {
            return self.publish_delayed(conns, key, record, publish, seconds);
        }
        let topic = record.topic;
        let follows_logged = publish.qos == Qos::AtMostOnce && {
            let inbound = &conns.open_session(key).inbound;
            inbound.must_defer() || inbound.must_defer_qos0()
        };
        if publish.retain {
            if let Some(limit) = retained_limits::count(conns, key, &record, publish) {
                return self.refuse_retained(conns, key, &record, publish, limit);
            }
            conns.open_session(key).inbound.note_retained();
            self.recent_retained.note(&conns.env, &record);
            if record.extension == Extension::SILENT {
                return self.store(conns, key, record, publish);
            }
        }
        conns.env.topic_counts.count(&record, conns.env.now.group);
        if let Some(topic) = retained_limits::certificate_topic(&conns.env, topic) {
            self.add_certificate(conns, key, Record { topic: &topic, ..record }, publish);
        }
        if publish.qos > Qos::AtMostOnce || publish.retain {
            self.store_with_names(conns, key, record, publish)?;
        } else if follows_logged || qos0.router.is_paused(conns.env.context.route, topic) {
            // An earlier message waits for its intent, a retained one of QoS 0 for its commit, or a leader moves.
            self.defer(conns, key, DeferredPublish::qos0(&record));
        } else {
            self.publish_qos0(conns, qos0, key, &record);
        }
        Ok(())
    }

    /// Stores a message, with the names of its client if an integration reads it or a quota counts it, and the note of a birth.
    #[inline]
    fn store_with_names(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        record: Record<'_>,
        publish: &Publish<'_>,
    ) -> Result<(), Close> {
        let is_owned = publish.retain && conns.open_session(key).client.counts_retained();
        let has_names = is_owned || conns.env.demand.of_topic(record.topic).names;
        let note = publish.retain.then(|| birth_note(conns, key, &record)).flatten();
        if !has_names && note.is_none() {
            return self.store(conns, key, record, publish);
        }
        let (mut block, session) = (std::mem::take(&mut self.block), conns.open_session(key));
        let owner = is_owned.then(|| session.client.subject()).flatten();
        let fields = ExtensionFields { owner: owner.as_deref(), ..session.names() };
        let names = if has_names { fields.encode(&mut block) } else { Extension::default() };
        let mut noted_block = Vec::new();
        let extension = note.map_or(names, |note| note.encode(names, &mut noted_block));
        self.store(conns, key, Record { extension, ..record }, publish)?;
        self.block = block;
        Ok(())
    }

    /// Sends the record of a PUBLISH on its way to the log.
    #[inline]
    pub(super) fn store(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        record: Record<'_>,
        publish: &Publish<'_>,
    ) -> Result<(), Close> {
        let ack = match publish.qos {
            Qos::AtMostOnce => Ack::None,
            Qos::AtLeastOnce => Ack::PubAck,
            Qos::ExactlyOnce => return self.publish_qos2(conns, key, record, publish),
        };
        let packet_id = publish.packet_id.map_or(0, PacketId::get);
        self.publish_logged(conns, key, record, AckForm { ack, packet_id });
        Ok(())
    }

    /// Acknowledges a PUBLISH to a topic that the client may not publish to, and drops the message.
    pub(super) fn refuse_publish(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        publish: &Publish<'_>,
    ) -> Result<(), Close> {
        self.refuse_with(conns, key, publish, ReasonCode::NotAuthorized)
    }

    /// Acknowledges a PUBLISH with a reason that a second attempt would not change, and drops the message.
    pub(super) fn refuse_with(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        publish: &Publish<'_>,
        reason: ReasonCode,
    ) -> Result<(), Close> {
        conns.env.counters.publish_refused();
        let Some(packet_id) = publish.packet_id else { return Ok(()) };
        let session = conns.open_session(key);
        let ack = if publish.qos == Qos::ExactlyOnce { Ack::PubRec } else { Ack::PubAck };
        // Before 5.0 a client can be refused only by closing its connection. A positive acknowledgement only means that
        // the message was received [MQTT-3.3.5-2].
        let reason = if session.version == Version::V5 { reason } else { ReasonCode::Success };
        if ack == Ack::PubRec && !reason.is_error() {
            session.inbound.qos2_arrives(packet_id.get(), 0, false);
        }
        self.settle_at_once(conns, key, AckForm { ack, packet_id: packet_id.get() }, reason)
    }

    /// Handles a PUBLISH that may not be retained. If the nodes lack the room, one of QoS 0 is still delivered.
    #[cold]
    fn refuse_retained(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        record: &Record<'_>,
        publish: &Publish<'_>,
        limit: Limited,
    ) -> Result<(), Close> {
        if !record.is_retained_qos0() || matches!(limit, Limited::Quota) {
            return self.refuse_limited(conns, key, publish, limit);
        }
        conns.env.counters.limited(limit);
        // A full index refuses only topics that have no older message.
        if matches!(limit, Limited::Memory) {
            conns.open_session(key).inbound.note_retained();
            self.store(conns, key, record.silent_deletion(), publish)?;
        }
        self.defer(conns, key, DeferredPublish::qos0(record));
        Ok(())
    }

    /// Refuses a PUBLISH that is over a rate limit.
    pub(super) fn refuse_limited(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        publish: &Publish<'_>,
        limit: Limited,
    ) -> Result<(), Close> {
        conns.env.counters.limited(limit);
        conns.env.counters.publish_refused();
        let Some(packet_id) = publish.packet_id else {
            client_events::message_dropped(conns, key.slot, Dropped::Limited, publish.topic);
            return Ok(());
        };
        let ack = if publish.qos == Qos::ExactlyOnce { Ack::PubRec } else { Ack::PubAck };
        let form = AckForm { ack, packet_id: packet_id.get() };
        self.settle_at_once(conns, key, form, ReasonCode::QuotaExceeded)
    }

    /// Acknowledges a publish that goes to no partition, after those before it.
    pub(crate) fn settle_at_once(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        form: AckForm,
        reason: ReasonCode,
    ) -> Result<(), Close> {
        let inbound = &mut conns.open_session(key).inbound;
        let number = inbound.push(form.packet_id, form.ack);
        inbound.settle(number, reason);
        self.acknowledge(conns, key)
    }

    /// Puts a record into the batch of its partition, or defers it behind earlier publishes.
    pub(crate) fn publish_logged(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        mut record: Record<'_>,
        form: AckForm,
    ) {
        let AckForm { ack, packet_id } = form;
        record.slot = conns.env.context.route.topic_slot(record.topic);
        let partition = conns.env.context.route.partition_of_slot(record.slot);
        let follows_refusals = self.follows_refusals(&conns.env, key, partition);
        let (now, session) = (conns.env.now.monotonic, conns.open_session(key));
        let flags = record.entry_flags();
        if follows_refusals || session.inbound.must_defer() {
            let deferred = DeferredPublish {
                partition: Some(partition),
                ack,
                packet_id,
                flags,
                ..DeferredPublish::qos0(&record)
            };
            return self.defer(conns, key, deferred);
        }
        let is_quick = session.inbound.note_publish(now);
        self.is_urgent |= is_quick;
        self.batches[partition.index()].quick_records += u32::from(is_quick);
        record.order = self.number_logged(&mut session.inbound, partition);
        let number = session.inbound.push(packet_id, ack);
        let waiter = self.client_waiter(key, number, partition, &record);
        self.add_record(partition, flags, waiter, |batch| record.encode(batch));
    }

    /// Puts a deferred publish into the batch of its partition.
    pub(crate) fn send_deferred_record(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        partition: Partition,
        deferred: &DeferredPublish,
    ) {
        let now = conns.env.now.monotonic;
        let inbound = &mut conns.known_publisher(key).inbound;
        self.batches[partition.index()].quick_records += u32::from(inbound.note_deferred_publish(now));
        let (record, _) = Record::decode(&deferred.record).expect("it was encoded here");
        let record = Record { order: self.number_logged(inbound, partition), ..record };
        let number = deferred.number.unwrap_or_else(|| inbound.push(deferred.packet_id, deferred.ack));
        let waiter = self.client_waiter(key, number, partition, &record);
        self.is_urgent = true;

        self.add_record(partition, deferred.flags, waiter, |batch| record.encode(batch));
    }

    /// The waiter for the record of a client. A retained QoS 0 message that will be refused is kept for its delivery.
    #[inline]
    fn client_waiter(
        &mut self,
        key: ConnectionKey,
        number: u64,
        partition: Partition,
        record: &Record<'_>,
    ) -> Waiter {
        let is_refused = self.batches[partition.index()].admission != Admission::Store;
        let is_retained_qos0 = is_refused && self.retained_qos0.keep(key, number, record);
        Waiter::Client { key, number, is_retained_qos0 }
    }

    #[inline]
    fn number_logged(&mut self, inbound: &mut Inbound, partition: Partition) -> Order {
        let (order, paths) = self.numbering.next(inbound, UsedPath::Log(partition.get()));
        self.depend_on(partition, paths);
        order
    }

    /// Lets the records of this turn for a partition depend on some paths.
    #[inline]
    pub(crate) fn depend_on(&mut self, partition: Partition, paths: PathMasks) {
        self.batches[partition.index()].paths.include(paths);
    }

    /// Decides what becomes of the next record of a partition.
    #[inline]
    pub(super) fn admit(&mut self, env: &Environment, partition: Partition) -> Admission {
        self.batches[partition.index()].admit(|| env.context.shared.is_full(partition))
    }

    /// Whether the next record of a connection has to wait until refused records are settled.
    #[inline]
    fn follows_refusals(&mut self, env: &Environment, key: ConnectionKey, partition: Partition) -> bool {
        match self.admit(env, partition) {
            // A refused QoS 0 message with RETAIN is routed only when it is settled, so a stored one would overtake it.
            Admission::Store => self.retained_qos0.has(key),
            Admission::Refuse => false,
            Admission::Wait => true,
        }
    }

    /// Whether the first deferred publish of a connection has to wait for that. It continues when they are settled.
    pub(crate) fn waits_for_refusals(&mut self, conns: &mut Connections, key: ConnectionKey) -> bool {
        let first = conns.known_publisher(key).inbound.deferred().publishes.front();
        let Some(partition) = first.and_then(|first| first.partition) else { return false };
        let must_wait = self.follows_refusals(&conns.env, key, partition);
        let batch = &mut self.batches[partition.index()];
        // The results of its own records wake a connection anyway.
        if batch.admission == Admission::Wait {
            batch.waiting.push(key);
        }
        must_wait
    }

    /// Whether a connection has publishes that are still to be routed or sent to their partitions.
    pub(crate) fn has_unsent(&self, key: ConnectionKey, inbound: &Inbound) -> bool {
        !inbound.deferred().publishes.is_empty() || self.retained_qos0.has(key)
    }

    /// Adds a record to the batch of its partition, after [`Publisher::admit`].
    pub(crate) fn add_record(
        &mut self,
        partition: Partition,
        flags: EntryFlags,
        waiter: Waiter,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        let batch = &mut self.batches[partition.index()];
        if batch.entries.is_empty() {
            self.filled.push(partition);
            batch.entries.push(PackedRecords::with_capacity(batch.last_bytes + batch.last_bytes / 4));
        }
        let entry = batch.entries.last_mut().expect("pushed when empty");
        let before = entry.bytes();
        let next = entry.push(flags, encode);
        let bytes = next.as_ref().map_or_else(|| entry.bytes() - before, PackedRecords::bytes);
        batch.entries.extend(next);
        let unsettled =
            UnsettledRecord { waiter, bytes: u32::try_from(bytes).expect("a record fits a packet") };
        match waiter {
            Waiter::Client { .. } => self.budget.add(Some(partition), bytes),
            Waiter::Nobody(_) => self.unawaited_bytes += bytes,
        }
        batch.unsettled.push_back(unsettled);
    }

    /// End of turn: sends the batches to the hub.
    pub(crate) fn send_batches(&mut self, env: &mut Environment) {
        let (worker, boot) = (env.context.worker, env.context.boot);
        let is_urgent = std::mem::take(&mut self.is_urgent);
        for partition in self.filled.drain(..) {
            let batch = &mut self.batches[partition.index()];
            batch.last_bytes = batch.entries[0].bytes().min(ENTRY_BYTES_MAX);
            let paths = std::mem::take(&mut batch.paths);
            let is_refused = batch.admission != Admission::Store;
            for records in batch.entries.drain(..) {
                let quick_records = batch.quick_records.min(records.count());
                batch.quick_records -= quick_records;
                env.settle_times.sent(partition, records.count(), env.now.monotonic);
                env.out.requests.push(Request::Publish(PublishBatch {
                    worker,
                    boot,
                    partition,
                    refusals: if is_refused { records.count().into() } else { 0 },
                    is_urgent,
                    quick_records,
                    records,
                    paths,
                }));
            }
        }
    }

    /// The oldest `count` records of a partition are settled. The caller passes the result to [`Publisher::settle`].
    pub(crate) fn begin_settle(
        &mut self,
        partition: Partition,
        count: u32,
        refused: Option<Refused>,
    ) -> SettledRun {
        if refused == Some(Refused::Full) {
            self.batches[partition.index()].admission = Admission::Wait;
        }
        SettledRun { partition, count, refused, unacknowledged: None }
    }

    /// Settles records until the worker has something to do. `None`: all are settled. Otherwise the caller does it and
    /// calls again.
    pub(crate) fn settle(&mut self, conns: &mut Connections, run: &mut SettledRun) -> Option<SettleAction> {
        while let Some(left) = run.count.checked_sub(1) {
            run.count = left;
            let batch = &mut self.batches[run.partition.index()];
            let record = batch.unsettled.pop_front().expect("as many are unsettled as were sent");
            let (key, number, is_retained_qos0) = match record.waiter {
                Waiter::Client { key, number, is_retained_qos0 } => {
                    if is_retained_qos0 && !self.retained_qos0.settle(key, number, run.refused.is_some()) {
                        conns.env.counters.dropped(Dropped::QueueFull);
                    }
                    if run.refused.is_some() && !is_retained_qos0 {
                        conns.env.counters.publish_refused();
                    }
                    (key, number, is_retained_qos0)
                }
                Waiter::Nobody(dropped) => {
                    self.unawaited_bytes -= record.bytes as usize;
                    conns.env.counters.dropped_some(dropped, u32::from(run.refused.is_some()));
                    continue;
                }
            };
            self.budget.remove(Some(run.partition), record.bytes as usize);
            let Some(session) = conns.session(key) else {
                // A retained QoS 0 message is delivered all the same, so nothing that follows it can overtake a resend.
                let is_lost = run.refused.is_some() && !is_retained_qos0;
                if self.settle_ended(conns, key, number, is_lost) {
                    continue;
                }
                return Some(SettleAction::SettledAfterClose(key));
            };
            let reason = match run.refused {
                None => ReasonCode::Success,
                Some(Refused::Full) => ReasonCode::QuotaExceeded,
            };
            let forgotten = session.inbound.settle(number, reason);
            if let Some(packet_id) = forgotten.filter(|_| session.durable()) {
                self.record_refusal(conns, key, packet_id);
            }
            if run.unacknowledged != Some(key)
                && let Some(last) = run.unacknowledged.replace(key)
                && let Err(close) = self.acknowledge(conns, last)
            {
                return Some(SettleAction::Close(last, close));
            }
        }
        let batch = &mut self.batches[run.partition.index()];
        if batch.admission == Admission::Wait && batch.unsettled.is_empty() {
            batch.admission = Admission::Store;
            self.deferring.append(&mut batch.waiting);
        }
        let last = run.unacknowledged.take()?;
        self.acknowledge(conns, last).err().map(|close| SettleAction::Close(last, close))
    }

    /// Routes the QoS 0 messages with RETAIN that [`Publisher::settle`] has found refused. Later messages of their
    /// connections are still deferred or are refused too, so they keep their order.
    pub(crate) fn route_unretained(&mut self, conns: &mut Connections, qos0: &mut Qos0Path<'_>) {
        for (key, bytes) in std::mem::take(&mut self.retained_qos0.ready) {
            let (record, _) = Record::decode(&bytes).expect("it was encoded here");
            conns.env.counters.limited(Limited::RetainedDisk);
            self.publish_qos0(conns, qos0, key, &record);
        }
    }

    /// Sends the acknowledgements that wait for no earlier one.
    pub(super) fn acknowledge(&mut self, conns: &mut Connections, key: ConnectionKey) -> Result<(), Close> {
        let second = conns.env.second();
        let Some(session) = conns.session(key) else { return Ok(()) };
        session.inbound.paths.settled(second);
        let version = session.version;
        let is_bridge = session.client.integration.is_some();
        let was_paused = session.inbound.has_too_many_repeats();
        let mut refusal_before_v5 = None;
        let mut acks: SmallVec<ReadyAck, 32> = SmallVec::new();
        while let Some(ready) = session.inbound.next_ack() {
            if ready.reason.is_error() && version < Version::V5 {
                refusal_before_v5.get_or_insert(ready.reason);
            }
            acks.push(ready);
        }
        if session.inbound.deferred().committing.is_none() && !session.inbound.deferred().publishes.is_empty()
        {
            self.deferring.push(key);
        }
        for ready in acks.iter().filter(|ready| !ready.reason.is_error() || version == Version::V5) {
            let kind = match ready.ack {
                Ack::PubRec => AckKind::PubRec,
                Ack::PubComp => AckKind::PubComp,
                Ack::PubAck | Ack::None => AckKind::PubAck,
            };
            let packet_id = PacketId::new(ready.packet_id).expect("QoS 1 and 2 have one");
            // A bridge learns from the name of a rule that its message has become a dead letter.
            let may_name_rule = is_bridge || ready.reason == ReasonCode::PayloadFormatInvalid;
            if !may_name_rule || !write_refusal(conns, key, kind, packet_id, ready.reason) {
                conns.write(key, |out| encode_ack(out, version, kind, packet_id, ready.reason));
            }
        }
        if was_paused {
            conns.resume_reading(key);
        }
        if let Some(reason) = refusal_before_v5 {
            // Other refusals were reported with their causes.
            if reason == ReasonCode::QuotaExceeded {
                refusals::refused_before_v5(conns, key);
            }
            self.budget.remove_deferred(conns.open_session(key).inbound.keep_only_qos0());
            return Err(Close::ByBroker(reason));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Publishes QoS 1 messages of these connections to one topic. Returns its partition.
    fn publish(publisher: &mut Publisher, conns: &mut Connections, from: &[ConnectionKey]) -> Partition {
        for (packet_id, key) in (1..).zip(from) {
            let form = AckForm { ack: Ack::PubAck, packet_id };
            publisher.publish_logged(conns, *key, Record::sample("a", b"x"), form);
        }
        publisher.send_batches(&mut conns.env);
        let [Request::Publish(batch)] = &std::mem::take(&mut conns.env.out.requests)[..] else {
            panic!("one batch for one partition")
        };
        assert_eq!(batch.records.count() as usize, from.len());
        batch.partition
    }

    fn output(conns: &mut Connections, key: ConnectionKey) -> Vec<u8> {
        conns.get(key).map(|conn| std::mem::take(&mut conn.output)).unwrap_or_default()
    }

    #[test]
    fn a_publish_is_acknowledged_when_it_is_settled() {
        let (mut publisher, mut conns) = (Publisher::new(4), Connections::sample());
        let key = conns.add_client("diver", Version::V4, 0);
        let partition = publish(&mut publisher, &mut conns, &[key, key]);
        assert!(publisher.budget.unsettled_bytes_of(partition) > 0 && output(&mut conns, key).is_empty());
        let mut run = publisher.begin_settle(partition, 1, None);
        assert_eq!(publisher.settle(&mut conns, &mut run), None);
        assert_eq!(output(&mut conns, key), [0x40, 2, 0, 1]);
        let mut run = publisher.begin_settle(partition, 1, None);
        assert_eq!(publisher.settle(&mut conns, &mut run), None);
        assert_eq!(
            (output(&mut conns, key), publisher.budget.unsettled_bytes_of(partition)),
            (vec![0x40, 2, 0, 2], 0)
        );
    }

    #[test]
    fn a_publish_does_not_pass_a_refusal_of_its_turn_and_later_ones_wait_until_the_refusals_end() {
        let (mut publisher, mut conns) = (Publisher::new(4), Connections::sample());
        let key = conns.add_client("diver", Version::V5, 0);
        let partition = conns.env.context.route.partition("a");
        conns.env.context.shared.set_full(partition, true);
        publish(&mut publisher, &mut conns, &[key]);
        conns.env.context.shared.set_full(partition, false);
        let add = |publisher: &mut Publisher, conns: &mut Connections, packet_id| {
            publisher.publish_logged(
                conns,
                key,
                Record::sample("a", b"x"),
                AckForm { ack: Ack::PubAck, packet_id },
            );
        };
        let refuse = |publisher: &mut Publisher, conns: &mut Connections| {
            let mut run = publisher.begin_settle(partition, 1, Some(Refused::Full));
            assert_eq!(publisher.settle(conns, &mut run), None);
        };
        add(&mut publisher, &mut conns, 2);
        refuse(&mut publisher, &mut conns);
        add(&mut publisher, &mut conns, 3);
        publisher.send_batches(&mut conns.env);
        let [Request::Publish(batch)] = &conns.env.out.requests[..] else { panic!("one batch") };
        assert_eq!((batch.refusals, batch.records.count()), (1, 1), "the hub refuses 2, and 3 is deferred");

        publisher.deferring.clear();
        assert!(publisher.waits_for_refusals(&mut conns, key));
        assert_eq!(conns.open_session(key).inbound.unsettled(), 1);
        let forbidden = AckForm { ack: Ack::PubAck, packet_id: 4 };
        publisher.settle_at_once(&mut conns, key, forbidden, ReasonCode::NotAuthorized).expect("it stays");
        refuse(&mut publisher, &mut conns);
        assert!(!publisher.waits_for_refusals(&mut conns, key) && publisher.deferring.contains(&key));
        let deferred =
            conns.open_session(key).inbound.deferred_mut().publishes.pop_front().expect("message 3");
        publisher.send_deferred_record(&mut conns, key, partition, &deferred);
        publisher.send_batches(&mut conns.env);
        let [_, Request::Publish(batch)] = &conns.env.out.requests[..] else { panic!("two batches") };
        assert_eq!(batch.refusals, 0);
        assert_eq!(output(&mut conns, key), [0x40, 3, 0, 1, 0x97, 0x40, 3, 0, 2, 0x97]);
        let mut run = publisher.begin_settle(partition, 1, None);
        assert_eq!(publisher.settle(&mut conns, &mut run), None);
        assert_eq!(output(&mut conns, key), [0x40, 2, 0, 3, 0x40, 3, 0, 4, 0x87]);
    }

    #[test]
    fn a_client_of_mqtt_3_is_closed_before_its_later_messages_are_settled() {
        let (mut publisher, mut conns) = (Publisher::new(4), Connections::sample());
        let old = conns.add_client("old", Version::V4, 0);
        let new = conns.add_client("new", Version::V5, 0);
        let partition = publish(&mut publisher, &mut conns, &[old, new, old]);
        let mut run = publisher.begin_settle(partition, 3, Some(Refused::Full));
        let close = SettleAction::Close(old, Close::ByBroker(ReasonCode::QuotaExceeded));
        assert_eq!(publisher.settle(&mut conns, &mut run), Some(close));
        conns.remove(old);
        assert_eq!(publisher.settle(&mut conns, &mut run), Some(SettleAction::SettledAfterClose(old)));
        assert_eq!(publisher.settle(&mut conns, &mut run), None);
        assert_eq!(output(&mut conns, new), [0x40, 3, 0, 2, 0x97]);
    }
}
