//! Questions of the admin API to other nodes. The hub only passes them on: the admin thread of each node answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::placement::MemberState;
use holdfast_log::NodeId;
use holdfast_node_channel::query::nodes::{AskedBy, NodeAnswers, NodesQuery};
use holdfast_node_state::meta::Meta;
use tokio::sync::{mpsc, oneshot};

use crate::peers::link::Peers;
use crate::peers::peer_message::{NumberedDocument, PeerMessageKind};

/// Time after which a node that has not answered is left out.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Questions that wait for the admin thread, at most.
const QUEUED_MAX: usize = 1_024;

/// Questions that are not answered yet.
pub(crate) struct NodeQuestions {
    /// This node.
    own: NodeId,
    admin: mpsc::Sender<(AskedBy, Bytes)>,
    /// The other end, until the admin thread takes it.
    unclaimed: Option<mpsc::Receiver<(AskedBy, Bytes)>>,
    open: BTreeMap<u64, OpenQuestion>,
    last: u64,
}

struct OpenQuestion {
    waiting: BTreeSet<NodeId>,
    found: NodeAnswers<Bytes>,
    /// Set at the first check.
    deadline: Option<Duration>,
    reply: oneshot::Sender<NodeAnswers<Bytes>>,
}

impl NodeQuestions {
    /// `first`: a random number, so that an answer to an earlier process fits no question.
    pub(crate) fn new(own: NodeId, first: u64) -> Self {
        let (admin, unclaimed) = mpsc::channel(QUEUED_MAX);
        Self { own, admin, unclaimed: Some(unclaimed), open: BTreeMap::new(), last: first / 2 }
    }

    /// Handles a query of the admin thread.
    pub(crate) fn handle(&mut self, query: NodesQuery, meta: &Meta, peers: &mut Peers) {
        match query {
            NodesQuery::Listen { reply } => {
                let questions = self.unclaimed.take().unwrap_or_else(|| {
                    let (admin, questions) = mpsc::channel(QUEUED_MAX);
                    self.admin = admin;
                    questions
                });
                // A receiver that has given up asks again.
                let _ = reply.send(questions);
            }
            NodesQuery::Ask { only, question, reply } => {
                let members = meta.nodes().filter(|(_, row)| row.member_state() != MemberState::Removed);
                let members = members.map(|(node, _)| NodeId::new(node)).chain([self.own]);
                let nodes = members.filter(|node| only.is_none_or(|only| only == node.get()));
                self.ask(nodes.collect(), &question, reply, peers);
            }
            NodesQuery::Answer { to, answer } => self.send_answer(to, answer, peers),
        }
    }

    fn ask(
        &mut self,
        nodes: BTreeSet<NodeId>,
        question: &Bytes,
        reply: oneshot::Sender<NodeAnswers<Bytes>>,
        peers: &mut Peers,
    ) {
        self.last += 1;
        let number = self.last;
        let found = NodeAnswers { answers: Vec::new(), missing: Vec::new() };
        self.open.insert(number, OpenQuestion { waiting: nodes.clone(), found, deadline: None, reply });
        if nodes.is_empty() {
            self.finish(number);
        }
        for node in nodes {
            let asked = NumberedDocument { number, json: question.clone() };
            if node == self.own {
                self.asked(node, asked, peers);
            } else if !peers.is_up(node)
                || peers.is_silent(node)
                || peers.send(node, PeerMessageKind::Question(asked)).is_err()
            {
                self.answered(node, NumberedDocument { number, json: Bytes::new() });
            }
        }
    }

    /// Passes the question of a node, which may be this one, to the admin thread.
    pub(crate) fn asked(&mut self, from: NodeId, question: NumberedDocument, peers: &mut Peers) {
        let by = AskedBy { node: from.get(), number: question.number };
        if self.admin.try_send((by, question.json)).is_err() {
            self.send_answer(by, Bytes::new(), peers);
        }
    }

    fn send_answer(&mut self, to: AskedBy, json: Bytes, peers: &mut Peers) {
        let (node, answer) = (NodeId::new(to.node), NumberedDocument { number: to.number, json });
        if node == self.own {
            return self.answered(node, answer);
        }
        // If the answer is lost, the other node goes on without it.
        let _ = peers.send(node, PeerMessageKind::Answer(answer));
    }

    /// A node has answered. An empty document means that it cannot.
    pub(crate) fn answered(&mut self, node: NodeId, answer: NumberedDocument) {
        let Some(question) = self.open.get_mut(&answer.number) else { return };
        match (question.waiting.remove(&node), answer.json.is_empty()) {
            (true, false) => question.found.answers.push((node.get(), answer.json)),
            (true, true) => question.found.missing.push(node.get()),
            (false, _) => {}
        }
        if question.waiting.is_empty() {
            self.finish(answer.number);
        }
    }

    /// Completes questions that some node has not answered in time.
    pub(crate) fn check_deadlines(&mut self, now: Duration) {
        let mut late = Vec::new();
        for (number, question) in &mut self.open {
            if now >= *question.deadline.get_or_insert(now + WAIT_MAX) {
                late.push(*number);
            }
        }
        late.into_iter().for_each(|number| self.finish(number));
    }

    fn finish(&mut self, number: u64) {
        let Some(OpenQuestion { waiting, mut found, reply, .. }) = self.open.remove(&number) else { return };
        found.missing.extend(waiting.into_iter().map(NodeId::get));
        // The receiver may have given up.
        let _ = reply.send(found);
    }
}
