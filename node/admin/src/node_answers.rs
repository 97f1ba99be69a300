//! Answers of this node to the questions of all nodes. The node that asks has checked the rights of its requester.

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
use crate::clients;
use crate::cluster::backup::relay::Sources;
use crate::context::files::FileReader;
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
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
                        Err(_) => Bytes::new(),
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
    Ok(match question {
        NodeQuestion::Arriving(filters) => {
            json(&api.read(|reply| HistoryRequest::Arriving(filters, reply)).await?)
        }
        NodeQuestion::Monitor(reported) => json(&api.monitor.report(&reported)),
        NodeQuestion::Connections { clients, cursor } => json(&api.local_connections(clients, cursor).await?),
        NodeQuestion::ClientEvents(client_id) => {
            json(&api.ask(|reply| Query::Status(StatusQuery::ClientLog { reply })).await?.of(&client_id))
        }
        NodeQuestion::ClientSteps { client_id, waiting } => {
            let state = &mut *api.monitor.state();
            state.clients.request(&client_id, waiting, state.sample.time);
            json(&state.clients.steps(&client_id))
        }
        NodeQuestion::Subscriptions(search) => {
            json(&api.ask(|reply| Query::Status(StatusQuery::Subscriptions { search, reply })).await?)
        }
        NodeQuestion::Reconnects(only) => json(&api.shared().await?.reconnects.report(only.as_deref())),
        NodeQuestion::Capture { client_id, action } => {
            json(&clients::capture::act_here(api, &client_id, action).await?)
        }
        NodeQuestion::Drops(reason) => json(&clients::drops::of_this_node(api, &reason).await?),
        NodeQuestion::RefusedPublishers => json(&clients::refused_publishers::of_this_node(api).await?),
        NodeQuestion::TopicRuleRefusals => json(&api.shared().await?.topic_rules.get().refusals()),
        NodeQuestion::DroppedDeliveries { client_ids, message } => {
            json(&api.shared().await?.dropped_deliveries.find(&client_ids, message))
        }
        NodeQuestion::Publishers(wanted) => json(&api.shared().await?.client_log.publisher_names(wanted)),
        NodeQuestion::History(question) => json(&api.monitor.history(question).await),
        NodeQuestion::Description => json(&api.node.get()?.description),
        NodeQuestion::Refusals { forget, contains } => {
            json(&refusals::of_this_node(api, forget, contains.as_deref()).await?)
        }
        NodeQuestion::ChangeSubscription(change) => json(&clients::actions::change_here(api, change).await?),
        NodeQuestion::Topics(question) => {
            json(&api.read(|reply| HistoryRequest::Topics(question, reply)).await?)
        }
        NodeQuestion::IntegrationStatus(name) => {
            json(&api.ask(|reply| Query::Integration(IntegrationQuery::Status { name, reply })).await?)
        }
        NodeQuestion::ClosedBy(change) => json(&crate::access::preview::of_this_node(api, &change).await?),
        NodeQuestion::Harmed(planned) => json(&crate::harm::of_this_node(api, planned).await?),
        NodeQuestion::UnusableProviders(planned) => {
            json(&unusable_providers::of_this_node(api, planned.as_deref()).await?)
        }
        NodeQuestion::MoveClients(wanted) => {
            json(&crate::cluster::client_moves::move_here(api, wanted).await?)
        }
        NodeQuestion::SettingsMistakes => {
            static READER: FileReader = FileReader::new();
            let node = api.node.get()?;
            let (find, sources) = (node.find_mistakes, node.config.sources.clone());
            json(&READER.read(api, move || find(&sources)).await?)
        }
        NodeQuestion::BackupPiece(question) => sources.answer(api, question).await,
        NodeQuestion::TestIntegration { id, test } => {
            let api = Arc::clone(api);
            json(&tests.answer(id, async move { test_here(&api, test).await }).await)
        }
        NodeQuestion::IntegrationFiles => json(&local_files(api)),
        NodeQuestion::Subscribers(topics) => {
            json(&api.ask(|reply| Query::Subscribers { topics, reply }).await?)
        }
    })
}

fn json(answer: &impl Serialize) -> Bytes {
    serde_json::to_vec(answer).expect("an answer is plain data").into()
}
