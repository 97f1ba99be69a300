//! `holdfast messages`, `trace`, `clients`, `topics` and `publish`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use holdfast_node_api::format::printable;
use serde_json::{Value, json};
use ureq::http::Method;

use super::access::encode;
use super::status::columns;
use crate::client::{ApiClient, CallError};

/// Arguments of `holdfast messages`.
#[derive(Clone, Debug, Args)]
pub struct MessagesArgs {
    /// Only topics that this filter matches
    #[arg(value_name = "FILTER", default_value = "#")]
    pub filter: String,
    /// First time: -1h, 2026-12-31T12:00:00Z, `first`, or the position of the message before
    #[arg(long, value_name = "TIME", default_value = "-1h", allow_hyphen_values = true)]
    pub from: String,
    /// Last time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub until: Option<String>,
    /// Only payloads with this text
    #[arg(long, value_name = "TEXT")]
    pub contains: Option<String>,
    /// Only messages of this publisher
    #[arg(long, value_name = "ID")]
    pub client_id: Option<String>,
    /// Messages, at most
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub limit: u16,
}

/// Arguments of `holdfast trace`.
#[derive(Clone, Debug, Args)]
pub struct TraceArgs {
    /// Client Identifier
    #[arg(value_name = "CLIENT_ID")]
    pub client_id: String,
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// The last message up to this time: -1h or 2026-12-31T12:00:00Z [default: now]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub at: Option<String>,
}

/// Arguments of `holdfast clients`.
#[derive(Clone, Debug, Args)]
pub struct ClientsArgs {
    /// Only client ids that begin with this
    #[arg(value_name = "PREFIX")]
    pub prefix: Option<String>,
    /// Those that are furthest behind, worst first
    #[arg(long, conflicts_with = "prefix")]
    pub behind: bool,
    /// Clients, at most
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub limit: u16,
}

/// Arguments of `holdfast topics`.
#[derive(Clone, Debug, Args)]
pub struct TopicsArgs {
    /// The levels below this topic [default: the first levels]
    #[arg(value_name = "TOPIC", default_value = "")]
    pub under: String,
    /// Order of the levels
    #[arg(long, value_name = "ORDER", default_value = "messages", value_parser = ["name", "messages", "bytes"])]
    pub order: String,
    /// Levels, at most
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub limit: u16,
}

/// Arguments of `holdfast publish`.
#[derive(Clone, Debug, Args)]
pub struct PublishArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// The payload [default: empty]
    #[arg(value_name = "PAYLOAD", default_value = "")]
    pub payload: String,
    /// Highest QoS with which subscribers get it
    #[arg(long, value_name = "QOS", default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=2))]
    pub qos: u8,
    /// Keep it as the last message of the topic; an empty payload removes that
    #[arg(long)]
    pub retain: bool,
}

impl MessagesArgs {
    /// Lists messages of the log.
    ///
    /// # Errors
    /// [`CallError`] if the node does not answer. The command prints it and ends. The same for the other commands.
    pub fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let mut path = format!(
            "/api/v1/messages?limit={}&filter={}&from={}",
            self.limit,
            encode(&self.filter),
            encode(&self.from)
        );
        let others = [("until", &self.until), ("contains", &self.contains), ("client_id", &self.client_id)];
        for (name, value) in others {
            path += &value.as_ref().map_or_else(String::new, |value| format!("&{name}={}", encode(value)));
        }
        let limit = usize::from(self.limit);
        let (mut items, page) = read_pages(api, &path, limit)?;
        let continues = items.len() > limit || !page["next_cursor"].is_null();
        items.truncate(limit);
        let rows = items.iter().map(|item| {
            let cell = |name: &str| item[name].as_str().unwrap_or("-").to_owned();
            vec![cell("time"), cell("topic"), cell("client_id"), payload(item, "payload")]
        });
        let mut text = columns(&["time", "topic", "publisher", "payload"], rows.collect());
        match items.last().and_then(|last| last["position"].as_str()) {
            Some(last) if continues => text += &format!("there may be more: --from {last}\n"),
            Some(_) => {}
            None => {
                text += &format!(
                    "No message was found. {}\n",
                    page["retention"]["holds"].as_str().unwrap_or_default()
                )
            }
        }
        if let Some(since) = page["complete_since"].as_str() {
            text += &format!("the log is complete since {since}\n");
        }
        Ok(text)
    }
}

impl TraceArgs {
    /// Says what has become of a message for a client.
    ///
    /// # Errors
    /// As [`MessagesArgs::run`].
    pub fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let at = self.at.as_ref().map_or_else(String::new, |at| format!("&at={}", encode(at)));
        let path =
            format!("/api/v1/clients/{}/trace?topic={}{at}", encode(&self.client_id), encode(&self.topic));
        let trace: Value = api.get(&path)?;
        let steps = trace["steps"].as_array().cloned().unwrap_or_default();
        let lines = steps.iter().map(|step| {
            let mark = match step["passed"].as_bool() {
                Some(true) => "yes",
                Some(false) => "no",
                None => "?",
            };
            format!("{mark:<3}  {}\n", printable(step["detail"].as_str().unwrap_or_default()))
        });
        Ok(lines.collect())
    }
}

/// Reads pages of a list until they have `limit` items, because a page may end early. Returns their items and the last page.
fn read_pages(api: &ApiClient, path: &str, limit: usize) -> Result<(Vec<Value>, Value), CallError> {
    let mut page: Value = api.get(path)?;
    let mut found = items(&page).to_vec();
    while let Some(cursor) = page["next_cursor"].as_str().filter(|_| found.len() < limit) {
        page = api.get(&format!("{path}&cursor={cursor}"))?;
        found.extend_from_slice(items(&page));
    }
    Ok((found, page))
}

impl ClientsArgs {
    /// Lists sessions.
    ///
    /// # Errors
    /// As [`MessagesArgs::run`].
    pub fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let which = match &self.prefix {
            Some(prefix) => format!("&prefix={}", encode(prefix)),
            None if self.behind => "&order=backlog".to_owned(),
            None => String::new(),
        };
        let limit = usize::from(self.limit);
        let (items, _) = read_pages(api, &format!("/api/v1/clients?limit={limit}{which}"), limit)?;
        let names =
            ["client_id", "state", "node", "address", "since", "subscriptions", "inflight", "backlog"];
        let rows = items.iter().take(limit).map(|item| {
            let cell = |name: &&str| match &item[*name] {
                Value::Null => "-".to_owned(),
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            names.iter().map(cell).collect()
        });
        Ok(columns(&names, rows.collect()))
    }
}

impl TopicsArgs {
    /// Lists topics with their rates.
    ///
    /// # Errors
    /// As [`MessagesArgs::run`].
    pub fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let Self { under, order, limit } = self;
        let page: Value =
            api.get(&format!("/api/v1/topics?limit={limit}&order={order}&under={}", encode(under)))?;
        let rows = items(&page).iter().map(|item| {
            let rate = |name: &str| format!("{:.1}", item[name].as_f64().unwrap_or_default());
            let value = if item["value"].is_null() { "-".to_owned() } else { payload(item, "value") };
            let subscribers =
                item["subscribers"].as_u64().map_or_else(|| "-".to_owned(), |count| count.to_string());
            let name = item["name"].as_str().unwrap_or_default().to_owned();
            let topics = item["topics"].to_string();
            vec![name, rate("messages_per_second"), rate("bytes_per_second"), topics, subscribers, value]
        });
        let names = ["topic", "messages/s", "bytes/s", "topics", "subscribers", "last value"];
        let mut text = columns(&names, rows.collect());
        if items(&page).is_empty() {
            text += "no topics: a topic shows a second after a message to it, and for an hour\n";
        }
        if let Some(rate) = page["others"]["messages_per_second"].as_f64() {
            text += &format!("{rate:.1} messages/s go to more topics than a node counts\n");
        }
        for node in page["missing_nodes"].as_array().into_iter().flatten() {
            text += &format!("node {node} does not answer: its clients are not counted\n");
        }
        Ok(text)
    }
}

impl PublishArgs {
    /// Publishes a message. Returns when it is stored.
    ///
    /// # Errors
    /// As [`MessagesArgs::run`].
    pub fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let Self { topic, payload, qos, retain } = self;
        let message = json!({ "topic": topic, "payload": payload, "qos": qos, "retain": retain });
        api.send(Method::POST, "/api/v1/publish", Some(&message))?;
        Ok(String::new())
    }
}

fn items(page: &Value) -> &[Value] {
    page["items"].as_array().map_or(&[], Vec::as_slice)
}

/// A payload as text, if it is text. Control characters could change the terminal.
fn payload(item: &Value, name: &str) -> String {
    let bytes = STANDARD.decode(item[name].as_str().unwrap_or_default()).unwrap_or_default();
    match String::from_utf8(bytes) {
        Ok(text) => text.chars().map(shown).collect(),
        Err(_) => "(binary)".to_owned(),
    }
}

fn shown(char: char) -> String {
    if matches!(char, '"' | '\'') { char.to_string() } else { char.escape_debug().to_string() }
}
