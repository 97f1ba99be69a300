//! Commands that each show or change one resource of the API.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use holdfast_node_api::resources::ResourceKind;
use serde_json::{Value, json};
use ureq::http::Method;

use super::access::{cell, encode, pending, table, with_column, with_query};
use super::capture::CaptureArgs;
use super::dead_letters::{self, DeadLetterCommand, LetterRange, LetterStart, RetriedLetters};
use super::delayed::DelayedCommand;
use super::documents::DocumentCommand;
use super::files::read_settings;
use super::groups::GroupCommand;
use super::messages::{ClientsArgs, payload};
use super::shared::SharedCommand;
use super::status::columns;
use super::topic_rule_test::TopicRuleTestArgs;
use crate::client::{ApiArgs, ApiClient, CallError};
use crate::times::past;

/// The length of a list.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Maximum number of rows
    #[arg(long, value_name = "N", default_value = "100")]
    limit: NonZeroUsize,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum ResourceCommand {
    /// Lists clients, and shows or disconnects one
    Client {
        /// The command.
        #[command(subcommand)]
        command: ClientCommand,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Manages shared subscriptions, their policies and their dead letters
    Shared {
        /// The command.
        #[command(subcommand)]
        command: SharedCommand,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Manages the policies of shared subscriptions as files; `shared set` takes flags
    #[command(
        mut_subcommand("set", |set| set.about("Creates or replaces the policy of a share name")),
        mut_subcommand("remove", |remove| remove.about("Removes the policy of a share name; its dead letters stay"))
    )]
    SharedPolicy {
        /// The command.
        #[command(subcommand)]
        command: DocumentCommand,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Manages views, the topic filters that Kafka consumers read as one topic
    #[command(
        mut_subcommand("set", |set| set.about("Creates a view, or changes its readers and limits")),
        mut_subcommand("remove", |remove| remove.about("Removes a view, and all offsets in it"))
    )]
    View {
        /// The command.
        #[command(subcommand)]
        command: DocumentCommand,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Manages topic rules, which check messages and add an expiry or the sender
    #[command(
        mut_subcommand("set", |set| set.about("Creates or replaces a rule; it applies to new messages at once")),
        mut_subcommand("remove", |remove| remove.about("Removes a rule; stored messages stay as they are"))
    )]
    TopicRule {
        /// The command.
        #[command(subcommand)]
        command: TopicRuleCommand,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Lists, retries and discards dead letters, such as the refused messages of MQTT 3.x clients
    DeadLetter {
        /// The command.
        #[command(subcommand)]
        command: DeadLetterCommand,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Manages Kafka consumer groups, and shows their lag
    Group {
        /// The command.
        #[command(subcommand)]
        command: GroupCommand,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Manages authentication providers such as JWT and HTTP
    Provider {
        /// The command.
        #[command(subcommand)]
        command: DocumentCommand,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Manages the rules that admit client certificates
    CertRule {
        /// The command.
        #[command(subcommand)]
        command: DocumentCommand,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Shows and changes rate limits and the session limit
    Limits {
        /// The command.
        #[command(subcommand)]
        command: LimitsCommand,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Lists subscriptions
    Subscriptions {
        /// Only those of this client
        #[arg(long, value_name = "ID", conflicts_with = "topic")]
        client_id: Option<String>,
        /// Only those that match this topic
        #[arg(long)]
        topic: Option<String>,
        /// How many
        #[command(flatten)]
        list: ListArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Lists and cancels the messages to $delayed/SECONDS/TOPIC that wait
    Delayed {
        /// The command.
        #[command(subcommand)]
        command: DelayedCommand,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Lists retained messages
    Retained {
        /// Only topics that this filter matches
        filter: Option<String>,
        /// How many
        #[command(flatten)]
        list: ListArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Lists refused clients and forbidden messages, newest first
    Refusals {
        /// Clear the list instead
        #[arg(long)]
        clear: bool,
        /// Only refusals whose client id, user name, address, code, subject or reason contains this string
        #[arg(long, value_name = "TEXT", conflicts_with = "clear")]
        contains: Option<String>,
        /// How many
        #[command(flatten)]
        list: ListArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Lists the audit log of administrators' actions, newest first
    Audit {
        /// Only records with a change of this kind, such as credential, role or token
        #[arg(long, value_name = "KIND")]
        kind: Option<String>,
        /// Only records whose author or address, or a name or field of a change, contains this string
        #[arg(long, value_name = "TEXT")]
        contains: Option<String>,
        /// How many
        #[command(flatten)]
        list: ListArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Lists the events of the cluster, newest first
    Events {
        /// Start time: 2h (ago), 08:00 or 2026-12-31T12:00:00Z
        #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = past)]
        since: Option<String>,
        /// How many
        #[command(flatten)]
        list: ListArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Shows the rates of the cluster over time
    Rates {
        /// Start time: 2h (ago), 08:00 or 2026-12-31T12:00:00Z
        #[arg(long, value_name = "TIME", default_value = "5m", allow_hyphen_values = true, value_parser = past)]
        since: String,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
}

/// Commands for clients.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Lists clients and sessions, as `holdfast clients` does
    List(ClientsArgs),
    /// Shows its session, and whether it keeps up
    Show {
        /// Client Identifier
        client_id: String,
    },
    /// Lists its last events, also if it has no session
    Events {
        /// Client Identifier
        client_id: String,
    },
    /// Records its packets on all nodes, and prints them as they come
    Capture(CaptureArgs),
    /// Closes its connection
    Disconnect {
        /// Client Identifier
        client_id: String,
        /// Also remove its session, with its subscriptions and waiting messages
        #[arg(long)]
        forget: bool,
    },
    /// Adds a subscription to its session
    Subscribe {
        /// Client Identifier
        client_id: String,
        /// A Topic Filter
        filter: String,
        /// Highest QoS
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=2))]
        qos: u8,
    },
    /// Removes a subscription from its session
    Unsubscribe {
        /// Client Identifier
        client_id: String,
        /// The Topic Filter
        filter: String,
    },
}

/// Commands for topic rules.
#[derive(Debug, Subcommand)]
pub enum TopicRuleCommand {
    /// The stored rules.
    #[command(flatten)]
    Document(DocumentCommand),
    /// Shows what the rules would do with a message, without publishing it
    Test(Box<TopicRuleTestArgs>),
    /// Lists the messages of MQTT 3.x clients and bridges that a rule has refused
    DeadLetters {
        /// Name of the rule
        name: String,
        /// The start.
        #[command(flatten)]
        start: LetterStart,
    },
    /// Publishes the dead letters that the rules accept now
    Retry {
        /// Name of the rule, which may have been removed
        name: String,
        /// The letters.
        #[command(flatten)]
        letters: RetriedLetters,
    },
    /// Gives up dead letters, so that retention deletes them
    Discard {
        /// Name of the rule, which may have been removed
        name: String,
        /// The letters.
        #[command(flatten)]
        letters: LetterRange,
    },
}

/// Commands for limits.
#[derive(Debug, Subcommand)]
pub enum LimitsCommand {
    /// Prints the limits that apply, as JSON
    #[command(visible_alias = "list")]
    Show,
    /// Changes the limits that a file names; null restores the setting of each node
    Set {
        /// A TOML or JSON file
        file: PathBuf,
    },
    /// Removes all stored limits, so that the settings of each node apply
    Remove,
}

impl ResourceCommand {
    /// The node whose API is used.
    pub fn api(&self) -> &ApiArgs {
        match self {
            Self::Client { api, .. }
            | Self::Shared { api, .. }
            | Self::SharedPolicy { api, .. }
            | Self::View { api, .. }
            | Self::TopicRule { api, .. }
            | Self::DeadLetter { api, .. }
            | Self::Group { api, .. }
            | Self::Provider { api, .. }
            | Self::CertRule { api, .. }
            | Self::Limits { api, .. }
            | Self::Subscriptions { api, .. }
            | Self::Retained { api, .. }
            | Self::Delayed { api, .. }
            | Self::Refusals { api, .. }
            | Self::Audit { api, .. }
            | Self::Events { api, .. }
            | Self::Rates { api, .. } => api,
        }
    }

    /// The arguments of a capture, for a caller that prints its packets as they come.
    pub(crate) fn capture(&self) -> Option<&CaptureArgs> {
        match self {
            Self::Client { command: ClientCommand::Capture(args), .. } => Some(args),
            _ => None,
        }
    }

    /// Whether it takes a payload, and standard input may be meant as that.
    pub(crate) fn has_ambiguous_payload(&self) -> bool {
        matches!(self, Self::TopicRule { command: TopicRuleCommand::Test(args), .. } if args.message.payload.is_ambiguous())
    }

    /// Whether it is a test whose refusal is an exit code.
    pub(crate) fn is_check(&self) -> bool {
        matches!(self, Self::TopicRule { command: TopicRuleCommand::Test(args), .. } if args.check)
    }

    /// Runs the command. Returns the output.
    ///
    /// # Errors
    /// [`CallError`] if the node refuses it or does not answer.
    pub fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let pages = |path, parameters: &[_], list: &ListArgs| {
            api.pages(&with_query(path, parameters), list.limit.get())
        };
        Ok(match self {
            Self::Client { command, .. } => command.run(api)?,
            Self::Shared { command, .. } => command.run(api)?,
            Self::SharedPolicy { command, .. } => command.run(api, ResourceKind::SharedPolicies)?,
            Self::View { command, .. } => command.run(api, ResourceKind::Views)?,
            Self::TopicRule { command, .. } => command.run(api)?,
            Self::DeadLetter { command, .. } => command.run(api)?,
            Self::Group { command, .. } => command.run(api)?,
            Self::Provider { command, .. } => command.run(api, ResourceKind::Providers)?,
            Self::CertRule { command, .. } => command.run(api, ResourceKind::CertificateRules)?,
            Self::Limits { command, .. } => command.run(api)?,
            Self::Subscriptions { client_id, topic, list, .. } => {
                let path = client_id.as_ref().map_or_else(
                    || "subscriptions".to_owned(),
                    |id| format!("clients/{}/subscriptions", encode(id)),
                );
                table(
                    &api.pages(&with_query(&path, &[("topic", topic.as_deref())]), list.limit.get())?,
                    &["client_id", "filter", "share", "qos"],
                )
            }
            Self::Delayed { command, .. } => command.run(api)?,
            Self::Retained { filter, list, .. } => table(
                &with_column(pages("retained", &[("filter", filter.as_deref())], list)?, "payload", |item| {
                    payload(item, "payload")
                }),
                &["topic", "qos", "published", "payload"],
            ),
            Self::Refusals { clear: true, .. } => api.call(Method::DELETE, "/api/v1/access/refusals")?,
            Self::Refusals { contains, list, .. } => {
                refusals(pages("access/refusals", &[("contains", contains.as_deref())], list)?)
            }
            Self::Audit { kind, contains, list, .. } => table(
                &with_list(
                    pages("audit", &[("kind", kind.as_deref()), ("contains", contains.as_deref())], list)?,
                    "changes",
                    audited_change,
                ),
                &["time", "author", "address", "changes"],
            ),
            Self::Events { since, list, .. } => table(
                &pages("cluster/events", &[("since", since.as_deref())], list)?,
                &["from", "to", "detail"],
            ),
            Self::Rates { since, .. } => {
                rates(&api.get(&with_query("rates/history", &[("since", Some(since))]))?)
            }
        })
    }
}

impl ClientCommand {
    fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let path = |client_id| format!("/api/v1/clients/{}", encode(client_id));
        let change = |method, client_id, rest: String, body: Option<Value>, done: &str| {
            api.send(method, &(path(client_id) + &rest), body.as_ref()).map(|_| format!("{client_id} {done}"))
        };
        match self {
            Self::List(args) => args.run(api),
            Self::Show { client_id } => {
                let path = path(client_id);
                let (mut client, rates): (serde_json::Map<String, Value>, Value) =
                    (api.get(&path)?, api.get(&format!("{path}/rates"))?);
                client.extend(
                    ["sentence", "waiting", "waiting_is_more", "oldest_waiting_seconds"]
                        .map(|name| (name.to_owned(), rates[name].clone())),
                );
                api.set_result(client.clone().into());
                if let Some(Value::Object(connection)) = client.remove("connection") {
                    client.extend(connection);
                }
                Ok(columns(
                    &["field", "value"],
                    client.iter().map(|(name, value)| vec![name.clone(), cell(value)]).collect(),
                ))
            }
            Self::Events { client_id } => {
                Ok(table(&api.get(&format!("{}/events", path(client_id)))?, &["time", "detail"]))
            }
            Self::Capture(args) => {
                let mut lines = Vec::new();
                args.run(api, |line, _| {
                    lines.push(line.to_owned());
                    true
                })?;
                Ok(lines.join("\n"))
            }
            Self::Disconnect { client_id, forget } => change(
                Method::DELETE,
                client_id,
                format!("?forget={forget}"),
                None,
                if *forget { "is removed" } else { "is disconnected" },
            ),
            Self::Subscribe { client_id, filter, qos } => change(
                Method::POST,
                client_id,
                "/subscriptions".to_owned(),
                Some(json!({ "filter": filter, "qos": qos })),
                "is subscribed",
            ),
            Self::Unsubscribe { client_id, filter } => change(
                Method::DELETE,
                client_id,
                format!("/subscriptions?filter={}", encode(filter)),
                None,
                "is unsubscribed",
            ),
        }
    }
}

impl LimitsCommand {
    fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let path = "/api/v1/access/limits";
        Ok(match self {
            Self::Show => format!("{:#}", api.get::<Value>(path)?),
            Self::Set { file } => {
                let limits = read_settings(file)?;
                // What `show` prints includes the settings of the node, which would be stored for all nodes.
                if api.get::<Value>(path)? == limits {
                    return Ok("these limits apply already".to_owned());
                }
                pending(api, &api.send(Method::PATCH, path, Some(&limits))?, "the limits are changed")
            }
            Self::Remove => pending(api, &api.put(path, &json!({}))?, "the settings of each node apply"),
        })
    }
}

impl TopicRuleCommand {
    fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let path = |name: &str| format!("/api/v1/access/topic_rules/{}/dead_letters", encode(name));
        match self {
            Self::DeadLetters { name, start } => dead_letters::list(api, &path(name), start, &[]),
            Self::Retry { name, letters } => dead_letters::retry(api, &path(name), letters),
            Self::Discard { name, letters } => dead_letters::discard(api, &path(name), letters),
            Self::Document(command) => command.run(api, ResourceKind::TopicRules),
            Self::Test(args) => args.run(api),
        }
    }
}

/// Shows each object in a list as a text.
fn with_list(page: Value, name: &str, text: fn(&Value) -> String) -> Value {
    with_column(page, name, |item| {
        item[name].as_array().into_iter().flatten().map(text).collect::<Vec<_>>().join("; ")
    })
}

fn audited_change(change: &Value) -> String {
    let verb = match (change["before"].as_u64(), change["after"].as_u64()) {
        (None, None) => "",
        (None, Some(_)) => " added",
        (Some(_), None) => " removed",
        (Some(_), Some(_)) => " changed",
    };
    let name = match change.get("token_name") {
        Some(name) => format!("{} ({})", cell(name), cell(&change["name"])),
        None => cell(&change["name"]),
    };
    let fields: Vec<_> = change["fields"].as_array().into_iter().flatten().map(cell).collect();
    let fields = if fields.is_empty() { String::new() } else { format!(" ({})", fields.join(", ")) };
    format!("{}: {name}{verb}{fields}", cell(&change["kind"]))
}

fn refusals(page: Value) -> String {
    let page =
        with_list(page, "reasons", |said| format!("{}: {}", cell(&said["provider"]), cell(&said["reason"])));
    let page = with_column(page, "cause", cause_of_refusal);
    let mut text =
        table(&page, &["last", "count", "client_id", "user", "address", "node", "reasons", "cause"]);
    if let Some(more @ 1..) = page["more"].as_u64() {
        text += &format!("{more} more: raise --limit, or search with --contains\n");
    }
    let with_code = page["items"].as_array().into_iter().flatten().filter(|item| item["code"].is_string());
    let remedies: BTreeSet<_> =
        with_code.map(|item| format!("{}: {}\n", cell(&item["code"]), cell(&item["remedy"]))).collect();
    if !remedies.is_empty() {
        text.push('\n');
        text.extend(remedies);
    }
    text
}

/// The code and its subject, as `wrong_password user=ann`.
fn cause_of_refusal(refusal: &Value) -> String {
    let subject = refusal["subject"].as_object().into_iter().flatten();
    subject.fold(cell(&refusal["code"]), |text, (kind, name)| format!("{text} {kind}={}", cell(name)))
}

fn rates(answer: &Value) -> String {
    let rows = answer["steps"].as_array().into_iter().flatten().map(|step| {
        let rates = ["published", "delivered", "dropped", "refused"]
            .map(|name| format!("{:.1}", step[name].as_f64().unwrap_or_default()));
        [cell(&step["time"]), cell(&step["clients"])].into_iter().chain(rates).collect()
    });
    columns(&["time", "clients", "published/s", "delivered/s", "dropped/s", "refused/s"], rows.collect())
}
