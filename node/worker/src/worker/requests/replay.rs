//! The User Property `holdfast-from` of SUBSCRIBE: the log is replayed from there on before newer messages come.

use std::sync::Arc;

use holdfast_codec::{Property, ReasonCode, Subscribe};
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_session::Subscription;

use crate::worker::connection::connections::Connections;
use crate::worker::delivery::may_replay;
use crate::worker::reports::drop_samples;

/// Name of the property.
const FROM: &str = "holdfast-from";
/// Longest value. Every subscription keeps its own. Unit: bytes.
const VALUE_MAX: usize = 64;
/// Replays of the log that a session may have at a time.
pub(super) const REPLAYS_MAX: usize = 16;

/// The value of the property, if the client may replay; `None` without one.
///
/// # Errors
/// The reason to refuse the subscriptions.
pub(super) fn allowed_start(
    conns: &mut Connections,
    key: ConnectionKey,
    packet: &Subscribe<'_>,
) -> Result<Option<Arc<String>>, ReasonCode> {
    let Some(start) = requested_start(packet, conns.env.now.group)? else { return Ok(None) };
    if !conns.env.settings.replay {
        return Err(ReasonCode::ImplementationSpecificError);
    }
    let mut open = conns.open_at(key.slot).ok_or(ReasonCode::NotAuthorized)?;
    if !may_replay(open.session) {
        drop_samples::note_refused_replay(&mut open);
        return Err(ReasonCode::NotAuthorized);
    }
    Ok(Some(Arc::new(start.into())))
}

/// The value of the property; `None` without one.
///
/// # Errors
/// The reason to refuse the subscriptions if the value is not valid, or given twice. `now` is in ms since 1970.
fn requested_start(packet: &Subscribe<'_>, now: u64) -> Result<Option<Box<str>>, ReasonCode> {
    let values = packet.user_properties.iter().filter_map(|property| match property {
        Property::UserProperty(FROM, value) => Some(Box::from(value)),
        _ => None,
    });
    let values: Vec<Box<str>> = values.collect();
    match &values[..] {
        [] => Ok(None),
        [value] if value.len() <= VALUE_MAX && HistoryPosition::parse_start(value, now).is_some() => {
            Ok(Some(value.clone()))
        }
        _ => Err(ReasonCode::ImplementationSpecificError),
    }
}

/// Position after which the log is replayed for a subscription. `None`: there is nothing to replay, or it was replayed from the
/// same value before. `old` is the subscription that is replaced, and `durable` whether its session lasts.
pub(super) fn replay_start(
    subscription: &mut Subscription,
    old: Option<&Subscription>,
    durable: bool,
    now: u64,
) -> Option<HistoryPosition> {
    let last = old.filter(|old| old.starts.is_some()).and_then(|old| old.replayed_from.clone());
    match &subscription.replayed_from {
        None => {
            subscription.replayed_from = last;
            None
        }
        same if durable && *same == last => None,
        Some(value) => HistoryPosition::parse_start(value, now),
    }
}
