//! The leader's side of a pause: it asks all nodes twice, and transfers its groups after the second answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_log::{GroupId, NodeId};
use holdfast_node_feed::message::PauseRequest;

/// Time for both answers of all nodes. After it the transfer begins without them.
const ANSWERS_MAX: Duration = Duration::from_millis(500);

/// The requests of this node. One is open at a time. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct PauseRequests {
    last_number: u64,
    open: Option<OpenRequest>,
}

#[derive(Debug)]
struct OpenRequest {
    /// Term by number of the group.
    terms: BTreeMap<u32, u64>,
    is_repeated: bool,
    /// Nodes that have not answered the last number.
    waiting: BTreeSet<NodeId>,
    deadline: Duration,
}

/// What the leader does next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RequestStep {
    /// It sends this request to all nodes, behind the batches that it has routed.
    Send(PauseRequest),
    /// It transfers the groups.
    Transfer,
}

impl PauseRequests {
    /// Whether a request waits for answers.
    pub(crate) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Whether that request names a group.
    pub(crate) fn names(&self, group: GroupId) -> bool {
        self.open.as_ref().is_some_and(|open| open.terms.contains_key(&group.get()))
    }

    /// Opens a request, which the caller sends to `nodes`.
    pub(crate) fn open(
        &mut self,
        terms: BTreeMap<u32, u64>,
        nodes: BTreeSet<NodeId>,
        now: Duration,
    ) -> PauseRequest {
        self.last_number += 1;
        let request = PauseRequest { number: self.last_number, terms: terms.clone() };
        self.open =
            Some(OpenRequest { terms, is_repeated: false, waiting: nodes, deadline: now + ANSWERS_MAX });
        request
    }

    /// Notes the answer of a node.
    pub(crate) fn answered(&mut self, node: NodeId, number: u64) {
        if let Some(open) = self.open.as_mut().filter(|_| number == self.last_number) {
            open.waiting.remove(&node);
        }
    }

    /// The next step, if it is due. `nodes` are those that can still answer.
    pub(crate) fn next_step(&mut self, nodes: BTreeSet<NodeId>, now: Duration) -> Option<RequestStep> {
        let open = self.open.as_mut()?;
        let is_answered = open.waiting.is_disjoint(&nodes);
        if now >= open.deadline || is_answered && open.is_repeated {
            self.open = None;
            return Some(RequestStep::Transfer);
        }
        if !is_answered {
            return None;
        }
        open.is_repeated = true;
        open.waiting = nodes;
        self.last_number += 1;
        Some(RequestStep::Send(PauseRequest { number: self.last_number, terms: open.terms.clone() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;

    fn nodes(count: u64) -> BTreeSet<NodeId> {
        (1..=count).map(NodeId::new).collect()
    }

    fn answer(requests: &mut PauseRequests, from: BTreeSet<NodeId>, request: &PauseRequest) {
        from.into_iter().for_each(|node| requests.answered(node, request.number));
    }

    #[test]
    fn a_transfer_begins_when_all_nodes_have_answered_twice() {
        let mut requests = PauseRequests::default();
        let first = requests.open([(7, 2)].into(), nodes(3), START);
        answer(&mut requests, nodes(2), &first);
        assert_eq!(requests.next_step(nodes(3), START), None);
        answer(&mut requests, nodes(3), &first);
        let Some(RequestStep::Send(second)) = requests.next_step(nodes(3), START) else {
            panic!("the request is repeated")
        };
        answer(&mut requests, nodes(3), &first);
        assert_eq!(requests.next_step(nodes(3), START), None, "answers to the first request do not count");
        assert!(requests.names(GroupId::new(7)) && !requests.names(GroupId::new(8)));
        answer(&mut requests, nodes(3), &second);
        assert_eq!(requests.next_step(nodes(3), START), Some(RequestStep::Transfer));
        assert!(!requests.is_open());
    }

    #[test]
    fn a_lost_node_is_not_waited_for_and_a_silent_one_until_the_deadline() {
        let mut requests = PauseRequests::default();
        let first = requests.open([(7, 2)].into(), nodes(3), START);
        answer(&mut requests, nodes(2), &first);
        assert!(matches!(requests.next_step(nodes(2), START), Some(RequestStep::Send(_))));
        assert_eq!(requests.next_step(nodes(2), ANSWERS_MAX / 2), None);
        assert_eq!(requests.next_step(nodes(2), ANSWERS_MAX), Some(RequestStep::Transfer));
    }
}
