//! The cursors of sessions and shared subscriptions, as the session groups know them.

use crate::access::{Action, CredentialId, Principal, Proof, Rights, SecurityContext};
use crate::admin::{Client, CursorSubscription, DeliveryState, SessionCursor, SessionStatus};
use crate::history::HistoryPosition;
use crate::hub::credentials;
use crate::hub::groups::Groups;
use crate::state::session::position;
use crate::state::session::record::SessionRecord;

/// A session with its committed cursor. With a topic it has only the subscriptions that match.
pub(super) fn session(
    groups: &Groups,
    record: &SessionRecord,
    client: Client,
    topic: Option<&str>,
) -> SessionStatus {
    let (window, partitions) = (&record.window, groups.route.partitions());
    let wanted = record.subscriptions.iter().filter(|one| SessionCursor::includes(&one.filter, topic));
    let subscriptions = wanted.take(SessionCursor::SUBSCRIPTIONS_MAX).map(|one| {
        let mut replays = window.retained_replays.iter().filter(|replay| replay.filter == one.filter);
        CursorSubscription {
            filter: one.filter.clone(),
            options: u8::try_from(one.options).unwrap_or_default(),
            starts: one.starts.to_dense(partitions),
            replayed_from: Some(one.replayed_from.clone()).filter(|from| !from.is_empty()),
            replayed_to: replays.find_map(|replay| replay.log.parse().ok()),
        }
    });
    let flights = topic.iter().flat_map(|_| &window.flights);
    let cursor = SessionCursor {
        subscriptions: subscriptions.collect(),
        next: groups.sessions(&record.core.client_id).positions(record).to_dense(partitions),
        flights: flights.filter_map(|one| Some((u16::try_from(one.partition).ok()?, one.offset))).collect(),
        allowed: topic.and_then(|topic| is_allowed(groups, record, topic)),
    };
    let will_topic = record.core.will.as_ref().map(|will| will.topic.clone());
    SessionStatus { client, will_topic, connection: None, cursor }
}

/// State of a message in a shared subscription, and the next offset that it dispatches in that partition.
pub(super) fn share(groups: &Groups, name: &str, message: HistoryPosition) -> Option<(DeliveryState, u64)> {
    let (window, partition) = (&groups.sessions(name).share(name)?.window, u32::from(message.partition));
    let next = position(&window.next, partition)?;
    let is_assigned =
        window.assignments.iter().any(|one| (one.partition, one.offset) == (partition, message.offset));
    Some((DeliveryState::of(is_assigned, message.offset, next), next))
}

/// Whether the client of a session may read a topic by the rules of now; `None` if only its authentication provider knows.
fn is_allowed(groups: &Groups, record: &SessionRecord, topic: &str) -> Option<bool> {
    let Some(policy) = groups.leaders.shared().policy() else { return Some(true) };
    let subject = &record.core.username;
    let client =
        Principal { proof: Proof::Session, ..Principal::anonymous(record.core.client_id.as_str().into()) };
    let client = match CredentialId::from_subject(subject) {
        Some((id, created)) => {
            let found = credentials::find(groups, &id).filter(|found| found.created == created);
            let rights = Rights::Roles(found?.credential.roles.into());
            Principal { user: id.user, rights, ..client }
        }
        None if subject.starts_with("provider:") => return None,
        None if subject.is_empty() => client,
        None => Principal { user: Some(subject.as_str().into()), ..client },
    };
    SecurityContext::new(&policy, client).ok().map(|context| context.decide(Action::Subscribe, topic))
}
