//! Questions about state that only one node has in its memory. The node that serves a request asks the others.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;

use bytes::Bytes;
use holdfast_node_api::answer::Subscription;
use holdfast_node_api::page::Page;
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_channel::capture::Recording;
use holdfast_node_channel::client_log::ClientLogEvent;
use holdfast_node_channel::dropped_deliveries::FoundDrops;
use holdfast_node_channel::planned_access::{HarmedConnections, PlannedCredentials};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::backup::BackupPart;
use holdfast_node_channel::query::nodes::{NodeAnswers, NodesQuery};
use holdfast_node_channel::query::status::{ConnectionStatus, CursorQuestion};
use holdfast_node_channel::query::subscription::UnrecordedSearch;
use holdfast_node_channel::reconnects::ConnectCount;
use holdfast_node_channel::topic_rates::{TopicsAnswer, TopicsQuestion};
use holdfast_node_config::NodeDescription;
use holdfast_node_integration::status::Status;
use holdfast_node_integration::topic_rules::Refusals;
use holdfast_node_state::access::AccessChange;
use holdfast_node_state::session::op::{SubscriptionChange, SubscriptionOutcome};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::answers::{DroppedFor, NodeFiles, NodeRefusals, RefusedPublisher, TestState};
use super::state::ApiState;
use crate::http::problem::Problem;
use crate::monitor::{ClientStep, ClusterStep, HistoryQuestion, MonitorReport};

/// A question to a node. Its JSON form goes over the link. A node that does not know a question counts as missing.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NodeQuestion {
    /// Its settings and listeners.
    Description(#[serde(skip)] Typed<(), NodeDescription>),
    /// The clients that it has refused.
    Refusals(Typed<RefusalsQuestion, NodeRefusals>),
    /// Change a subscription of a client that is connected to it.
    ChangeSubscription(Typed<SubscriptionChange, SubscriptionOutcome>),
    /// Levels of the tree of topics, as the node has counted them.
    Topics(Typed<TopicsQuestion, TopicsAnswer>),
    /// Number of its subscribers of each topic.
    Subscribers(Typed<Vec<String>, Vec<u64>>),
    /// Messages of an interval that match each Topic Filter.
    Arriving(Typed<Vec<String>, Vec<Option<u64>>>),
    /// Rates and events that are newer than the last report of each node.
    Monitor(Typed<BTreeMap<u64, u64>, MonitorReport>),
    /// The status of those clients that are connected to it.
    Connections(Typed<ConnectionsQuestion, Vec<ConnectionStatus>>),
    /// The events of a client.
    ClientEvents(Typed<String, Vec<ClientLogEvent>>),
    /// The steps of a client, which it samples from now on.
    ClientSteps(Typed<StepsQuestion, Vec<ClientStep>>),
    /// The subscriptions that only its workers know.
    Subscriptions(Typed<UnrecordedSearch, Page<Subscription>>),
    /// Its status of one integration, or of all.
    IntegrationStatus(Typed<Option<String>, BTreeMap<String, Status>>),
    /// The result of a test of an integration. It begins once for each `id`.
    TestIntegration(Typed<RemoteTest, TestState>),
    /// Its files in `integrations.dir`, and its addresses.
    IntegrationFiles(#[serde(skip)] Typed<(), NodeFiles>),
    /// The number of its connections that a change of access would close. Only a node of 0.7.0 asks it.
    ClosedBy(Typed<PlannedChange, u64>),
    /// Its connections that many changes together would close or restrict.
    Harmed(Typed<PlannedAccess, HarmedConnections>),
    /// The enabled providers that it cannot use, or whether it could use this document of one.
    UnusableProviders(Typed<Option<String>, BTreeMap<String, String>>),
    /// The clients whose messages were dropped for this cause.
    Drops(Typed<String, Vec<DroppedFor>>),
    /// The MQTT 3.x clients that it has recently disconnected for a refused message.
    RefusedPublishers(#[serde(skip)] Typed<(), Vec<RefusedPublisher>>),
    /// The messages that each topic rule has refused.
    TopicRuleRefusals(#[serde(skip)] Typed<(), BTreeMap<String, Refusals>>),
    /// Which of these clients have passed a message without a successful delivery.
    DroppedDeliveries(Typed<DeliveriesQuestion, FoundDrops>),
    /// Client ids of publishers whose sessions have ended.
    Publishers(Typed<BTreeSet<u64>, Vec<(u64, String)>>),
    /// Stored rates.
    History(Typed<HistoryQuestion, Vec<ClusterStep>>),
    /// Connects and takeovers of one client id, or of those with the most.
    Reconnects(Typed<Option<String>, Vec<(String, ConnectCount)>>),
    /// The mistakes in its settings and their files as they are on disk now.
    SettingsMistakes(#[serde(skip)] Typed<(), Vec<String>>),
    /// A piece of a backup. The answer is no JSON, so only [`ApiState::ask_for_bytes`] can ask it.
    BackupPiece(PieceQuestion),
    /// Disconnect some of its clients. The answer is their number.
    MoveClients(Typed<ClientMove, u64>),
    /// Its recording of a client id, after an action.
    Capture(Typed<CaptureQuestion, Option<Recording>>),
}

/// The input of a question, and the type of its answer. Only the input goes over the link, unless it is skipped.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Typed<Input, Answer> {
    pub(crate) input: Input,
    pub(crate) answer: PhantomData<Answer>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RefusalsQuestion {
    /// Whether the node empties its list.
    pub(crate) forget: bool,
    pub(crate) contains: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ConnectionsQuestion {
    /// Each client id comes with the number of its node.
    pub(crate) clients: Vec<(String, u64)>,
    pub(crate) cursor: Option<CursorQuestion>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StepsQuestion {
    pub(crate) client_id: String,
    /// The count of the node that asks.
    pub(crate) waiting: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct DeliveriesQuestion {
    pub(crate) client_ids: Vec<String>,
    pub(crate) message: HistoryPosition,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CaptureQuestion {
    pub(crate) client_id: String,
    pub(crate) action: CaptureAction,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RemoteTest {
    pub(crate) id: u64,
    pub(crate) test: TestQuestion,
}

/// The test of an integration.
#[derive(Clone, Debug, Serialize, Deserialize)]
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
    pub(crate) rows: Vec<AccessChange>,
    pub(crate) credentials: PlannedCredentials,
}

/// A variant of [`NodeQuestion`], such as `NodeQuestion::Drops`.
type Variant<Input, Answer> = fn(Typed<Input, Answer>) -> NodeQuestion;

impl ApiState {
    /// Asks all members, this node included. Answers and missing nodes are in the order of their numbers.
    ///
    /// # Errors
    /// [`Problem`] with status 503 if the broker of this node does not answer, or if an answer cannot be decoded.
    pub(crate) async fn ask_nodes<Input, Answer: DeserializeOwned>(
        &self,
        question: Variant<Input, Answer>,
        input: Input,
    ) -> Result<NodeAnswers<Answer>, Problem> {
        self.ask_members(None, question, input).await
    }

    /// Like [`ApiState::ask_nodes`]; with `only` it asks just this node.
    pub(crate) async fn ask_members<Input, Answer: DeserializeOwned>(
        &self,
        only: Option<u64>,
        question: Variant<Input, Answer>,
        input: Input,
    ) -> Result<NodeAnswers<Answer>, Problem> {
        let found = self.ask_for_bytes(only, question(Typed { input, answer: PhantomData })).await?;
        let (mut answers, mut missing) = (Vec::new(), found.missing);
        for (node, json) in found.answers {
            let answer = serde_json::from_slice(&json).map_err(|cause| {
                tracing::error!(node, expected = type_name::<Answer>(), "cannot decode an answer: {cause}");
                Problem::unavailable(&format!(
                    "the response of node {} cannot be decoded",
                    self.name_of(node)
                ))
            })?;
            answers.push((node, answer));
        }
        answers.sort_by_key(|(node, _)| *node);
        missing.sort_unstable();
        Ok(NodeAnswers { answers, missing })
    }

    /// Returns the answers as they come from the link.
    pub(crate) async fn ask_for_bytes(
        &self,
        only: Option<u64>,
        question: NodeQuestion,
    ) -> Result<NodeAnswers<Bytes>, Problem> {
        let question = serde_json::to_vec(&question).expect("a question is plain data").into();
        self.ask(|reply| Query::Nodes(NodesQuery::Ask { only, question, reply })).await
    }
}
