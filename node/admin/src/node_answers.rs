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

use crate::access::refusals;
use crate::clients;
use crate::context::nodes::NodeQuestion;
use crate::context::state::Setup;
use crate::http::problem::Problem;
use crate::integrations::local_files;

/// Time between two attempts to reach a hub that does not run yet.
const RETRY: Duration = Duration::from_millis(100);

/// Answers questions. It never returns.
pub(crate) async fn serve(setup: Arc<Setup>) {
    loop {
        if let Ok(mut questions) = setup.ask(|reply| Query::Nodes(NodesQuery::Listen { reply })).await {
            while let Some((to, question)) = questions.recv().await {
                let setup = Arc::clone(&setup);
                tokio::spawn(async move {
                    let answer = match serde_json::from_slice(&question) {
                        Ok(question) => answer(&setup, question).await.unwrap_or_default(),
                        Err(_) => Bytes::new(),
                    };
                    (setup.broker.send)(Query::Nodes(NodesQuery::Answer { to, answer }));
                });
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn answer(setup: &Setup, question: NodeQuestion) -> Result<Bytes, Problem> {
    Ok(match question {
        NodeQuestion::Arriving(filters) => {
            json(&setup.read(|reply| HistoryRequest::Arriving(filters, reply)).await?)
        }
        NodeQuestion::Monitor(reported) => json(&setup.monitor.state().report(&reported)),
        NodeQuestion::Connections { clients, cursor } => {
            json(&setup.local_connections(clients, cursor).await?)
        }
        NodeQuestion::ClientEvents(client_id) => {
            json(&setup.ask(|reply| Query::Status(StatusQuery::ClientLog { reply })).await?.of(&client_id))
        }
        NodeQuestion::ClientSteps { client_id, waiting } => {
            let state = &mut *setup.monitor.state();
            state.clients.request(&client_id, waiting, state.sample.time);
            json(&state.clients.steps(&client_id))
        }
        NodeQuestion::Subscriptions(search) => {
            json(&setup.ask(|reply| Query::Status(StatusQuery::Subscriptions { search, reply })).await?)
        }
        NodeQuestion::Description => json(&setup.node.get()?.description),
        NodeQuestion::Refusals { forget } => json(&refusals::of_this_node(setup, forget).await?),
        NodeQuestion::ChangeSubscription(change) => {
            json(&clients::actions::change_here(setup, change).await?)
        }
        NodeQuestion::Topics(question) => {
            json(&setup.read(|reply| HistoryRequest::Topics(question, reply)).await?)
        }
        NodeQuestion::IntegrationStatus(name) => {
            json(&setup.ask(|reply| Query::Integration(IntegrationQuery::Status { name, reply })).await?)
        }
        NodeQuestion::IntegrationFiles => json(&local_files(setup)),
        NodeQuestion::Subscribers(topics) => {
            json(&setup.ask(|reply| Query::Subscribers { topics, reply }).await?)
        }
    })
}

fn json(answer: &impl Serialize) -> Bytes {
    serde_json::to_vec(answer).expect("an answer is plain data").into()
}
