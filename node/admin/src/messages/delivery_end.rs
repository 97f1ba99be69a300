//! How the delivery of a message has ended that the cursor of a session has passed.
//!
//! Invariant: it counts as acknowledged only if every other end is ruled out.

use holdfast_codec::{Qos, SubscribeOptions};
use holdfast_node_access::{ANONYMOUS_ROLE, Credential, CredentialId};
use holdfast_node_api::answer::Client;
use holdfast_node_base::cluster_time::date_of;
use holdfast_node_base::logged_message::{HistoryPosition, LoggedMessage};
use holdfast_node_channel::dropped_deliveries::{DropCause, FoundDrops};
use holdfast_node_channel::query::nodes::NodeAnswers;
use holdfast_node_channel::query::status::SessionStatus;
use holdfast_node_integration::row::CLIENT_ID_PREFIX;
use holdfast_node_state::access::AccessKind;

use crate::context::nodes::{DeliveriesQuestion, NodeQuestion};
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Bytes of a PUBLISH of MQTT 5.0 beside topic, properties and payload, at least.
const HEADER_BYTES_MIN: usize = 5;

#[derive(Clone, Copy)]
pub(super) enum DeliveryEnd {
    Acknowledged,
    Dropped(DropCause),
    /// The rest of a sentence about the client, which says why.
    Unknown(&'static str),
}

impl DeliveryEnd {
    /// Result and sentence of the step `delivered`.
    pub(super) fn step(self, session: &SessionStatus) -> (Option<bool>, String) {
        let client_id = &session.client.client_id;
        let dropped = match self {
            Self::Acknowledged => {
                return (Some(true), format!("{client_id} has received the message, and acknowledged it."));
            }
            Self::Unknown(rest) => return (None, format!("{client_id} {rest}.")),
            Self::Dropped(DropCause::Refused(code)) => {
                format!(
                    "{client_id} has received the message, and refused it with the reason code 0x{code:02X}."
                )
            }
            Self::Dropped(DropCause::Expired) => {
                format!("The message has expired while it waited for {client_id}.")
            }
            Self::Dropped(DropCause::TooLarge) => match packet_bytes_max(session) {
                Some(bytes) => {
                    format!("The message is larger than the {bytes} bytes that {client_id} accepts.")
                }
                None => format!("The message was dropped, because it was larger than {client_id} accepted."),
            },
        };
        (Some(false), dropped)
    }
}

/// What the nodes remember about the drops of one message.
pub(super) struct Drops(NodeAnswers<FoundDrops>);

impl Drops {
    pub(super) async fn find(
        api: &ApiState,
        client_ids: Vec<String>,
        message: HistoryPosition,
    ) -> Result<Self, Problem> {
        let question = DeliveriesQuestion { client_ids, message };
        api.ask_nodes(NodeQuestion::DroppedDeliveries, question).await.map(Self)
    }

    pub(super) fn has(&self, client_id: &str) -> bool {
        self.cause(client_id).is_some()
    }

    fn cause(&self, client_id: &str) -> Option<DropCause> {
        self.0.answers.iter().find_map(|(_, found)| found.causes.get(client_id).copied())
    }

    /// The end of a message that the cursor has passed. The cursor has only the subscriptions that match it.
    pub(super) async fn end(
        &self,
        api: &ApiState,
        session: &SessionStatus,
        message: &LoggedMessage,
        has_expired: bool,
    ) -> Result<DeliveryEnd, Problem> {
        let end = self.remembered_end(session, message, has_expired);
        // A session never sees a message that it may not read, so no node remembers such a drop.
        if matches!(end, DeliveryEnd::Acknowledged)
            && rights_changed_at(api, &session.client).await? > message.stamp
        {
            return Ok(DeliveryEnd::Unknown(
                "has passed the message. Its user or a role has changed since then, so it may not have been allowed to read it",
            ));
        }
        Ok(end)
    }

    fn remembered_end(
        &self,
        session: &SessionStatus,
        message: &LoggedMessage,
        has_expired: bool,
    ) -> DeliveryEnd {
        let SessionStatus { client, cursor, .. } = session;
        let record = message.record();
        let options =
            cursor.subscriptions.iter().filter_map(|one| SubscribeOptions::from_u8(one.options).ok());
        let qos = options.map(|options| options.qos).max().unwrap_or_default().min(record.qos);
        let size = record.topic.len() + record.properties.len() + record.payload.len() + HEADER_BYTES_MIN;
        let unread_at = self.0.answers.iter().filter_map(|(_, found)| found.unread_at.get(&client.client_id));
        let earliest_drop = unread_at.copied().fold(date_of(message.stamp), u64::max);
        // No other node can have dropped it for a connection that is older.
        let only_node = client.node.filter(|_| date_of(client.since.0) <= earliest_drop);
        let is_complete = |found: &FoundDrops| found.remembers_since <= earliest_drop;
        let is_remembered = match only_node {
            Some(node) => self.0.answers.iter().any(|(id, found)| *id == node && is_complete(found)),
            None => self.0.missing.is_empty() && self.0.answers.iter().all(|(_, found)| is_complete(found)),
        };
        if let Some(cause) = self.cause(&client.client_id) {
            DeliveryEnd::Dropped(cause)
        } else if only_node.is_some() && packet_bytes_max(session).is_some_and(|bytes| size > bytes as usize)
        {
            DeliveryEnd::Dropped(DropCause::TooLarge)
        } else if client.client_id.starts_with(CLIENT_ID_PREFIX) {
            DeliveryEnd::Unknown("has finished the message: it was sent, was skipped, or is a dead letter")
        } else if has_expired {
            DeliveryEnd::Unknown(
                "has passed the message. It has expired, and there is no record of whether it was delivered before",
            )
        } else if qos == Qos::AtMostOnce {
            DeliveryEnd::Unknown(
                "gets the topic with QoS 0: the message was sent or dropped, and has no acknowledgement",
            )
        } else if is_remembered || client.protocol != "5.0" {
            // MQTT 3 has no Maximum Packet Size, and no way to refuse a message.
            DeliveryEnd::Acknowledged
        } else {
            DeliveryEnd::Unknown(
                "has passed the message. It has acknowledged it, unless it refused it or the message was too large; a node has \
                 restarted, does not respond, or no longer remembers that",
            )
        }
    }
}

/// Group time of the last change of a client's stored user or of its roles, ms.
async fn rights_changed_at(api: &ApiState, client: &Client) -> Result<u64, Problem> {
    let mut changed_at = 0;
    let mut roles: Vec<Box<str>> = client.user.is_none().then(|| ANONYMOUS_ROLE.into()).into_iter().collect();
    for id in CredentialId::candidates(client.user.as_deref(), &client.client_id) {
        let Some(row) = api.row(AccessKind::Credential, &id.row_name()).await? else { continue };
        // A session is never older than its user.
        if row.version != row.created {
            changed_at = row.changed.0;
        }
        roles = serde_json::from_str::<Credential>(&row.document).map(|user| user.roles).unwrap_or_default();
        break;
    }
    for role in roles {
        let row = api.row(AccessKind::Role, &role).await?;
        changed_at = changed_at.max(row.map_or(0, |row| row.changed.0));
    }
    Ok(changed_at)
}

fn packet_bytes_max(session: &SessionStatus) -> Option<u32> {
    session.connection.as_ref()?.packet_bytes_max
}
