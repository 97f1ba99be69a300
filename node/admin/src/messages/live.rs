//! Messages as they come, those of QoS 0 too, for readers of the API.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use holdfast_node_access::Action;
use holdfast_node_api::rights::Least;
use holdfast_node_base::message::Record;
use holdfast_node_channel::history::{Watch, WatchedMessage};
use holdfast_node_channel::query::Query;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval};
use utoipa::IntoParams;

use super::history::Message;
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::auth::topic_access::TopicRoles;
use crate::context::input::{Shared, Url, checked};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::readers::READERS_MAX;
use crate::http::sse::{Events, Gone};
use crate::openapi::Operation;

/// Messages on their way from a worker.
const FEED_MAX: usize = 256;
/// Interval in which messages are sent together.
const INTERVAL: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);
/// Time after which a silent stream sends a comment.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        live,
        Operation::new(Method::GET, "/api/v1/messages/live", Least::Payloads)
            .named("liveMessages", "Messages as they arrive, including QoS 0, as server-sent events.")
            .answers_with(
                "text/event-stream",
                "Events `message` with a Message, at most 200 messages and 256 KiB per second, and `skipped` with the \
                 number of those that were left out.",
            )
            .fails(429, "20 others read live messages on this node."),
    );
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct LiveQuery {
    /// Only topics that this filter matches.
    filter: Option<String>,
    /// Only payloads that contain this string.
    contains: Option<String>,
    /// Only messages of this publisher.
    client_id: Option<String>,
}

/// Messages that were left out since the last such event.
#[derive(Serialize)]
struct Skipped {
    skipped: u64,
}

/// A reader, and what it was sent.
struct Reader {
    api: Arc<ApiState>,
    events: Events,
    topic_roles: Option<TopicRoles>,
}

async fn live(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    url: Url<LiveQuery>,
) -> Result<Response, Problem> {
    let LiveQuery { filter, contains, client_id } = checked(url)?;
    let rules = api.topic_access(requester.topic_roles()).await?;
    let filter = api.history_filter(filter, contains, client_id, rules).await?;
    let Some(permit) = api.live.admit() else {
        let detail = format!("{READERS_MAX} others read live messages on this node; try another node");
        return Err(Problem::new(StatusCode::TOO_MANY_REQUESTS, detail));
    };
    let (feed, messages) = mpsc::channel(FEED_MAX);
    let skipped = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&skipped);
    api.ask(|reply| {
        Query::Watch(Watch { filter, feed, skipped: counted, started: Some(reply), correlation: None })
    })
    .await?;
    let (events, response) = Events::new();
    let topic_roles = requester.topic_roles().cloned();
    let reader = Reader { api, events, topic_roles };
    tokio::spawn(async move {
        // The stream ends, and the reader connects again.
        let _ = reader.follow(messages, &skipped).await;
        drop(permit);
    });
    Ok(response)
}

impl Reader {
    async fn follow(
        mut self,
        mut messages: mpsc::Receiver<WatchedMessage>,
        skipped: &AtomicU64,
    ) -> Result<(), Gone> {
        let mut interval = interval(INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let began = Instant::now();
        let (mut counted_at, mut sent_at) = (began, began);
        self.events.keep_open().await?;
        loop {
            let now = interval.tick().await;
            let mut batch = Vec::new();
            while let Ok(message) = messages.try_recv() {
                batch.push(message);
            }
            if self.events.is_gone() || batch.is_empty() && messages.is_closed() {
                return Ok(());
            }
            if !batch.is_empty() {
                sent_at = now;
                self.send(&batch).await?;
            }
            if now >= counted_at + SECOND {
                counted_at = now;
                let skipped = skipped.swap(0, Ordering::Relaxed);
                if skipped > 0 {
                    self.events.send("skipped", &Skipped { skipped }).await?;
                }
            }
            if now >= sent_at + SILENCE_MAX {
                sent_at = now;
                self.events.keep_open().await?;
            }
        }
    }

    async fn send(&mut self, batch: &[WatchedMessage]) -> Result<(), Gone> {
        let records = batch.iter().filter_map(|message| Some((message, Record::decode(&message.record)?.0)));
        let records: Vec<_> = records.collect();
        // The worker has the rules with which the stream began. If a right is withdrawn, the reader has to connect again.
        let rules = self.api.topic_access(self.topic_roles.as_ref()).await.map_err(|_| Gone)?;
        if !records.iter().all(|(_, record)| rules.allow(Action::Subscribe, record.topic)) {
            return Err(Gone);
        }
        let hashes: BTreeSet<u64> = records.iter().map(|(_, record)| record.author()).collect();
        // The stream goes on without names while a session group has no leader.
        let names = self.api.publisher_names(hashes).await.unwrap_or_default();
        for (watched, record) in &records {
            let message = Message::watched(watched, record, &names);
            self.events.send("message", &message).await?;
        }
        Ok(())
    }
}
