//! Queries by which the admin threads of the nodes ask each other. Questions and answers are JSON documents.

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

/// A query to the hub, which has the link to the other nodes.
#[derive(Debug)]
pub enum NodesQuery {
    /// Receive the questions of all nodes from now on.
    Listen {
        /// Channel for the reply.
        reply: oneshot::Sender<mpsc::Receiver<(AskedBy, Bytes)>>,
    },
    /// Ask the members of the cluster, this node included.
    Ask {
        /// Ask only this node.
        only: Option<u64>,
        /// The question.
        question: Bytes,
        /// Channel for the reply.
        reply: oneshot::Sender<NodeAnswers<Bytes>>,
    },
    /// Answer a question.
    Answer {
        /// Its return address.
        to: AskedBy,
        /// The answer; empty if this node has none.
        answer: Bytes,
    },
}

/// Return address of a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AskedBy {
    /// The node that asks.
    pub node: u64,
    /// Number of the question there.
    pub number: u64,
}

/// The answers of the nodes to one question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAnswers<T> {
    /// Number and answer of each node that has answered.
    pub answers: Vec<(u64, T)>,
    /// Members that have not answered.
    pub missing: Vec<u64>,
}
