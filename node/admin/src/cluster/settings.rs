//! Settings and listeners of all nodes, and the certificate with which clients verify them.

use std::collections::BTreeMap;
use std::path::Path;

use axum::Json;
use axum::extract::State;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_node_api::rights::VIEWER;
use holdfast_node_base::limits::LIMITS_SETTING;
use holdfast_node_base::pem;
use holdfast_node_config::{Key, ListenerDescription, NodeDescription, Setting, Source};
use holdfast_node_state::access::AccessKind;
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use crate::auth::routes::Routes;
use crate::context::files::FileReader;
use crate::context::input::Shared;
use crate::context::nodes::NodeQuestion;
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Bytes in one line of PEM. RFC 7468, section 2.
const PEM_LINE_BYTES: usize = 48;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        settings,
        Operation::new(Method::GET, "/api/v1/settings", VIEWER)
            .named("settings", "The settings of all nodes, with their sources."),
    );
    routes.add(
        listeners,
        Operation::new(Method::GET, "/api/v1/listeners", VIEWER)
            .named("listeners", "The MQTT listeners of all nodes."),
    );
    routes.add(
        authority,
        Operation::new(Method::GET, "/api/v1/listeners/ca.pem", VIEWER)
            .named(
                "listenerAuthority",
                "The certificates of tls.ca, with which clients verify the listeners.",
            )
            .answers_with("application/x-pem-file", "The certificates.")
            .fails(404, "This node has no tls.ca."),
    );
}

/// The settings of all nodes.
#[derive(Serialize, ToSchema)]
struct Settings {
    nodes: Vec<u64>,
    /// Nodes that did not respond.
    missing_nodes: Vec<u64>,
    items: Vec<ShownSetting>,
}

/// One setting on all nodes.
#[derive(Serialize, ToSchema)]
#[schema(as = Setting)]
struct ShownSetting {
    key: String,
    #[schema(required)]
    default: Option<&'static str>,
    /// The nodes have different values.
    differs: bool,
    /// Different values are usual: addresses, files, numbers of nodes.
    per_node: bool,
    values: Vec<NodeValue>,
    /// Its meaning, as the manual gives it.
    description: String,
}

/// The value of a setting on one node.
#[derive(Serialize, ToSchema)]
struct NodeValue {
    node: u64,
    /// As in the environment; null: unset.
    #[schema(required)]
    value: Option<String>,
    /// `cluster`: a limit that is stored by /api/v1/access/limits.
    source: Source,
    /// File and line, variable or flag.
    #[schema(required)]
    origin: Option<String>,
}

async fn settings(State(api): Shared) -> Result<Json<Settings>, Problem> {
    let found = api.ask_nodes(NodeQuestion::Description, ()).await?;
    let mut stored = Vec::new();
    if let Some(limits) = api.document::<Value>(AccessKind::Setting, LIMITS_SETTING).await? {
        add_limits("limits", &limits, &mut stored);
    }
    let mut by_key: BTreeMap<&str, BTreeMap<u64, &Setting>> = BTreeMap::new();
    for (node, description) in &found.answers {
        for setting in description.settings.iter().chain(&stored) {
            by_key.entry(&setting.key).or_default().insert(*node, setting);
        }
    }
    let nodes: Vec<u64> = found.answers.iter().map(|(node, _)| *node).collect();
    let items = by_key.iter().map(|(key, settings)| item(key, settings, &nodes)).collect();
    Ok(Json(Settings { nodes, missing_nodes: found.missing, items }))
}

/// One setting on all `nodes`. A node may lack it: the setting of a listener that it does not have.
fn item(name: &str, settings: &BTreeMap<u64, &Setting>, nodes: &[u64]) -> ShownSetting {
    let value = |&node: &u64| match settings.get(&node) {
        Some(setting) => NodeValue {
            node,
            value: setting.value.clone(),
            source: setting.source,
            origin: setting.origin.clone(),
        },
        None => NodeValue { node, value: None, source: Source::Default, origin: None },
    };
    let values: Vec<NodeValue> = nodes.iter().map(value).collect();
    let key = Key::named(name);
    ShownSetting {
        key: name.to_owned(),
        default: key.map(|key| key.default).filter(|default| !default.is_empty()),
        differs: values.windows(2).any(|pair| pair[0].value != pair[1].value),
        per_node: key.is_some_and(Key::is_per_node),
        description: key.and_then(|key| description(key.name)).unwrap_or_default(),
        values,
    }
}

/// Adds the stored limits below `path`, under the keys of the settings that they override.
fn add_limits(path: &str, limits: &Value, settings: &mut Vec<Setting>) {
    let value = match limits {
        Value::Object(fields) => {
            return fields
                .iter()
                .for_each(|(name, one)| add_limits(&format!("{path}.{name}"), one, settings));
        }
        Value::Array(rates) => rates.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", "),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let key = match path {
        "limits.sessions_max" => "mqtt.sessions_max".to_owned(),
        _ => path.replacen("limits.listeners.", "listener.", 1),
    };
    settings.push(Setting { key, value: Some(value), source: Source::Cluster, origin: None });
}

/// The MQTT listeners of all nodes.
#[derive(Serialize, ToSchema)]
struct Listeners {
    nodes: Vec<NodeListeners>,
    /// Nodes that did not respond.
    missing_nodes: Vec<u64>,
    /// This node serves /api/v1/listeners/ca.pem.
    ca: bool,
}

/// The MQTT listeners of one node.
#[derive(Serialize, ToSchema)]
struct NodeListeners {
    node: u64,
    /// Name under which the other nodes reach it; null for a single node.
    #[schema(required)]
    host: Option<String>,
    #[schema(required)]
    http_url: Option<String>,
    listeners: Vec<ListenerDescription>,
    /// The node has the setting tls.ca.
    ca: bool,
}

async fn listeners(State(api): Shared) -> Result<Json<Listeners>, Problem> {
    let found = api.ask_nodes(NodeQuestion::Description, ()).await?;
    let nodes =
        found.answers.into_iter().map(|(node, NodeDescription { listeners, host, http_url, ca, .. })| {
            NodeListeners { node, host, http_url, listeners, ca }
        });
    let ca = api.node.get().is_ok_and(|node| node.description.ca);
    Ok(Json(Listeners { nodes: nodes.collect(), missing_nodes: found.missing, ca }))
}

async fn authority(State(api): Shared) -> Result<Response, Problem> {
    static READER: FileReader = FileReader::new();
    let Some(path) = api.node.get()?.config.http.ca.clone() else {
        return Err(Problem::new(StatusCode::NOT_FOUND, "tls.ca is not set on this node"));
    };
    let read = READER.read(&api, move || read_certificates(&path)).await?;
    let text =
        read.map_err(|error| Problem::unavailable(&format!("cannot read the file of tls.ca: {error}")))?;
    let headers = [
        (header::CONTENT_TYPE, "application/x-pem-file"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"ca.pem\""),
    ];
    Ok((headers, text).into_response())
}

/// The certificates of a file as PEM, and nothing else of it: the file may hold a private key too.
fn read_certificates(path: &Path) -> std::io::Result<String> {
    let mut text = String::new();
    for certificate in pem::certificates(&std::fs::read(path)?)? {
        let lines: Vec<String> =
            certificate.chunks(PEM_LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
        text += &format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"));
    }
    Ok(text)
}

/// The last cell of the row for a key in the manual, without its markup.
fn description(key: &str) -> Option<String> {
    const MANUAL: &str = include_str!("../../../../docs/reference/configuration.md");
    let row = MANUAL.split_once(&format!("\n| `{key}` |"))?.1.lines().next()?;
    let mut parts = row.trim_end_matches([' ', '|']).rsplit(" | ").next()?.split("](");
    let first = parts.next()?;
    Some(
        parts
            .fold(first.to_owned(), |text, part| text + part.split_once(')').map_or(part, |(_, rest)| rest))
            .replace(['`', '['], "")
            .replace("**", ""),
    )
}
