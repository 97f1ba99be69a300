//! A connected MQTT session without its socket: publishes that are not acknowledged, messages that are not finished,
//! and subscriptions. It does no IO and reads neither clock nor random numbers.

mod inbound;
mod ack_queue;
mod outbound;
mod waiting;
mod replay;
mod flights;
mod flight;
mod lag;
mod paths;
mod newer_retained;
mod lost_ids;
mod window_commit;
mod delivery_window;
mod ack_pace;
mod subscriptions;
mod open_requests;
mod alias;
mod client;
mod integration;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use holdfast_codec::{PacketKind, Qos, SubscribeOptions, TopicFilter, Version};
use holdfast_log::GroupId;
use holdfast_node_base::message::ExtensionFields;
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::{Cover, Partition, Routing};
use holdfast_node_base::share_shard::subscription_of;
use holdfast_node_base::topic::matches_filter;
use holdfast_node_state::session::record::{self, Position, Positions};

pub use alias::{AliasesIn, AliasesOut, TopicAliases};
pub use client::RetainedCheck;
pub use client::SessionClient;
pub use delivery_window::DeliveryWindow;
pub use flight::{Flight, Source, Step};
pub use inbound::RequestCounts;
pub use inbound::{Ack, Deferred, DeferredPublish, Inbound, Qos2Arrival, ReadyAck};
pub use integration::{Feed, IntegrationClient};
pub use lag::Head;
pub use lag::Lag;
pub use lost_ids::LostIds;
pub use newer_retained::NewerRetained;
pub use open_requests::{OpenRequests, RestoringSession};
pub use outbound::Outbound;
pub use paths::UsedPath;
pub use replay::{LogReplay, RetainedReplay};
pub use subscriptions::{Matching, Subscriptions};
pub use waiting::Waiting;
pub use window_commit::WindowCommit;

/// A session that a connection owns.
#[derive(Debug)]
pub struct Session {
    /// Client Identifier.
    pub client_id: Arc<str>,
    /// Keyed hash of the client id, as records carry it.
    pub publisher: u64,
    /// Session group that keeps the session.
    pub group: GroupId,
    /// Owner epoch.
    pub epoch: u64,
    /// Incarnation of the session.
    pub incarnation: u64,
    /// Protocol version of the client.
    pub version: Version,
    /// The client, and what it may do.
    pub client: SessionClient,
    /// Lifetime of the session.
    pub lifetime: Lifetime,
    /// Subscriptions.
    pub subscriptions: Subscriptions,
    /// SUBSCRIBEs and UNSUBSCRIBEs that are not answered.
    pub requests: OpenRequests,
    /// Publishes from the client.
    pub inbound: Inbound,
    /// Messages to the client.
    pub outbound: Outbound,
    /// The Packet Identifiers that a restore has lost.
    pub lost_ids: LostIds,
    /// Topic aliases in both directions.
    pub aliases: TopicAliases,
}

// The next size class of the allocator would cost each connection 64 bytes more. Put what few sessions need behind a pointer.
const _: () = assert!(size_of::<Session>() <= 320);
const _: () = assert!(size_of::<Option<Subscription>>() <= 64);

/// Lifetime of a session, and whether its session group has a record of it.
#[derive(Clone, Copy, Debug)]
pub struct Lifetime {
    /// Session Expiry Interval, seconds; 0: the session ends with the connection.
    pub expiry: u32,
    /// Whether the session was resumed, so that its session group has a record of it.
    pub resumed: bool,
}

impl Lifetime {
    /// Whether the session group keeps subscriptions, cursor and QoS 2 states. Those of a resumed session stay
    /// committed even if it now ends with its connection.
    pub fn is_durable(self) -> bool {
        self.expiry > 0 || self.resumed
    }
}

/// One subscription.
#[derive(Clone, Debug)]
pub struct Subscription {
    /// Topic Filter as the client wrote it, with `$share/name/` when shared.
    pub filter: Arc<str>,
    /// Index in `filter` at which the filter itself begins: behind `$share/name/`, else 0.
    pub filter_at: u32,
    /// Options.
    pub options: SubscribeOptions,
    /// Subscription Identifier.
    pub id: Option<u32>,
    /// Nothing below these offsets of the covered partitions is delivered. `None`: its SUBSCRIBE waits for them.
    pub starts: Option<Positions>,
    /// Value of `holdfast-from` for which the log was replayed last. Few have one, so the pointer is a thin one.
    pub replayed_from: Option<Arc<String>>,
}

impl Subscription {
    /// A subscription of a SUBSCRIBE whose starts are not known yet.
    pub fn new(filter: &TopicFilter<'_>, options: SubscribeOptions, id: Option<u32>) -> Self {
        Self {
            filter: filter.as_str().into(),
            filter_at: (filter.as_str().len() - filter.filter().len()) as u32,
            options,
            id,
            starts: None,
            replayed_from: None,
        }
    }

    /// Sets the options that the bridge of another broker needs and cannot ask for. No Local is not allowed on a shared
    /// subscription.
    pub fn set_bridge_options(&mut self) {
        self.options.no_local = !self.is_shared();
        self.options.retain_as_published = true;
    }

    /// The subscription as its session group keeps it.
    pub fn to_record(&self, starts: Positions) -> record::Subscription {
        record::Subscription {
            filter: self.filter.to_string(),
            options: u32::from(self.options.to_u8()),
            id: self.id.unwrap_or(0),
            starts,
            replayed_from: self.replayed_from.as_deref().cloned().unwrap_or_default(),
        }
    }

    /// The sealed partitions in which it has starts. It has drained the others, or is newer than they are.
    pub fn sealed_partitions(&self, route: Routing) -> impl Iterator<Item = u16> {
        let numbers = self.starts.iter().flat_map(Positions::iter).map(|start| start.partition);
        numbers.take_while(move |number| route.is_sealed(*number)).map(|number| number as u16)
    }

    /// Moves its starts to the offsets of a barrier, and to the ends of its sealed partitions.
    pub fn skip_to(&mut self, barrier: &Positions, cover: Cover, route: Routing) {
        let mut starts = barrier.covered(cover);
        if self.sealed_partitions(route).next().is_some() {
            let end = |number: u16| {
                Some(Position { partition: number.into(), next: route.sealed_end(Partition::new(number))? })
            };
            let open = starts.iter().filter(|start| !route.is_sealed(start.partition));
            starts = self.sealed_partitions(route).filter_map(end).chain(open).collect();
        }
        self.starts = Some(starts);
    }

    /// The filter without `$share/name/`.
    #[inline]
    pub fn plain(&self) -> &str {
        &self.filter[self.filter_at as usize..]
    }

    /// Whether its filter matches a topic. Backlogs ask for each record, and most filters are a prefix with `#`.
    #[inline]
    pub fn matches(&self, topic: &str) -> bool {
        let filter = self.plain();
        filter.strip_suffix('#').is_some_and(|prefix| prefix.ends_with('/') && topic.starts_with(prefix))
            || matches_filter(filter, topic)
    }

    /// Whether it is a shared subscription.
    pub fn is_shared(&self) -> bool {
        self.filter_at > 0
    }

    /// Largest QoS at which it delivers.
    pub fn qos(&self) -> Qos {
        self.options.qos
    }
}

impl Session {
    /// Whether its subscriptions may bring this record of the log.
    #[inline]
    pub fn reads(&self, record: &Record<'_>) -> bool {
        match record.extension {
            _ if !record.is_copy() => !self.client.skips_repeats || !record.is_repeat(),
            queued if queued.is_queued() => queued.client_id() == Some(&self.client_id),
            _ => self.client.reads_copies,
        }
    }

    /// The end of a partition when the client returned, as long as the session lags there since then. The records below it were
    /// stored in its absence.
    pub fn returned_at(&self, partition: u16) -> Option<u64> {
        let lag =
            self.outbound.waiting().lags.iter().find(|lag| lag.partition == partition && lag.is_resumed)?;
        self.client.integration.is_none().then_some(lag.fed_from)
    }

    /// Whether a burst or a wait has left memory that stays until [`Session::free_memory`].
    #[inline]
    pub fn has_spare_memory(&self) -> bool {
        self.inbound.has_spare_memory() || self.outbound.has_spare_memory()
    }

    /// Frees that memory, as far as it is unused.
    pub fn free_memory(&mut self) {
        self.inbound.free_memory();
        self.outbound.free_memory();
    }

    /// Whether the session group keeps subscriptions, cursor and QoS 2 states.
    pub fn durable(&self) -> bool {
        self.lifetime.is_durable()
    }

    /// Whether it has the shared subscription of this shard, and the permission for all its messages.
    pub fn may_read_share(&self, share: &str) -> bool {
        self.subscription(subscription_of(share))
            .is_some_and(|subscription| self.client.may_subscribe(subscription))
    }

    /// Whether the packet that begins with this byte must wait, because an earlier packet of the client has not taken
    /// effect, or for a rate limit. Acknowledgements of the broker's messages never wait.
    #[inline]
    pub fn defers(&self, first: u8) -> bool {
        if self.client.defers(first) {
            return true;
        }
        if self.inbound.is_paused()
            && matches!(PacketKind::from_first_byte(first), Some(PacketKind::Publish | PacketKind::PubRel))
        {
            return true;
        }
        let requests = &self.requests;
        if requests.unstarted == 0 && requests.restoring.is_none() {
            return requests.joining > 0 && PacketKind::from_first_byte(first) == Some(PacketKind::Publish);
        }
        match PacketKind::from_first_byte(first) {
            Some(PacketKind::Publish | PacketKind::Unsubscribe) => true,
            Some(PacketKind::Subscribe) => requests.restoring.is_some(),
            Some(PacketKind::Disconnect) => requests.unstarted > 0,
            _ => false,
        }
    }

    /// Whether a logged message to this topic may be for a subscription whose start is not known.
    pub fn may_match_unstarted(&self, topic: &str) -> bool {
        self.requests.unstarted > 0 && self.subscriptions.matching(topic).any(|new| new.starts.is_none())
    }

    /// Whether no subscription with a known start matches this topic, while a SUBSCRIBE waits for its start.
    pub fn matches_only_unstarted(&self, topic: &str) -> bool {
        self.requests.unstarted > 0 && self.subscriptions.matching(topic).all(|new| new.starts.is_none())
    }

    /// The names of the client, for the records of its messages.
    pub fn names(&self) -> ExtensionFields<'_> {
        let (user, common_name) = (self.client.user(), self.client.common_name());
        ExtensionFields { client_id: Some(&self.client_id), user, common_name, ..ExtensionFields::default() }
    }

    /// Replays behind which newer messages wait: those of the log, and all of an integration.
    pub fn ordered_replays(&self) -> impl Iterator<Item = &RetainedReplay> {
        let retained = self.client.integration.iter().flat_map(|_| &self.outbound.waiting().retained_replays);
        self.outbound.log_replays().chain(retained)
    }

    /// The replay of retained messages for which live messages wait. An integration waits only by [`Session::ordered_replays`].
    #[inline]
    pub fn holding_replay(&self) -> Option<&RetainedReplay> {
        self.outbound
            .first_retained()
            .filter(|_| !self.outbound.waiting().is_overtaken && self.client.integration.is_none())
    }

    /// Whether live messages wait for a replay.
    #[inline]
    pub fn is_held(&self) -> bool {
        self.holding_replay().is_some()
    }

    /// The index of the subscription with exactly this filter.
    pub fn place_of(&self, filter: &str) -> Option<usize> {
        self.subscriptions.place_of(filter)
    }

    /// The subscription with exactly this filter.
    pub fn subscription(&self, filter: &str) -> Option<&Subscription> {
        self.subscriptions[self.place_of(filter)?].as_ref()
    }

    /// Subscriptions that are not shared.
    pub fn plain_subscriptions(&self) -> impl Iterator<Item = &Subscription> {
        self.subscriptions.iter().flatten().filter(|subscription| !subscription.is_shared())
    }

    /// Whether messages to the client depend on no topic alias, mount point, rate limit, or new subscription.
    #[inline]
    pub fn is_direct(&self) -> bool {
        self.requests.unstarted == 0
            && self.outbound.first_retained().is_none()
            && self.client.limiter.is_none()
            && self.client.mount_point().is_none()
            && self.client.integration.is_none()
            && (self.version != Version::V5 || !self.aliases.has_outgoing())
    }
}
