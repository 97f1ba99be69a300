//! A dead letter that a durable session or an integration has acknowledged is no longer owed.

use holdfast_node_base::routing::Partition;
use holdfast_node_channel::Request;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::dead_letters::LetterQuery;
use holdfast_node_session::{Flight, Session};

/// The request that releases the dead letter of an acknowledged flight. `None`: it is none, or its integration has not delivered it.
pub(crate) fn release_of(flight: &Flight, session: &Session) -> Option<Request> {
    let Flight { partition, offset, takes_letter: true, .. } = *flight else { return None };
    let integration = session.client.integration.as_ref();
    let is_passed = integration.is_some_and(|own| own.assignment.status.take_passed_over(partition, offset));
    let release = || LetterQuery::Release(Partition::new(partition), vec![offset]);
    (!is_passed).then(|| Request::Query(Query::DeadLetters(release())))
}
