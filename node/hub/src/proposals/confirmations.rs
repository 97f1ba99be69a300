//! Changes of access control that somebody waits for until they are in force: operators here, and other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_log::{GroupId, NodeId};
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_channel::query::{ChangeReply, ChangeResult};

/// Time after which an operator is told which nodes have not confirmed.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// A request of `node` to be told when a change is in force on this node.
#[derive(Clone, Copy, Debug)]
struct Wait {
    node: NodeId,
    /// Number of the request on that node.
    request: u64,
    group: GroupId,
    version: u64,
    /// Number of the change for the workers; `None`: it is not applied yet.
    number: Option<u64>,
}

/// How an operator is answered.
#[derive(Debug)]
pub(crate) struct ChangeAnswer {
    /// When the change is in force on all nodes, or as soon as it is committed.
    pub(crate) confirm: bool,
    pub(crate) reply: ChangeReply,
}

impl ChangeAnswer {
    pub(crate) fn send(self, result: ChangeResult) {
        // The receiver may have given up.
        let _ = self.reply.send(result);
    }
}

/// An operator who waits.
#[derive(Debug)]
struct Request {
    reply: ChangeReply,
    version: u64,
    /// Nodes that have not confirmed.
    pending: BTreeSet<NodeId>,
    deadline: Duration,
}

/// A change is in force on this node, and `node` has asked for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Confirmed {
    pub(crate) node: NodeId,
    pub(crate) request: u64,
}

/// All that wait.
#[derive(Debug, Default)]
pub(crate) struct Confirmations {
    waits: Vec<Wait>,
    requests: BTreeMap<u64, Request>,
    last_request: u64,
}

impl Confirmations {
    pub(crate) fn is_idle(&self) -> bool {
        self.waits.is_empty() && self.requests.is_empty()
    }

    /// Lets an operator wait for the confirmation of `nodes`. `version` is that of the changed rows. Returns the number of the request, which they are to be sent.
    pub(crate) fn request(
        &mut self,
        version: u64,
        reply: ChangeReply,
        nodes: BTreeSet<NodeId>,
        now: Duration,
    ) -> u64 {
        self.last_request += 1;
        let deadline = now + CONFIRM_TIMEOUT;
        let request = Request { reply, version, pending: nodes, deadline };
        self.requests.insert(self.last_request, request);
        self.last_request
    }

    /// `node` wants to know when this version of the group's rows is in force here.
    pub(crate) fn wait(&mut self, by: Confirmed, group: GroupId, version: u64) {
        let Confirmed { node, request } = by;
        self.waits.push(Wait { node, request, group, version, number: None });
    }

    /// Removes the waits that are over. `next` is the number of the change with which the workers learn of what is applied
    /// now; `in_force` is the number of the change that all of them use.
    pub(crate) fn take_confirmed(
        &mut self,
        is_known: impl Fn(GroupId, u64) -> bool,
        next: u64,
        in_force: u64,
    ) -> Vec<Confirmed> {
        for wait in self.waits.iter_mut().filter(|wait| wait.number.is_none()) {
            if is_known(wait.group, wait.version) {
                wait.number = Some(next);
            }
        }
        let over = self.waits.extract_if(.., |wait| wait.number.is_some_and(|number| number <= in_force));
        over.map(|wait| Confirmed { node: wait.node, request: wait.request }).collect()
    }

    /// `node` has confirmed a request of this node. The operator is answered after the last one.
    pub(crate) fn confirmed(&mut self, node: NodeId, request: u64) {
        let Some(one) = self.requests.get_mut(&request) else { return };
        one.pending.remove(&node);
        if one.pending.is_empty() {
            self.answer(request);
        }
    }

    /// Answers operators who have waited long enough. `serves`: whether a node has a lease. One without has no clients.
    pub(crate) fn check_deadlines(&mut self, now: Duration, serves: impl Fn(NodeId) -> bool) {
        let mut over = Vec::new();
        for (number, request) in &mut self.requests {
            request.pending.retain(|node| serves(*node));
            if request.pending.is_empty() || now >= request.deadline {
                over.push(*number);
            }
        }
        over.into_iter().for_each(|number| self.answer(number));
    }

    fn answer(&mut self, number: u64) {
        let Some(Request { reply, version, pending, .. }) = self.requests.remove(&number) else { return };
        let pending = pending.into_iter().map(NodeId::get).collect();
        // The receiver may have given up.
        let _ = reply.send(Ok(AccessAnswer { version, pending }));
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    const GROUP: GroupId = GroupId::new(3);

    fn node(number: u64) -> NodeId {
        NodeId::new(number)
    }

    fn request(all: &mut Confirmations, nodes: [u64; 2]) -> (u64, oneshot::Receiver<ChangeResult>) {
        let (reply, answer) = oneshot::channel();
        let nodes = nodes.map(node).into_iter().collect();
        (all.request(7, reply, nodes, Duration::ZERO), answer)
    }

    #[test]
    fn a_change_is_in_force_when_it_is_applied_and_all_workers_use_it() {
        let mut all = Confirmations::default();
        let by = Confirmed { node: node(2), request: 9 };
        all.wait(by, GROUP, 7);
        let at = |known: u64| move |group, version: u64| group == GROUP && version <= known;
        assert_eq!(all.take_confirmed(at(6), 3, 3), []);
        assert_eq!(all.take_confirmed(at(7), 4, 3), [], "its change has number 4");
        assert_eq!(all.take_confirmed(at(9), 6, 3), []);
        assert_eq!(all.take_confirmed(at(9), 6, 4), [by]);
        assert!(all.is_idle());
    }

    #[test]
    fn an_operator_is_answered_after_the_last_node() {
        let mut all = Confirmations::default();
        let (number, mut answer) = request(&mut all, [1, 2]);
        all.confirmed(node(1), number);
        assert!(answer.try_recv().is_err());
        all.confirmed(node(2), number);
        let answer = answer.try_recv().expect("it is answered").expect("it is applied");
        assert_eq!((answer.version, answer.pending.len()), (7, 0));
    }

    #[test]
    fn nodes_that_do_not_confirm_are_named_and_those_without_clients_do_not_count() {
        let mut all = Confirmations::default();
        let (_, mut late) = request(&mut all, [1, 2]);
        let (_, mut dead) = request(&mut all, [3, 4]);
        all.check_deadlines(Duration::from_secs(1), |node| node.get() < 3);
        assert!(late.try_recv().is_err() && dead.try_recv().is_ok());
        all.check_deadlines(CONFIRM_TIMEOUT, |_| true);
        assert_eq!(late.try_recv().expect("it is answered").expect("it is applied").pending, [1, 2]);
    }
}
