//! Questions about state that only one node has in its memory. The node that serves a request asks the others.

use std::collections::BTreeMap;

use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_channel::planned_access::PlannedCredentials;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::backup::BackupPart;
use holdfast_node_channel::query::nodes::{NodeAnswers, NodesQuery};
use holdfast_node_channel::query::status::CursorQuestion;
use holdfast_node_channel::query::subscription::UnrecordedSearch;
use holdfast_node_channel::topic_rates::TopicsQuestion;
use holdfast_node_state::session::op::SubscriptionChange;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::state::ApiState;
use crate::http::problem::Problem;

/// A question to a node. Its JSON form goes over the link. A node that does not know a question counts as missing.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NodeQuestion {
    /// Its settings and listeners.
    Description,
    /// The clients that it has refused. It empties the list with `forget`.
    Refusals { forget: bool, contains: Option<String> },
    /// Change a subscription of a client that is connected to it.
    ChangeSubscription(SubscriptionChange),
    /// Levels of the tree of topics, as the node has counted them.
    Topics(TopicsQuestion),
    /// Number of its subscribers of each topic.
    Subscribers(Vec<String>),
    /// Messages of an interval that match each Topic Filter.
    Arriving(Vec<String>),
    /// Rates and events that are newer than the last report of each node.
    Monitor(BTreeMap<u64, u64>),
    /// The status of those clients that are connected to it. Each client id comes with the number of its node.
    Connections { clients: Vec<(String, u64)>, cursor: Option<CursorQuestion> },
    /// The events of a client.
    ClientEvents(String),
    /// The steps of a client, which it samples from now on. `waiting` is the count of the node that asks.
    ClientSteps { client_id: String, waiting: Option<u64> },
    /// The subscriptions that only its workers know.
    Subscriptions(UnrecordedSearch),
    /// Its status of one integration, or of all.
    IntegrationStatus(Option<String>),
    /// The result of a test of an integration. It begins once for each `id`.
    TestIntegration { id: u64, test: TestQuestion },
    /// Its files in `integrations.dir`, and its addresses.
    IntegrationFiles,
    /// The number of its connections that a change of access would close.
    ClosedBy(PlannedChange),
    /// Its connections that many changes together would close or restrict.
    Harmed(PlannedAccess),
    /// The enabled providers that it cannot use, or whether it could use this document of one.
    UnusableProviders(Option<String>),
    /// The clients whose messages were dropped for this cause.
    Drops(String),
    /// The MQTT 3.x clients that it has recently disconnected for a refused message.
    RefusedPublishers,
    /// The messages that each topic rule has refused.
    TopicRuleRefusals,
    /// Which of these clients have passed a message without a successful delivery.
    DroppedDeliveries { client_ids: Vec<String>, message: HistoryPosition },
    /// Client ids of publishers whose sessions have ended.
    Publishers(std::collections::BTreeSet<u64>),
    /// Stored rates.
    History(crate::monitor::HistoryQuestion),
    /// Connects and takeovers of one client id, or of those with the most.
    Reconnects(Option<String>),
    /// The mistakes in its settings and their files as they are on disk now.
    SettingsMistakes,
    /// A piece of a backup. The answer is no JSON.
    BackupPiece(PieceQuestion),
    /// Disconnect some of its clients.
    MoveClients(ClientMove),
    /// Its recording of a client id, after an action.
    Capture { client_id: String, action: CaptureAction },
}

/// The test of an integration.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TestQuestion {
    pub(crate) name: String,
    /// `None`: the saved ones.
    pub(crate) settings: Option<serde_json::Map<String, serde_json::Value>>,
    /// Whether it also sends a message.
    pub(crate) send: bool,
}

/// Asks for one piece of the groups that another node relays.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PieceQuestion {
    /// A random number, which is the same for all pieces of a stream.
    pub(crate) stream: u64,
    /// The number of the piece, from 0.
    pub(crate) piece: u64,
    pub(crate) part: BackupPart,
    pub(crate) ids: Option<Vec<u32>>,
}

/// An action on a packet capture. Times are group time, ms since 1970.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CaptureAction {
    /// Replace the last capture with a new one.
    Start { from: u64, until: u64 },
    /// End it early.
    Stop { until: u64 },
    /// Return its packets, except the first ones of each node.
    Read { skipped: BTreeMap<u64, usize> },
}

/// Clients to disconnect.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientMove {
    /// Their number.
    #[schema(maximum = 10_000)]
    pub(crate) count: u64,
    /// Leave the clients alone that have been connected for fewer milliseconds.
    #[serde(default)]
    pub(crate) age_min_ms: u64,
    /// Let the node refuse new clients, and report that it is not ready, for ten seconds.
    #[serde(default)]
    pub(crate) refuse_new: bool,
}

/// A request that would change access.
#[derive(Debug, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PlannedChange {
    /// Its path below `/api/v1/access/`.
    #[schema(example = "providers/tokens")]
    pub(crate) path: String,
    /// The body of its PUT or PATCH. Without one it is a DELETE.
    pub(crate) body: Option<serde_json::Value>,
}

/// Changes of access that are checked, and not made yet.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PlannedAccess {
    pub(crate) rows: Vec<PlannedRow>,
    pub(crate) credentials: PlannedCredentials,
}

/// The fields of an `AccessChange`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PlannedRow {
    pub(crate) kind: i32,
    pub(crate) name: String,
    pub(crate) document: Option<String>,
}

impl ApiState {
    /// Asks all members, this node included. Answers and missing nodes are in the order of their numbers.
    ///
    /// # Errors
    /// [`Problem`] with status 503 if the broker of this node does not answer.
    pub(crate) async fn ask_nodes<T: DeserializeOwned>(
        &self,
        question: &NodeQuestion,
    ) -> Result<NodeAnswers<T>, Problem> {
        self.ask_members(None, question).await
    }

    /// Like [`ApiState::ask_nodes`]; with `only` it asks just this node.
    pub(crate) async fn ask_members<T: DeserializeOwned>(
        &self,
        only: Option<u64>,
        question: &NodeQuestion,
    ) -> Result<NodeAnswers<T>, Problem> {
        let question = serde_json::to_vec(question).expect("a question is plain data").into();
        let found = self.ask(|reply| Query::Nodes(NodesQuery::Ask { only, question, reply })).await?;
        let (mut answers, mut missing) = (Vec::new(), found.missing);
        for (node, json) in found.answers {
            match serde_json::from_slice(&json) {
                Ok(answer) => answers.push((node, answer)),
                Err(_) => missing.push(node),
            }
        }
        answers.sort_by_key(|(node, _)| *node);
        missing.sort_unstable();
        Ok(NodeAnswers { answers, missing })
    }
}
