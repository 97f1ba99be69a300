//! The cursors of sessions and shared subscriptions, as the session groups know them.

use holdfast_node_access::{
    Action, CredentialId, Principal, Proof, Rights, SecurityContext, Subject, SubjectUser,
};
use holdfast_node_api::answer::{Client, DeliveryState};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_channel::query::status::{CursorSubscription, SessionCursor};
use holdfast_node_state::session::record::SessionRecord;
use holdfast_node_state::session::{Share, position};
use serde::{Deserialize, Serialize};

use super::clients::client;
use crate::credentials;
use crate::groups::table::Groups;

/// A session as its group knows it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RecordedSession {
    pub(crate) client: Client,
    pub(crate) will_topic: Option<String>,
    /// The cursor, without the rights.
    pub(crate) cursor: SessionCursor,
    /// Lasting name of the client that the session belongs to.
    pub(crate) subject: String,
}

/// A session with its committed cursor. With a topic it has only the subscriptions that match.
pub(super) fn session(groups: &Groups, record: &SessionRecord, topic: Option<&str>) -> RecordedSession {
    let window = &record.window;
    let wanted = record.subscriptions.iter().filter(|one| SessionCursor::includes(&one.filter, topic));
    let subscriptions = wanted.take(SessionCursor::SUBSCRIPTIONS_MAX).map(|one| {
        let mut replays = window.retained_replays.iter().filter(|replay| replay.filter == one.filter);
        CursorSubscription {
            filter: one.filter.clone(),
            options: u8::try_from(one.options).unwrap_or_default(),
            starts: one.starts.to_dense_in(groups.route),
            replayed_from: Some(one.replayed_from.clone()).filter(|from| !from.is_empty()),
            replayed_to: replays.find_map(|replay| replay.log.parse().ok()),
        }
    });
    let flights = topic.iter().flat_map(|_| &window.flights);
    let misses_qos0 = record.core.misses_qos0(groups.queues_qos0);
    let cursor = SessionCursor {
        subscriptions: subscriptions.collect(),
        // A session has no position in a partition that was opened while it was away, and maybe sealed too. The starts apply there.
        next: groups.sessions(&record.core.client_id).positions(record).to_dense(groups.route.partitions()),
        qos0_from: if misses_qos0 { vec![u64::MAX; groups.route.partitions().into()] } else { Vec::new() },
        flights: flights.filter_map(|one| Some((u16::try_from(one.partition).ok()?, one.offset))).collect(),
        shared_flights: window.flights.iter().filter(|one| one.share.is_some() && one.qos < 2).count() as u64,
        publisher: Some(groups.meta().publisher(&record.core.client_id)),
        allowed: None,
    };
    let will_topic = record.core.will.as_ref().map(|will| will.topic.clone());
    let mut session = RecordedSession {
        client: client(record, groups, &groups.ends()),
        will_topic,
        cursor,
        subject: record.core.username.clone(),
    };
    if Fault::StatusOmitsFlights.is_in(groups.fault) {
        session.client.inflight = 0;
        session.cursor.flights.clear();
    }
    session
}

/// State of a message in a shared subscription, and the next offset that it dispatches in that partition.
pub(super) fn share(share: &Share, message: HistoryPosition) -> Option<(DeliveryState, u64)> {
    let (window, partition) = (&share.window, u32::from(message.partition));
    let next = position(&window.next, partition)?;
    let is_assigned =
        window.assignments.iter().any(|one| (one.partition, one.offset) == (partition, message.offset));
    Some((DeliveryState::of(is_assigned, message.offset, next), next))
}

/// The roles of the credential that a subject names, if it exists and has no rules of its own.
/// This node leads the group of the credential.
pub(super) fn roles(groups: &Groups, subject: &str) -> Option<Vec<Box<str>>> {
    let (id, created) = CredentialId::from_subject(subject)?;
    Some(
        credentials::find(groups, &id)
            .filter(|found| found.created == created && found.credential.rules.is_none())?
            .credential
            .roles,
    )
}

/// Whether the client of a session may read a topic by the rules of now; `None` if only its provider or listener knows.
/// `roles` are those of its credential.
pub(crate) fn is_allowed(
    groups: &Groups,
    session: &RecordedSession,
    roles: Option<Vec<Box<str>>>,
    topic: &str,
) -> Option<bool> {
    let Some(policy) = groups.leaders.shared().policy() else { return Some(true) };
    let subject = Subject::parse(&session.subject);
    let client_id = policy.client_id_in_rules(&session.client.client_id, subject.name());
    let client = Principal { proof: Proof::Session, ..Principal::anonymous(client_id.into()) };
    let user = subject.name().map(Into::into);
    let client = match subject.user {
        SubjectUser::Credential(_) => Principal { user, rights: Rights::Roles(roles?.into()), ..client },
        SubjectUser::Imported(_) | SubjectUser::Provider(_) => return None,
        _ if policy.listeners().iter().any(|listener| listener.acl.is_some()) => return None,
        // A listener's own `allow_anonymous` may have admitted it.
        SubjectUser::Anonymous if policy.lacks_anonymous_role() && policy.has_listener_rules() => {
            return None;
        }
        SubjectUser::Anonymous | SubjectUser::File { .. } => Principal { user, ..client },
    };
    SecurityContext::new(&policy, client).ok().map(|context| context.decide(Action::Subscribe, topic))
}
