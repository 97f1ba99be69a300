//! Claims: which records of the logs a durable session, an integration or a shared subscription is owed. Permissions play no part,
//! because a role that is wrong for a moment must destroy nothing.

use std::collections::BTreeMap;

use holdfast_codec::{Qos, SubscribeOptions};
use holdfast_node_base::routing::Routing;
use holdfast_node_base::share_shard::subscription_of;

use super::floors::{SESSION_POSITIONS, unread_positions};
use super::group::Sessions;
use super::record::{Position, Positions, SessionRecord};
use super::share::Share;
use crate::meta::ClusterKey;

/// Positions of a page, which takes the hub a millisecond or two.
const PAGE_POSITIONS: usize = 16_384;
/// Bytes of a name that count as one position.
const POSITION_BYTES: usize = 8;
/// Members of a shared subscription that a claim lists. One with more never counts as offline.
const MEMBERS_MAX: usize = 10_000;

/// What one session or shared subscription is owed.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Claim {
    /// The client id, or `$share/name/filter`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Whether it is a shared subscription.
    #[prost(bool, tag = "2")]
    pub is_shared: bool,
    /// Its Topic Filters.
    #[prost(message, repeated, tag = "3")]
    pub filters: Vec<ClaimedFilter>,
    /// Unfinished messages. They are owed whatever their topic and expiry.
    #[prost(message, repeated, tag = "4")]
    pub flights: Vec<Position>,
    /// Whether the session is forgotten, or all members of the shared subscription are: they have had no connection for minutes.
    #[prost(bool, tag = "5")]
    pub is_offline: bool,
    /// The client ids of the members, if the search lists them. Their own session groups know whether they are connected.
    #[prost(string, repeated, tag = "6")]
    pub members: Vec<String>,
    /// `None`: it is not the session of an integration.
    #[prost(message, optional, tag = "7")]
    pub integration: Option<IntegrationTerms>,
}

/// What the settings of an integration add to its claim. The default keeps most.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct IntegrationTerms {
    /// Whether no record of QoS 0 is owed. Otherwise their copies are too.
    #[prost(bool, tag = "1")]
    pub skips_qos0: bool,
    /// `backlog_age`, ms.
    #[prost(uint64, optional, tag = "2")]
    pub age_max: Option<u64>,
    /// The share of `backlog_max` by partition, while the backlog is above that.
    #[prost(btree_map = "uint32, uint64", tag = "3")]
    pub bytes_max: BTreeMap<u32, u64>,
    /// The offsets from which the logs have these sizes. The leader of the partitions fills them in.
    #[prost(btree_map = "uint32, uint64", tag = "4")]
    pub kept_from: BTreeMap<u32, u64>,
}

/// The records that match a Topic Filter, from some positions on.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ClaimedFilter {
    /// The Topic Filter.
    #[prost(string, tag = "1")]
    pub filter: String,
    /// The first owed offset in each partition.
    #[prost(message, required, tag = "2")]
    pub from: Positions,
    /// With No Local: the hash of the client, whose own records are not owed.
    #[prost(fixed64, optional, tag = "3")]
    pub except_publisher: Option<u64>,
    /// Whether stored records of QoS 0 are not owed.
    #[prost(bool, tag = "4")]
    pub except_qos0: bool,
}

/// The place in a session group at which a page begins. Shared subscriptions follow the sessions.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ClaimCursor {
    #[prost(string, optional, tag = "1")]
    after_session: Option<String>,
    #[prost(string, optional, tag = "2")]
    after_share: Option<String>,
}

/// Some claims of a session group.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ClaimPage {
    /// The claims.
    #[prost(message, repeated, tag = "1")]
    pub claims: Vec<Claim>,
    /// `None`: it is the last page.
    #[prost(message, optional, tag = "2")]
    pub next: Option<ClaimCursor>,
}

/// Finds the claims of a session group. Positions fall only with a hold, so earlier pages stay valid.
pub struct ClaimSearch<'a> {
    /// The session group.
    pub group: &'a Sessions,
    /// The routing of the cluster.
    pub route: Routing,
    /// The key of the cluster.
    pub key: &'a ClusterKey,
    /// The partitions that are cleaned. A claim is left out unless it begins below one of these offsets.
    pub below: &'a Positions,
    /// `mqtt.queue_qos0_subscriptions`.
    pub queues_qos0: bool,
    /// Whether it fills [`Claim::members`].
    pub lists_members: bool,
    /// A session that has left before this group time is forgotten. Unit: ms.
    pub forgotten_before: u64,
}

impl ClaimSearch<'_> {
    /// The claims behind a cursor.
    pub fn page(&self, cursor: &ClaimCursor) -> ClaimPage {
        let mut claims = Vec::new();
        let mut positions = 0;
        let mut fills_page = |claim: Option<Claim>| {
            positions += SESSION_POSITIONS + claim.as_ref().map_or(0, weight);
            claims.extend(claim.filter(|claim| self.is_behind(claim)));
            positions >= PAGE_POSITIONS
        };
        if cursor.after_share.is_none() {
            for (id, slot) in self.group.sessions.slots_after(cursor.after_session.as_deref()) {
                if fills_page(self.of_session(&slot.read(id))) {
                    let next = ClaimCursor { after_session: Some(id.to_string()), after_share: None };
                    return ClaimPage { claims, next: Some(next) };
                }
            }
        }
        for (name, share) in self.group.shares_after(cursor.after_share.as_deref().unwrap_or_default()) {
            if fills_page(Some(self.of_share(name, share))) {
                let next = ClaimCursor { after_session: None, after_share: Some(name.to_owned()) };
                return ClaimPage { claims, next: Some(next) };
            }
        }
        ClaimPage { claims, next: None }
    }

    fn of_session(&self, record: &SessionRecord) -> Option<Claim> {
        let core = &record.core;
        if !record.has_claim() {
            return None;
        }
        let is_integration = core.configured != 0;
        let except_qos0 = core.misses_qos0(self.queues_qos0);
        let subscribed = record.subscriptions.iter().filter_map(|subscription| {
            let options = SubscribeOptions::from_u8(u8::try_from(subscription.options).ok()?).ok()?;
            let is_queued = options.qos > Qos::AtMostOnce || !except_qos0;
            is_queued.then(|| ClaimedFilter {
                filter: subscription.filter.clone(),
                from: self.cleaned(unread_positions(self.group, record, subscription, self.route)),
                except_publisher: options.no_local.then(|| self.key.publisher(&core.client_id)),
                except_qos0,
            })
        });
        let flights = record.window.flights.iter().filter(|flight| flight.retained.is_none());
        Some(Claim {
            name: core.client_id.clone(),
            is_shared: false,
            filters: subscribed.filter(|claimed| !claimed.from.is_empty()).collect(),
            flights: self
                .cleaned(flights.map(|flight| Position { partition: flight.partition, next: flight.offset })),
            is_offline: core.has_left_before(self.forgotten_before),
            members: Vec::new(),
            integration: is_integration.then(IntegrationTerms::default),
        })
    }

    fn of_share(&self, name: &str, share: &Share) -> Claim {
        let name = subscription_of(name);
        let filter = ClaimedFilter {
            filter: name.splitn(3, '/').last().unwrap_or_default().to_owned(),
            from: self.cleaned(share.window.next.iter().copied()),
            ..ClaimedFilter::default()
        };
        let assignments = share.window.assignments.iter();
        let is_listed = self.lists_members && share.members.len() <= MEMBERS_MAX;
        Claim {
            name: name.to_owned(),
            is_shared: true,
            filters: vec![filter],
            flights: self.cleaned(
                assignments.map(|assigned| Position { partition: assigned.partition, next: assigned.offset }),
            ),
            is_offline: false,
            members: if is_listed { share.members.keys().cloned().collect() } else { Vec::new() },
            integration: None,
        }
    }

    /// The positions in the partitions that are cleaned.
    fn cleaned<C: FromIterator<Position>>(&self, positions: impl Iterator<Item = Position>) -> C {
        positions.filter(|position| self.below.get(position.partition).is_some()).collect()
    }

    fn is_behind(&self, claim: &Claim) -> bool {
        let of_filters = claim.filters.iter().flat_map(|claimed| claimed.from.iter());
        let mut positions = of_filters.chain(claim.flights.iter().copied());
        positions.any(|position| Some(position.next) < self.below.get(position.partition))
    }
}

/// The part of a page that a claim takes, in positions.
fn weight(claim: &Claim) -> usize {
    let of_filters =
        claim.filters.iter().map(|claimed| claimed.from.len() + claimed.filter.len() / POSITION_BYTES);
    let of_members = claim.members.iter().map(|member| SESSION_POSITIONS + member.len() / POSITION_BYTES);
    claim.name.len() / POSITION_BYTES + claim.flights.len() + of_filters.chain(of_members).sum::<usize>()
}
