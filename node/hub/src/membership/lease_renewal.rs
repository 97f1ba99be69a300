//! Renewal of leases. A renewal is a query to the leader of the meta group; the log has only grants and ends.
//!
//! The leader answers after ReadIndex, and each later leader counts all leases from its election. So no leader counts a
//! lease from a time before its last answered renewal was sent.

use holdfast_cluster::placement::MemberState;
use holdfast_log::{Index, Term};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::META;
use holdfast_node_state::meta::MetaKind;

use super::lease::{LEASE_REVOKED, LeaseAction, LeaseView};
use crate::Hub;
use crate::peers::leader_queries::{self, LeaderQuery, QueryOrigin};
use crate::peers::peer_message::Renewal;
use crate::proposals::on_commit::OnCommit;
use crate::serving::Serving;

/// Request to renew the lease of the asking node.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct RenewLease {
    /// Boot epoch of the node.
    #[prost(uint64, tag = "1")]
    boot: u64,
}

/// Answer to [`RenewLease`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct LeaseAnswer {
    /// Index up to which the node has to apply the meta group before the renewal counts. `None`: the lease has ended.
    #[prost(uint64, optional, tag = "1")]
    index: Option<u64>,
}

impl LeaderQuery for RenewLease {
    const KIND: u32 = 40;
    type Answer = LeaseAnswer;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> LeaseAnswer {
        let renewed = origin.group == META
            && hub.lease.cluster.renew(origin.from.get(), self.boot, hub.clock.monotonic());
        LeaseAnswer { index: renewed.then(|| hub.groups.applied(META).get()) }
    }
}

/// Requests, renews and checks leases.
pub(crate) fn advance_lease(hub: &mut Hub) {
    hub.check_lease();
    // A snapshot of the meta group may have changed the level.
    hub.shut_out_old_releases();
    hub.settle_clock();
    if hub.clock.is_behind() {
        hub.stop_serving(
            "its group time is far behind that of the other nodes, as after a sleep of its machine",
        );
    }
    if hub.lease.is_undraining() {
        hub.lease.answer_undrain(hub.groups.meta().member_state(hub.node()));
    }
    let earlier_closed =
        !hub.lease.serving() && hub.serving.as_ref().is_some_and(Serving::earlier_boots_closed);
    let view = LeaseView {
        is_stalled: hub.groups.engine.is_stalled() && !Fault::RenewWhileStalled.is_in(hub.groups.fault),
        may_request: hub.lease.is_requesting()
            && (hub.groups.meta().member_state(hub.node()) == MemberState::Full
                || hub.lease.is_undraining()
                || hub.nodes.is_recovering(hub.groups.meta()))
            && hub.nodes.watermarks.is_loaded()
            && hub.groups.has_meta(),
        may_serve: earlier_closed && !hub.is_paused(),
        leads_meta: hub.groups.leads(META),
    };
    for action in hub.lease.advance(hub.clock.monotonic(), &view) {
        match action {
            LeaseAction::Request => {
                hub.lease.request_boot(hub.clock.monotonic(), &hub.nodes, &mut hub.groups, &mut hub.peers);
            }
            LeaseAction::StartServing => {
                // The node may die before its first renewal.
                note_own_renewal(hub);
                hub.start_serving();
            }
            LeaseAction::StopServing(reason) => hub.stop_serving(reason),
            LeaseAction::Renew => request_renewal(hub),
            LeaseAction::Expire(mut expired) => {
                expired.term = hub.groups.leaders.leads_in(META).map(Term::get);
                if let Some(serving) = &mut hub.serving {
                    serving.proposals.push_meta(MetaKind::ExpireBoot(expired), OnCommit::Nothing);
                }
            }
        }
    }
}

/// Notes that this node renews its lease now.
fn note_own_renewal(hub: &mut Hub) {
    let Some(boot) = hub.boot() else { return };
    let renewal = Renewal { node: hub.node(), boot, stamp: hub.clock.now().group };
    hub.lease.renewals.insert(renewal);
}

fn request_renewal(hub: &mut Hub) {
    let Some(boot) = hub.boot() else { return };
    note_own_renewal(hub);
    // Both have the same interval, so from now on they are due in the same turn.
    hub.peers.send_status_soon();
    let (sent, timeout) = (hub.clock.monotonic(), hub.lease.length());
    leader_queries::ask(hub, META, &RenewLease { boot }, timeout, move |hub, answer| {
        let Some(answer) = answer.filter(|_| hub.boot() == Some(boot)) else { return };
        match answer.index {
            Some(index) => hub.lease.renewed(sent, Index::new(index)),
            None => hub.stop_serving(LEASE_REVOKED),
        }
    });
}
