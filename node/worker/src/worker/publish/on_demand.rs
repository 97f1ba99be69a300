//! Records that a worker writes on demand: copies of QoS 0 messages and of Sparkplug births, and lifecycle events.
//!
//! Nobody waits for a copy or an event. They have a limit of their own, so they never pause a publisher.

use holdfast_codec::{Publish, topic_name_valid};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::{ExtensionFields, Record, Records};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::environment::Environment;
use holdfast_node_session::UsedPath;

use super::partition_batch::{Admission, Waiter};
use super::publisher::Publisher;
use super::qos0::Qos0Origin;
use super::qos0::Qos0Path;
use super::retained_limits;
use crate::worker::connection::connections::Connections;

/// Bytes of copies and events of one worker that may be unsettled. Further ones are dropped and counted.
const UNAWAITED_BYTES_MAX: usize = 16 * 1024 * 1024;

impl Publisher {
    /// Routes a QoS 0 message without RETAIN, and gives it a copy in the log if an integration reads its topic.
    #[inline]
    pub(crate) fn publish_qos0(
        &mut self,
        conns: &mut Connections,
        qos0: &mut Qos0Path<'_>,
        key: ConnectionKey,
        record: &Record<'_>,
    ) {
        let demand = conns.env.demand.of_topic(record.topic);
        let (context, fault) = (&conns.env.context, conns.env.settings.fault);
        let is_one_route = context.shared.is_single_node() && !demand.copies;
        let partition = if is_one_route { Partition::new(0) } else { context.route.partition(record.topic) };
        let path = if demand.copies {
            UsedPath::CopiedRoute(partition.get())
        } else {
            UsedPath::Route(partition.get())
        };
        let (order, paths) = self.numbering.next(&mut conns.known_publisher(key).inbound, path);
        if demand.copies {
            if order.is_numbered() {
                self.depend_on(partition, conns.known_publisher(key).inbound.paths.masks(true));
            }
            self.add_copy(
                conns,
                key,
                &Record { order: order.of_copy(), retain: false, ..*record },
                demand.names,
            );
        }
        let origin = Qos0Origin { key, partition, paths };
        if order.is_numbered() && !Fault::Qos0Unnumbered.is_in(fault) {
            qos0.route(conns, &Record { order, ..*record }, origin);
        } else {
            qos0.route(conns, record, origin);
        }
    }

    #[inline(never)]
    fn add_copy(&mut self, conns: &mut Connections, key: ConnectionKey, record: &Record<'_>, named: bool) {
        let mut block = std::mem::take(&mut self.block);
        let names = if named { conns.known_publisher(key).names() } else { ExtensionFields::default() };
        let extension = ExtensionFields { copy: true, ..names }.encode(&mut block);
        let copy = Record { slot: conns.env.context.route.topic_slot(record.topic), extension, ..*record };
        self.add_unawaited(&mut conns.env, &copy, Dropped::IntegrationCopy);
        self.block = block;
    }

    /// Retains the copy of a birth, within the limits for a retained message of its client.
    #[cold]
    pub(crate) fn add_certificate(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        copy: Record<'_>,
        birth: &Publish<'_>,
    ) {
        let session = conns.open_session(key);
        let is_repeat =
            birth.dup && birth.packet_id.is_some_and(|id| session.inbound.known_hash(id.get()).is_some());
        if is_repeat || session.client.mount_point().is_some() {
            return;
        }
        if !topic_name_valid(copy.topic, &conns.env.settings.limits)
            || retained_limits::count(conns, key, &copy, birth).is_some()
        {
            return conns.env.counters.dropped(Dropped::BirthCertificate);
        }
        let (client, mut block) = (&conns.open_session(key).client, Vec::new());
        let owner = client.counts_retained().then(|| client.subject()).flatten();
        let extension = owner
            .map(|owner| ExtensionFields { owner: Some(&owner), ..Default::default() }.encode(&mut block));
        let slot = conns.env.context.route.topic_slot(copy.topic);
        let copy = Record { retain: true, slot, extension: extension.unwrap_or_default(), ..copy };
        self.add_unawaited(&mut conns.env, &copy, Dropped::BirthCertificate);
    }

    /// End of turn: puts the events into the batches of their partitions.
    pub(crate) fn add_events(&mut self, env: &mut Environment) {
        for record in Records::bare(&std::mem::take(&mut env.events.records)) {
            self.add_unawaited(env, &record, Dropped::LifecycleEvent);
        }
    }

    /// Adds a record that nobody waits for. It is counted as `dropped` if it is not stored.
    fn add_unawaited(&mut self, env: &mut Environment, record: &Record<'_>, dropped: Dropped) {
        let partition = env.context.route.partition_of_slot(record.slot);
        let must_wait = self.admit(env, partition) == Admission::Wait;
        if self.unawaited_bytes >= UNAWAITED_BYTES_MAX || env.context.boot == 0 || must_wait {
            return env.counters.dropped(dropped);
        }
        self.add_record(partition, record.entry_flags(), Waiter::Nobody(dropped), |batch| {
            record.encode(batch)
        });
    }
}
