//! Answers of this node to the questions of all nodes. The node that asks has checked the rights of its requester.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_node_channel::history::HistoryRequest;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::integration::IntegrationQuery;
use holdfast_node_channel::query::nodes::NodesQuery;
use holdfast_node_channel::query::status::StatusQuery;
use serde::Serialize;

use crate::access::{refusals, unusable_providers};
use crate::clients::{actions, capture, drops, refused_publishers};
use crate::cluster::backup::relay::Sources;
use crate::cluster::client_moves;
use crate::context::files::FileReader;
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::harm;
use crate::http::problem::Problem;
use crate::integrations::{RemoteTests, local_files, test_here};

/// Time between two attempts to reach a hub that does not run yet.
const RETRY: Duration = Duration::from_millis(100);

/// Answers questions. It never returns.
pub(crate) async fn serve(api: Arc<ApiState>) {
    let sources = Arc::new(Sources::default());
    let tests = Arc::new(RemoteTests::default());
    loop {
        if let Ok(mut questions) = api.ask(|reply| Query::Nodes(NodesQuery::Listen { reply })).await {
            while let Some((to, question)) = questions.recv().await {
                let api = Arc::clone(&api);
                let sources = Arc::clone(&sources);
                let tests = Arc::clone(&tests);
                tokio::spawn(async move {
                    let answer = match serde_json::from_slice(&question) {
                        Ok(question) => answer(&api, &sources, &tests, question).await.unwrap_or_default(),
                        Err(cause) => {
                            tracing::warn!(node = to.node, "cannot decode a question: {cause}");
                            Bytes::new()
                        }
                    };
                    (api.broker.send)(Query::Nodes(NodesQuery::Answer { to, answer }));
                });
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn answer(
    api: &Arc<ApiState>,
    sources: &Arc<Sources>,
    tests: &Arc<RemoteTests>,
    question: NodeQuestion,
) -> Result<Bytes, Problem> {
    use NodeQuestion::*;
    Ok(match question {
        Arriving(q) => json(q.answer, &api.read(|reply| HistoryRequest::Arriving(q.input, reply)).await?),
        Monitor(q) => json(q.answer, &api.monitor.report(&q.input)),
        Connections(q) => json(q.answer, &api.local_connections(q.input.clients, q.input.cursor).await?),
        ClientEvents(q) => {
            let log = api.ask(|reply| Query::Status(StatusQuery::ClientLog { reply })).await?;
            json(q.answer, &log.of(&q.input))
        }
        ClientSteps(q) => {
            let state = &mut *api.monitor.state();
            state.clients.request(&q.input.client_id, q.input.waiting, state.sample.time);
            json(q.answer, &state.clients.steps(&q.input.client_id))
        }
        Subscriptions(q) => {
            let query = |reply| Query::Status(StatusQuery::Subscriptions { search: q.input, reply });
            json(q.answer, &api.ask(query).await?)
        }
        Reconnects(q) => json(q.answer, &api.shared().await?.reconnects.report(q.input.as_deref())),
        Capture(q) => json(q.answer, &capture::act_here(api, &q.input.client_id, q.input.action).await?),
        Drops(q) => json(q.answer, &drops::of_this_node(api, &q.input).await?),
        RefusedPublishers(q) => json(q.answer, &refused_publishers::of_this_node(api).await?),
        TopicRuleRefusals(q) => json(q.answer, &api.shared().await?.topic_rules.get().refusals()),
        DroppedDeliveries(q) => {
            json(q.answer, &api.shared().await?.dropped_deliveries.find(&q.input.client_ids, q.input.message))
        }
        Publishers(q) => json(q.answer, &api.shared().await?.client_log.publisher_names(q.input)),
        History(q) => json(q.answer, &api.monitor.history(q.input).await),
        Description(q) => json(q.answer, &api.node.get()?.description),
        Refusals(q) => json(q.answer, &refusals::of_this_node(api, q.input).await?),
        ChangeSubscription(q) => json(q.answer, &actions::change_here(api, q.input).await?),
        Topics(q) => json(q.answer, &api.read(|reply| HistoryRequest::Topics(q.input, reply)).await?),
        IntegrationStatus(q) => {
            let query = |reply| Query::Integration(IntegrationQuery::Status { name: q.input, reply });
            json(q.answer, &api.ask(query).await?)
        }
        ClosedBy(q) => json(q.answer, &harm::closed_here(api, q.input).await?),
        Harmed(q) => json(q.answer, &harm::of_this_node(api, q.input).await?),
        UnusableProviders(q) => json(q.answer, &unusable_providers::of_this_node(api, q.input).await?),
        MoveClients(q) => json(q.answer, &client_moves::move_here(api, q.input).await?),
        SettingsMistakes(q) => {
            static READER: FileReader = FileReader::new();
            let node = api.node.get()?;
            let (find, sources) = (node.find_mistakes, node.config.sources.clone());
            json(q.answer, &READER.read(api, move || find(&sources)).await?)
        }
        BackupPiece(question) => sources.answer(api, question).await,
        TestIntegration(q) => {
            let api = Arc::clone(api);
            json(
                q.answer,
                &tests.answer(q.input.id, async move { test_here(&api, q.input.test).await }).await,
            )
        }
        IntegrationFiles(q) => json(q.answer, &local_files(api)),
        Subscribers(q) => {
            json(q.answer, &api.ask(|reply| Query::Subscribers { topics: q.input, reply }).await?)
        }
    })
}

/// Encodes an answer, which must have the type that its question names.
fn json<Answer: Serialize>(_: PhantomData<Answer>, answer: &Answer) -> Bytes {
    serde_json::to_vec(answer).expect("an answer is plain data").into()
}
