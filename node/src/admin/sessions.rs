//! Sessions and subscriptions of the whole cluster. The session groups know durable sessions. Only its worker knows the
//! window of a connection, and the subscriptions of a session that ends with it.

use std::collections::HashMap;

use tokio::sync::mpsc;

use super::answer::{Client, Subscription};
use super::broker::{Query, Setup};
use super::nodes::NodeQuestion;
use super::page::{Page, PageQuery};
use super::problem::Problem;
use super::status_query::{ConnectionStatus, CursorQuestion, SessionStatus, StatusQuery};

/// Connections of one query, so that no turn of the hub or of a worker takes long.
const CONNECTIONS_MAX: usize = 256;

impl Client {
    /// Whether only its worker knows its subscriptions and its cursor.
    pub(super) fn is_unrecorded(&self) -> bool {
        self.node.is_some() && self.session_expiry_seconds == Some(0)
    }

    fn update(&mut self, status: &ConnectionStatus) {
        (self.subscriptions, self.inflight, self.backlog) =
            (status.subscriptions, status.inflight, status.behind);
    }
}

/// All functions return a [`Problem`] with status 503 if the broker of this node does not answer.
impl Setup {
    /// Sessions as the session groups know them. With a topic, their cursors have only the subscriptions that match.
    pub(super) async fn recorded_sessions(
        &self,
        client_ids: Vec<String>,
        topic: Option<&str>,
    ) -> Result<Vec<SessionStatus>, Problem> {
        let cursor = CursorQuestion { topic: topic.map(str::to_owned) };
        self.ask(|reply| Query::Status(StatusQuery::Sessions { client_ids, cursor, reply })).await
    }

    /// One session as its worker knows it, else as its session group does. Status 404 if there is none.
    pub(super) async fn session(
        &self,
        client_id: &str,
        topic: Option<&str>,
    ) -> Result<SessionStatus, Problem> {
        let client_ids = vec![client_id.to_owned()];
        let found = self.recorded_sessions(client_ids.clone(), topic).await?.pop();
        let mut session = found.ok_or_else(|| Problem::no_client(client_id))?;
        let Some(node) = session.client.node else { return Ok(session) };
        let cursor = Some(CursorQuestion { topic: topic.map(str::to_owned) });
        let question = NodeQuestion::Connections { client_ids, cursor };
        let answers = self.ask_members::<Vec<ConnectionStatus>>(Some(node), &question).await?.answers;
        for status in answers.into_iter().flat_map(|(_, found)| found) {
            session.client.update(&status);
            (session.connection, session.cursor) =
                (Some(status.connection), status.cursor.unwrap_or_default());
        }
        Ok(session)
    }

    /// Completes the items of a list by the numbers that only workers know.
    pub(super) async fn complete_clients(&self, clients: &mut [Client]) -> Result<(), Problem> {
        let unrecorded = clients.iter_mut().filter(|client| client.is_unrecorded());
        let mut clients: HashMap<_, _> =
            unrecorded.map(|client| (client.client_id.clone(), client)).collect();
        if clients.is_empty() {
            return Ok(());
        }
        let question =
            NodeQuestion::Connections { client_ids: clients.keys().cloned().collect(), cursor: None };
        let answers = self.ask_nodes::<Vec<ConnectionStatus>>(&question).await?.answers;
        for status in answers.iter().flat_map(|(_, found)| found) {
            if let Some(client) = clients.get_mut(&status.client_id) {
                client.update(status);
            }
        }
        Ok(())
    }

    /// The status of those clients that are connected to this node.
    pub(super) async fn local_connections(
        &self,
        client_ids: Vec<String>,
        cursor: Option<CursorQuestion>,
    ) -> Result<Vec<ConnectionStatus>, Problem> {
        let mut all = Vec::new();
        for part in client_ids.chunks(CONNECTIONS_MAX) {
            let (found, mut statuses) = mpsc::unbounded_channel();
            let query = StatusQuery::Connections { client_ids: part.to_vec(), cursor: cursor.clone(), found };
            (self.broker.send)(Query::Status(query));
            let receive = async { while statuses.recv_many(&mut all, CONNECTIONS_MAX).await > 0 {} };
            let received = tokio::time::timeout(self.answer_max, receive).await;
            received.map_err(|_| Problem::unavailable("a worker did not answer in time"))?;
        }
        for ConnectionStatus { connection, .. } in &mut all {
            // A listener that the settings do not name is the WebSocket of the HTTP port.
            let of_http = if self.monitor.is_https { "wss" } else { "ws" };
            let kind = |name| self.monitor.transports.get(name).copied().unwrap_or(of_http).to_owned();
            connection.transport = connection.listener.as_ref().map(kind);
        }
        Ok(all)
    }

    /// The subscriptions of a client; `None` if it has no session. Status 503 also if only a silent node knows them.
    pub(super) async fn client_subscriptions(
        &self,
        client_id: &str,
        page: PageQuery,
    ) -> Result<Option<Page<Subscription>>, Problem> {
        let client = self.ask(|reply| Query::Client { client_id: client_id.to_owned(), reply }).await?;
        let Some(node) = client.filter(Client::is_unrecorded).and_then(|client| client.node) else {
            return self.local_client_subscriptions(client_id, page).await;
        };
        let question = NodeQuestion::ClientSubscriptions { client_id: client_id.to_owned(), page };
        let answer = self.ask_members(Some(node), &question).await?.answers.pop().map(|(_, page)| page);
        answer
            .ok_or_else(|| Problem::unavailable(&format!("node {node} has the client, and does not answer")))
    }

    /// The same as far as this node knows them.
    pub(super) async fn local_client_subscriptions(
        &self,
        client_id: &str,
        page: PageQuery,
    ) -> Result<Option<Page<Subscription>>, Problem> {
        self.page(page, |page, reply| Query::ClientSubscriptions {
            client_id: client_id.to_owned(),
            page,
            reply,
        })
        .await
    }

    /// The subscriptions of all sessions with this filter, or that match this topic.
    pub(super) async fn subscriptions(
        &self,
        filter: Option<String>,
        topic: Option<String>,
        page: PageQuery,
    ) -> Result<Page<Subscription>, Problem> {
        let question =
            NodeQuestion::Subscriptions { filter: filter.clone(), topic: topic.clone(), page: page.clone() };
        let (Page { mut items, mut next }, unrecorded) = tokio::try_join!(
            self.local_subscriptions(filter, topic, page.clone(), false),
            self.ask_nodes::<Page<Subscription>>(&question),
        )?;
        for (_, part) in unrecorded.answers {
            items.extend(part.items);
            // The page ends where the first of its parts does.
            next = next.into_iter().chain(part.next).min();
        }
        Ok(Subscription::page(items, page.after.as_deref().unwrap_or_default(), next, page.limit))
    }

    /// The same as far as this node knows them. With `unrecorded` it leaves out those of the session groups.
    pub(super) async fn local_subscriptions(
        &self,
        filter: Option<String>,
        topic: Option<String>,
        page: PageQuery,
        unrecorded: bool,
    ) -> Result<Page<Subscription>, Problem> {
        let query = |page, reply| Query::Subscriptions {
            filter: filter.clone(),
            topic: topic.clone(),
            unrecorded,
            page,
            reply,
        };
        Ok(self.page(page, query).await?.unwrap_or_default())
    }
}
