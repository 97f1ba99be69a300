//! Claims at the leader of a session group. A leader of partitions reads them a page at a time.

use holdfast_node_base::fault::Fault;
use holdfast_node_state::session::claims::{ClaimCursor, ClaimPage, ClaimSearch};
use holdfast_node_state::session::record::Positions;

use crate::Hub;
use crate::peers::leader_queries::{LeaderQuery, QueryOrigin};

/// Asks a session group what its sessions and shared subscriptions are owed. From feature level 14 on.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ReadClaims {
    /// The partitions that are cleaned, with their horizons.
    #[prost(message, required, tag = "1")]
    pub(super) below: Positions,
    #[prost(message, required, tag = "2")]
    pub(super) cursor: ClaimCursor,
}

impl LeaderQuery for ReadClaims {
    const KIND: u32 = 95;
    type Answer = ClaimPage;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> ClaimPage {
        let groups = &hub.groups;
        let search = ClaimSearch {
            group: groups.machines.sessions_of(origin.group),
            route: groups.route,
            key: groups.meta().key(),
            below: &self.below,
            queues_qos0: hub.maintenance.limits.queues_qos0,
        };
        let mut page = search.page(&self.cursor);
        if Fault::CleaningIgnoresAbsent.is_in(groups.fault) {
            page.claims.retain(|claim| {
                search.group.get(&claim.name).is_none_or(|record| record.core.owner.is_some())
            });
        }
        if Fault::CleaningIgnoresFlights.is_in(groups.fault) {
            page.claims.iter_mut().for_each(|claim| claim.flights.clear());
        }
        page
    }
}
