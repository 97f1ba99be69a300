//! The commit by which a session becomes a member of a shared subscription.

use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::share_policy::is_by_publisher;
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::environment::Environment;
use holdfast_node_session::Subscription;
use holdfast_node_state::session::op::{Kind, RequestNumber, ShareJoin};
use holdfast_node_state::session::record::Positions;

use super::member_side::MemberSide;
use crate::worker::connection::connections::Connections;

impl MemberSide {
    /// Commits the membership of a session, which has the subscription already. `number` is that of the SUBSCRIBE, 0 for a
    /// resumed session. The hub answers when it is committed in all shards.
    pub(crate) fn join(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        subscription: &Subscription,
        number: u64,
        awaited: Awaited,
    ) {
        let group = conns.env.context.route.share_group(&subscription.filter);
        let mount_bytes = conns.open_session(key).client.mount_bytes();
        let dispatchers = dispatchers_of(&conns.env, &subscription.filter, mount_bytes);
        let session = conns.open_session(key);
        let join = ShareJoin {
            share: subscription.filter.to_string(),
            client_id: session.client_id.to_string(),
            incarnation: session.incarnation,
            starts: subscription.starts.iter().flat_map(Positions::iter).collect(),
            at: RequestNumber { epoch: session.epoch, number },
            shards: None,
        };
        self.shards.begin_join(key, &subscription.filter, number);
        conns.env.send_session_op(key, awaited, group, Kind::ShareJoin(join.with_shards(dispatchers)));
    }

    /// Commits the membership of a resumed session again: the last owner may have been interrupted before it was committed.
    pub(crate) fn rejoin(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        share: &str,
        starts: &Positions,
    ) {
        let session = conns.open_session(key);
        let Some(at) = session.place_of(share) else { return };
        let Some(mut subscription) = session.subscriptions[at].clone() else { return };
        subscription.starts = Some(starts.covered(conns.env.context.route.covers(subscription.plain())));
        self.join(conns, key, &subscription, 0, Awaited::Rejoin { subscription: at });
    }
}

/// The dispatchers that `$share/name/filter` gets if it is created now.
fn dispatchers_of(env: &Environment, share: &str, mount_bytes: u32) -> u32 {
    let shared = &env.context.shared;
    if is_by_publisher(env.strategy_of(share, mount_bytes)) {
        return 1;
    }
    shared.share_policies.get().dispatchers_of(share, mount_bytes).unwrap_or(env.settings.share_dispatchers)
}
