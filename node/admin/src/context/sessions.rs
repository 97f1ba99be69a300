//! Sessions and subscriptions of the whole cluster. The session groups know durable sessions. Only its worker knows the
//! window of a connection, and the subscriptions of a session that ends with it.

use std::collections::HashMap;

use holdfast_codec::Qos;
use holdfast_node_api::answer::{Client, Subscription};
use holdfast_node_api::page::{Page, PageQuery};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::harm::{DurableSession, HarmQuery, SessionScan};
use holdfast_node_channel::query::status::{
    ConnectionStatus, CursorQuestion, SessionCursor, SessionStatus, StatusQuery,
};
use holdfast_node_channel::query::subscription::{
    RecordedSubscriptions, SubscriptionSearch, UnrecordedSearch,
};
use tokio::sync::mpsc;

use super::nodes::{ConnectionsQuestion, NodeQuestion};
use super::state::ApiState;
use crate::http::problem::Problem;

/// Connections of one query, so that no turn of the hub or of a worker takes long.
const CONNECTIONS_MAX: usize = 256;

/// All functions return a [`Problem`] with status 503 if the broker of this node or a leader does not answer.
impl ApiState {
    /// Sessions as the session groups know them. With a topic, their cursors have only the subscriptions that match.
    pub(crate) async fn recorded_sessions(
        &self,
        client_ids: Vec<String>,
        topic: Option<&str>,
    ) -> Result<Vec<SessionStatus>, Problem> {
        let cursor = CursorQuestion { topic: topic.map(str::to_owned) };
        self.ask(|reply| Query::Status(StatusQuery::Sessions { client_ids, cursor, reply })).await
    }

    /// The next durable sessions of clients, and the rest of the scan. With `user`, only those of a user with this name.
    pub(crate) async fn durable_sessions(
        &self,
        from: Option<SessionScan>,
        user: Option<String>,
    ) -> Result<(Vec<DurableSession>, Option<SessionScan>), Problem> {
        self.ask(|reply| Query::Harm(HarmQuery::Sessions { from, user, reply }))
            .await
            .map_err(|_| Problem::unavailable("the leader of a session group does not respond"))
    }

    /// One session as its worker knows it, else as its session group does. Status 404 if there is none.
    pub(crate) async fn session(
        &self,
        client_id: &str,
        topic: Option<&str>,
    ) -> Result<SessionStatus, Problem> {
        let client_ids = vec![client_id.to_owned()];
        let found = self.recorded_sessions(client_ids, topic).await?.pop();
        let mut session = found.ok_or_else(|| Problem::no_client(client_id))?;
        let Some(node) = session.client.node else { return Ok(session) };
        let cursor = Some(CursorQuestion { topic: topic.map(str::to_owned) });
        let question = ConnectionsQuestion { clients: vec![(client_id.to_owned(), node)], cursor };
        let answers = self.ask_members(Some(node), NodeQuestion::Connections, question).await?.answers;
        for status in answers.into_iter().flat_map(|(_, found)| found) {
            update_counts(&mut session.client, &status);
            session.connection = Some(status.connection);
            session.cursor = with_recorded_starts(status.cursor.unwrap_or_default(), &session.cursor);
        }
        Ok(session)
    }

    /// Completes the items of a list by the numbers that only workers know.
    pub(crate) async fn complete_clients(&self, clients: &mut [Client]) -> Result<(), Problem> {
        let unrecorded = clients.iter_mut().filter(|client| is_unrecorded(client));
        let mut clients: HashMap<_, _> =
            unrecorded.map(|client| (client.client_id.clone(), client)).collect();
        if clients.is_empty() {
            return Ok(());
        }
        let question = ConnectionsQuestion {
            clients: clients.values().filter_map(|client| id_and_node(client)).collect(),
            cursor: None,
        };
        let answers = self.ask_nodes(NodeQuestion::Connections, question).await?.answers;
        for status in answers.iter().flat_map(|(_, found)| found) {
            if let Some(client) = clients.get_mut(&status.client_id) {
                update_counts(client, status);
            }
        }
        Ok(())
    }

    /// The status of those clients that are connected to this node.
    pub(crate) async fn local_connections(
        &self,
        clients: Vec<(String, u64)>,
        cursor: Option<CursorQuestion>,
    ) -> Result<Vec<ConnectionStatus>, Problem> {
        let mut all = Vec::new();
        for part in clients.chunks(CONNECTIONS_MAX) {
            let (found, mut statuses) = mpsc::unbounded_channel();
            let query = StatusQuery::Connections { clients: part.to_vec(), cursor: cursor.clone(), found };
            (self.broker.send)(Query::Status(query));
            let receive = async { while statuses.recv_many(&mut all, CONNECTIONS_MAX).await > 0 {} };
            let received = tokio::time::timeout(self.answer_max, receive).await;
            received.map_err(|_| Problem::unavailable("a worker did not respond in time"))?;
        }
        for ConnectionStatus { connection, .. } in &mut all {
            // A listener that the settings do not name is the WebSocket of the HTTP port.
            let of_http = if self.monitor.is_https { "wss" } else { "ws" };
            let kind = |name| self.monitor.transports.get(name).copied().unwrap_or(of_http).to_owned();
            connection.transport = connection.listener.as_ref().map(kind);
        }
        Ok(all)
    }

    /// The subscriptions that a search selects. If it names a client: `None` if that has no session, and status 503 also
    /// if only a silent node knows them.
    pub(crate) async fn subscriptions(
        &self,
        search: &SubscriptionSearch,
        page: PageQuery,
    ) -> Result<Option<Page<Subscription>>, Problem> {
        self.collect_page(page, |_| 0, |part| self.part_of_subscriptions(search.clone(), part)).await
    }

    /// The committed subscriptions that match a topic.
    pub(crate) async fn recorded_subscriptions(
        &self,
        topic: &str,
        page: PageQuery,
    ) -> Result<Page<Subscription>, Problem> {
        let fetch = |page| async move {
            let search =
                SubscriptionSearch { topic: Some(topic.to_owned()), ..SubscriptionSearch::default() };
            Ok(self.ask(|reply| Query::Subscriptions { search, page, reply }).await?.map(|found| found.page))
        };
        Ok(self.collect_page(page, |_| 0, fetch).await?.unwrap_or_default())
    }

    /// Asks the session groups, and then the nodes of the connections that these name.
    async fn part_of_subscriptions(
        &self,
        search: SubscriptionSearch,
        page: PageQuery,
    ) -> Result<Option<Page<Subscription>>, Problem> {
        let query = |reply| Query::Subscriptions { search: search.clone(), page: page.clone(), reply };
        let Some(found) = self.ask(query).await? else { return Ok(None) };
        let RecordedSubscriptions { page: Page { mut items, mut next }, connections, lag } = found;
        if let Some((_, first)) = connections.first() {
            let only = search.client_id.as_ref().map(|_| first.node);
            let connections = connections.iter().map(|(_, owner)| *owner).collect();
            let question = UnrecordedSearch { search, connections, page: page.clone() };
            let answers = self.ask_members(only, NodeQuestion::Subscriptions, question).await?.answers;
            if let Some(node) = only.filter(|_| answers.is_empty()) {
                return Err(Problem::unavailable(&format!(
                    "node {} has the client, and does not respond",
                    self.name_of(node)
                )));
            }
            for (_, part) in answers {
                items.extend(part.items);
                // The page ends where the first of its parts does.
                next = next.into_iter().chain(part.next).min();
            }
        }
        items.iter_mut().for_each(|item| item.lag.clone_from(&lag));
        Ok(Some(Subscription::page(items, page.after.as_deref().unwrap_or_default(), next, page.limit)))
    }
}

/// Whether only its worker knows the subscriptions and the cursor of a client.
pub(crate) fn is_unrecorded(client: &Client) -> bool {
    client.node.is_some() && client.session_expiry_seconds == Some(0)
}

/// Client id and number of the node, while the client is connected.
pub(crate) fn id_and_node(client: &Client) -> Option<(String, u64)> {
    Some((client.client_id.clone(), client.node?))
}

/// A worker moves the starts of a subscription at QoS 0 when its client returns. Only the record knows since when it exists.
fn with_recorded_starts(mut cursor: SessionCursor, recorded: &SessionCursor) -> SessionCursor {
    for live in cursor.subscriptions.iter_mut().filter(|one| one.qos() == Qos::AtMostOnce) {
        if let Some(found) = recorded.subscriptions.iter().find(|one| one.filter == live.filter) {
            live.starts.clone_from(&found.starts);
        }
    }
    cursor
}

fn update_counts(client: &mut Client, status: &ConnectionStatus) {
    (client.subscriptions, client.inflight, client.backlog) =
        (status.subscriptions, status.inflight, status.behind);
}
