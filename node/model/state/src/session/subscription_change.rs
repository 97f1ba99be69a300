//! An operator adds a subscription to a session, or removes one.
//!
//! The session group changes only the session of an absent client. A connection has its subscriptions in memory, so its
//! worker changes them, as after a SUBSCRIBE or UNSUBSCRIBE.

use super::op::{ChangeSubscription, RequestNumber, ShareJoin, Subscribe, SubscriptionOutcome, Unsubscribe};
use super::record::{PendingRetained, SessionRecord, Subscription, retained_wanted};

/// Lowest request number of an operator. It is above those of the last connection, and below that of the session's end.
const FIRST_REQUEST: u64 = 1 << 63;

/// The operations that the client would have proposed for a change.
pub(super) enum ClientOps {
    /// A subscription, and the membership if it is shared.
    Subscribe(Subscribe, Option<Box<ShareJoin>>),
    /// Its removal.
    Unsubscribe(Unsubscribe),
}

/// The operations for a change of this session. `counter` rises with each change in the group.
///
/// # Errors
/// [`SubscriptionOutcome`] for the operator if the session does not change.
pub(super) fn client_ops(
    record: Option<&SessionRecord>,
    op: &ChangeSubscription,
    counter: u64,
) -> Result<ClientOps, SubscriptionOutcome> {
    let record = record.ok_or(SubscriptionOutcome::NoSession)?;
    if let Some(owner) = record.core.owner {
        return Err(SubscriptionOutcome::ConnectedTo(owner.node));
    }
    let (client_id, filter) = (op.change.client_id.clone(), op.change.filter.clone());
    let exists = record.subscriptions.binary_search_by(|one| one.filter.cmp(&filter)).is_ok();
    let (epoch, number) = (record.core.epoch, FIRST_REQUEST + counter);
    let Some(options) = op.change.subscribe_options() else {
        let removal = ClientOps::Unsubscribe(Unsubscribe { client_id, epoch, filters: vec![filter], number });
        return if exists { Ok(removal) } else { Err(SubscriptionOutcome::NoSubscription) };
    };
    if !exists && record.subscriptions.len() as u64 >= op.change.subscriptions_max {
        return Err(SubscriptionOutcome::QuotaExceeded);
    }
    let join = filter.starts_with("$share/").then(|| ShareJoin {
        share: filter.clone(),
        client_id: client_id.clone(),
        incarnation: record.core.incarnation,
        starts: op.starts.iter().collect(),
        at: RequestNumber { epoch, number },
        shards: None,
    });
    let replays = &record.window.retained_replays;
    let is_owed = replays.iter().any(|replay| replay.filter == filter && replay.log.is_empty());
    let owed = (join.is_none() && !is_owed && retained_wanted(options, exists)).then(|| PendingRetained {
        filter: filter.clone(),
        below: op.starts.clone(),
        number: replays.last().map_or(1, |last| last.number + 1),
        ..PendingRetained::default()
    });
    let (options, id, starts) = (options.to_u8().into(), op.change.id.unwrap_or(0), op.starts.clone());
    let subscriptions = vec![Subscription { filter, options, id, starts, ..Subscription::default() }];
    let subscribe = Subscribe { client_id, epoch, subscriptions, owed: owed.into_iter().collect() };
    Ok(ClientOps::Subscribe(subscribe, join.map(Box::new)))
}
