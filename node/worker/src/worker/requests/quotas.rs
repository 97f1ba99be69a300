//! Decides whether a connection may add subscriptions: by the quotas of its roles, and by the memory of the
//! nodes. The leader of the session group decides about sessions.

use holdfast_node_access::subscription_bytes;
use holdfast_node_base::metrics::Limited;
use holdfast_node_channel::ConnectionKey;

use crate::worker::connection::connections::Connections;

/// Subscriptions that a session may have while memory is low, so that a device which starts anew can work. Unit: as in quotas.
const LOW_MEMORY_SUBSCRIPTION_BYTES: u64 = 8 * 1024;

/// Bytes of subscriptions that a session may add to its own and the `requested` ones, and the limit that says so. `None`: any.
pub(crate) fn subscription_room<'a>(
    conns: &mut Connections,
    key: ConnectionKey,
    requested: impl Iterator<Item = &'a str>,
) -> Option<(u64, Limited)> {
    let is_memory_low = conns.env.context.shared.memory.is_low();
    let session = conns.open_session(key);
    let by_role = session.client.quotas().subscription_bytes.map(|bytes| (bytes, Limited::Quota));
    let by_memory = (is_memory_low && session.client.integration.is_none())
        .then_some((LOW_MEMORY_SUBSCRIPTION_BYTES, Limited::Memory));
    let (bytes, limit) = by_role.into_iter().chain(by_memory).min_by_key(|(bytes, _)| *bytes)?;
    let used = session
        .subscriptions
        .iter()
        .flatten()
        .map(|subscription| subscription_bytes(&subscription.filter))
        .chain(requested.filter(|filter| session.place_of(filter).is_none()).map(subscription_bytes))
        .sum();
    Some((bytes.saturating_sub(used), limit))
}
