//! Claims at the leader of a session group. A leader of partitions reads them a page at a time.

use holdfast_log::{Offset, Stamp};
use holdfast_node_base::fault::Fault;
use holdfast_node_state::session::claims::{Claim, ClaimCursor, ClaimPage, ClaimSearch};
use holdfast_node_state::session::record::Positions;

use super::absence::forgotten_before;
use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries::{LeaderQuery, QueryOrigin};
use crate::sessions::session_questions::ask_have_left;

/// Asks a session group what its sessions and shared subscriptions are owed.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ReadClaims {
    /// The partitions that are cleaned, with their horizons.
    #[prost(message, required, tag = "1")]
    pub(super) below: Positions,
    #[prost(message, required, tag = "2")]
    pub(super) cursor: ClaimCursor,
    /// Whether the claims of shared subscriptions list their members.
    #[prost(bool, tag = "3")]
    pub(super) lists_members: bool,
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
            queues_qos0: groups.queues_qos0,
            lists_members: self.lists_members,
            forgotten_before: forgotten_before(hub),
        };
        let mut page = search.page(&self.cursor);
        let now = hub.clock.now().group;
        hub.integrations.complete_claims(&mut page.claims, search.forgotten_before, now, groups);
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

/// Turns the shares of `backlog_max` into offsets of the logs that this node has.
pub(super) fn locate_size_limits(claims: &mut [Claim], groups: &Groups) {
    let start_for = |(number, bytes): (&u32, &u64)| {
        let group = groups.route.numbered(*number)?.group();
        Some((*number, groups.engine.log_start_for(group, Stamp::new(0), *bytes).map(Offset::get)?))
    };
    for terms in claims.iter_mut().filter_map(|claim| claim.integration.as_mut()) {
        terms.kept_from = terms.bytes_max.iter().filter_map(start_for).collect();
    }
}

/// Asks the session groups of the listed members, and marks the shared subscriptions all of whose members are forgotten.
pub(super) fn mark_offline_shares(
    hub: &mut Hub,
    mut page: ClaimPage,
    then: impl FnOnce(&mut Hub, ClaimPage) + Send + 'static,
) {
    let members: Vec<String> = page.claims.iter().flat_map(|claim| claim.members.iter().cloned()).collect();
    if members.is_empty() {
        return then(hub, page);
    }
    let time = forgotten_before(hub);
    ask_have_left(hub, members, time, move |hub, are_offline| {
        let mut are_offline = are_offline.into_iter();
        for claim in page.claims.iter_mut().filter(|claim| !claim.members.is_empty()) {
            let count = std::mem::take(&mut claim.members).len();
            claim.is_offline =
                are_offline.by_ref().take(count).filter(|is_offline| *is_offline).count() == count;
        }
        then(hub, page);
    });
}
