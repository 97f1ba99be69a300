//! `holdfast messages`, `trace`, `clients`, `topics` and `publish`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use holdfast_node_api::format::printable;
use holdfast_node_api::node_names::NodeRef;
use serde_json::{Value, json};

use super::access::{encode, table, with_query};
use super::node_names::{names, number_of};
use super::payload::PayloadArgs;
use super::status::columns;
use crate::client::{ApiClient, CallError};

/// Arguments of `holdfast messages`.
#[derive(Clone, Debug, Args)]
pub struct MessagesArgs {
    /// Only topics that this filter matches
    #[arg(value_name = "FILTER", default_value = "#")]
    pub filter: String,
    /// Start time: 1h (ago), 08:00, 'yesterday 17:13', 2026-12-31T12:00:00Z, `first`, or the position of the previous message
    #[arg(long, value_name = "TIME", default_value = "-1h", allow_hyphen_values = true, value_parser = crate::times::past)]
    pub from: String,
    /// End time, in the same forms; also --to [default: now]
    #[arg(long, alias = "to", value_name = "TIME", allow_hyphen_values = true, value_parser = crate::times::past)]
    pub until: Option<String>,
    /// Only payloads that contain this string
    #[arg(long, value_name = "TEXT")]
    pub contains: Option<String>,
    /// Only messages of this publisher
    #[arg(long, value_name = "ID")]
    pub client_id: Option<String>,
    /// Maximum number of messages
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
    /// Trace the last message up to this time: 1h (ago), 08:00 or 2026-12-31T12:00:00Z [default: now]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = crate::times::past)]
    pub at: Option<String>,
}

/// Arguments of `holdfast clients`.
#[derive(Clone, Debug, Args)]
pub struct ClientsArgs {
    /// Only client ids that begin with this
    #[arg(value_name = "PREFIX")]
    pub prefix: Option<String>,
    /// List the clients with the largest backlog first
    #[arg(long, conflicts_with = "prefix")]
    pub behind: bool,
    /// Maximum number of clients
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub limit: u16,
    /// Only client ids that contain this string
    #[arg(long, value_name = "TEXT", conflicts_with = "behind")]
    pub contains: Option<String>,
    /// Only clients of this user
    #[arg(long, value_name = "NAME", conflicts_with = "behind")]
    pub user: Option<String>,
    /// Only clients that are connected to the node with this number or host
    #[arg(long, value_name = "NODE", conflicts_with = "behind")]
    pub node: Option<NodeRef>,
    /// Only clients in this state
    #[arg(long, value_parser = ["connected", "disconnected"], conflicts_with = "behind")]
    pub state: Option<String>,
}

/// Arguments of `holdfast topics`.
#[derive(Clone, Debug, Args)]
pub struct TopicsArgs {
    /// The levels below this topic [default: the first levels]
    #[arg(value_name = "TOPIC", default_value = "", hide_default_value = true)]
    pub under: String,
    /// Order of the levels
    #[arg(long, value_name = "ORDER", default_value = "messages", value_parser = ["name", "messages", "bytes"])]
    pub order: String,
    /// Maximum number of levels
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub limit: u16,
}

/// Arguments of `holdfast publish`.
#[derive(Clone, Debug, Args)]
pub struct PublishArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// The payload.
    #[command(flatten)]
    pub payload: PayloadArgs,
    /// Highest QoS with which subscribers get it
    #[arg(long, value_name = "QOS", default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=2))]
    pub qos: u8,
    /// Store it as the retained message of the topic; an empty payload deletes the retained message
    #[arg(long)]
    pub retain: bool,
    /// A User Property; can be repeated
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = property)]
    pub properties: Vec<(String, String)>,
    /// Content Type
    #[arg(long, value_name = "TYPE")]
    pub content_type: Option<String>,
    /// Response Topic
    #[arg(long, value_name = "TOPIC")]
    pub response_topic: Option<String>,
    /// Correlation Data
    #[arg(long, value_name = "TEXT")]
    pub correlation_data: Option<String>,
    /// Message Expiry Interval, such as 5m
    #[arg(long, value_name = "TIME", value_parser = crate::times::seconds)]
    pub expiry: Option<u64>,
}

impl MessagesArgs {
    /// Lists messages of the log.
    ///
    /// # Errors
    /// [`CallError`] if the node does not answer. The command prints it and ends. The same for the other commands.
    pub fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let parameters = [
            ("filter", Some(&*self.filter)),
            ("from", Some(&*self.from)),
            ("until", self.until.as_deref()),
            ("contains", self.contains.as_deref()),
            ("client_id", self.client_id.as_deref()),
        ];
        let page = api.pages(&with_query("messages", &parameters), self.limit.into())?;
        let (items, continues) = (items(&page), !page["next_cursor"].is_null());
        let rows = items.iter().map(|item| {
            let cell = |name: &str| item[name].as_str().unwrap_or("-").to_owned();
            let publisher =
                item["publisher_note"].as_str().map_or_else(|| cell("client_id"), |why| format!("({why})"));
            vec![cell("time"), cell("topic"), publisher, payload(item, "payload")]
        });
        let mut text = columns(&["time", "topic", "publisher", "payload"], rows.collect());
        match items.last().and_then(|last| last["position"].as_str()) {
            Some(last) if continues => text += &format!("there may be more: --from {last}\n"),
            Some(_) => {}
            None => {
                text += &format!(
                    "No message was found for the filter {:?} from {}. {}\n",
                    self.filter,
                    self.from,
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
        Ok(lines.collect::<String>() + &printable(trace["scope"].as_str().unwrap_or_default()))
    }
}

impl ClientsArgs {
    /// Lists sessions.
    ///
    /// # Errors
    /// As [`MessagesArgs::run`].
    pub fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let node =
            self.node.as_ref().map(|node| number_of(api, node)).transpose()?.map(|node| node.to_string());
        let filters = [
            ("waiting", Some("true")),
            ("prefix", self.prefix.as_deref()),
            ("order", self.behind.then_some("backlog")),
            ("contains", self.contains.as_deref()),
            ("user", self.user.as_deref()),
            ("node", node.as_deref()),
            ("state", self.state.as_deref()),
        ];
        let mut page = api.pages(&with_query("clients", &filters), self.limit.into())?;
        for item in page["items"].as_array_mut().into_iter().flatten() {
            if item["waiting_is_estimate"] == true {
                item["waiting"] = format!("<={}", item["waiting"]).into();
            }
            if item["blocked"] == true {
                item["state"] = "blocked".into();
            }
        }

        Ok(table(
            &page,
            &[
                "client_id",
                "state",
                "node",
                "address",
                "since",
                "subscriptions",
                "inflight",
                "backlog",
                "waiting",
            ],
        ))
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
            let topics =
                format!("{}{}", item["topics"], if item["topics_are_more"] == true { "+" } else { "" });
            vec![name, rate("messages_per_second"), rate("bytes_per_second"), topics, subscribers, value]
        });
        let head = ["topic", "messages/s", "bytes/s", "topics", "subscribers", "last value"];
        let mut text = columns(&head, rows.collect());
        if items(&page).is_empty() {
            text += "no topics: a topic shows a second after a message to it, and for an hour or while it is retained\n";
        }
        if page["lacks_retained"] == true {
            text += "topics that have only a retained message may be missing\n";
        }
        if let Some(rate) = page["others"]["messages_per_second"].as_f64() {
            text += &format!("{rate:.1} messages/s go to more topics than a node counts\n");
        }
        for node in page["missing_nodes"].as_array().into_iter().flatten().filter_map(Value::as_u64) {
            let node = names(api).of(node);
            text += &format!("node {node} does not respond: its clients are not counted\n");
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
        let payload = self.payload.read()?;
        let message = self.body(&payload);
        api.post("/api/v1/publish", &message)?;
        api.set_result(json!({
            "topic": self.topic,
            "qos": self.qos,
            "retain": self.retain,
            "bytes": payload.len(),
            "message": "",
        }));
        Ok(String::new())
    }

    /// The message as the API takes it.
    pub(super) fn body(&self, payload: &[u8]) -> Value {
        let properties: Vec<_> =
            self.properties.iter().map(|(name, value)| json!({ "name": name, "value": value })).collect();
        json!({
            "topic": self.topic,
            "payload_base64": STANDARD.encode(payload),
            "qos": self.qos,
            "retain": self.retain,
            "user_properties": properties,
            "content_type": self.content_type,
            "response_topic": self.response_topic,
            "correlation_data": self.correlation_data.as_ref().map(|data| STANDARD.encode(data)),
            "expiry_seconds": self.expiry,
        })
    }
}

fn items(page: &Value) -> &[Value] {
    page["items"].as_array().map_or(&[], Vec::as_slice)
}

/// A payload as text, if it is text. Control characters could change the terminal.
pub(super) fn payload(item: &Value, name: &str) -> String {
    let bytes = STANDARD.decode(item[name].as_str().unwrap_or_default()).unwrap_or_default();
    match String::from_utf8(bytes) {
        Ok(text) => text.chars().map(shown).collect(),
        Err(_) => "(binary)".to_owned(),
    }
}

fn shown(char: char) -> String {
    if matches!(char, '"' | '\'') { char.to_string() } else { char.escape_debug().to_string() }
}

pub(super) fn property(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}
