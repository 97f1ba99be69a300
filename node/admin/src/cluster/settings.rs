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
use holdfast_node_config::{Key, NodeDescription, Setting, Source};
use holdfast_node_state::access::AccessKind;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject};
use serde_json::{Value, json};

use crate::auth::routes::Routes;
use crate::context::input::Shared;
use crate::context::nodes::NodeQuestion;
use crate::http::problem::Problem;

/// Bytes in one line of PEM. RFC 7468, section 2.
const PEM_LINE_BYTES: usize = 48;

/// Adds the routes.
pub(crate) fn add(routes: Routes) -> Routes {
    routes
        .add(Method::GET, "/api/v1/settings", VIEWER, settings)
        .add(Method::GET, "/api/v1/listeners", VIEWER, listeners)
        .add(Method::GET, "/api/v1/listeners/ca.pem", VIEWER, authority)
}

async fn settings(State(setup): Shared) -> Result<Json<Value>, Problem> {
    let found = setup.ask_nodes::<NodeDescription>(&NodeQuestion::Description).await?;
    let mut stored = Vec::new();
    if let Some(limits) = setup.document::<Value>(AccessKind::Setting, LIMITS_SETTING).await? {
        add_limits("limits", &limits, &mut stored);
    }
    let mut by_key: BTreeMap<&str, BTreeMap<u64, &Setting>> = BTreeMap::new();
    for (node, description) in &found.answers {
        for setting in description.settings.iter().chain(&stored) {
            by_key.entry(&setting.key).or_default().insert(*node, setting);
        }
    }
    let nodes: Vec<u64> = found.answers.iter().map(|(node, _)| *node).collect();
    let items: Vec<Value> = by_key.iter().map(|(key, settings)| item(key, settings, &nodes)).collect();
    Ok(Json(json!({ "nodes": nodes, "missing_nodes": found.missing, "items": items })))
}

/// One setting on all `nodes`. A node may lack it: the setting of a listener that it does not have.
fn item(name: &str, settings: &BTreeMap<u64, &Setting>, nodes: &[u64]) -> Value {
    let value = |node| match settings.get(node) {
        Some(one) => json!({ "node": node, "value": one.value, "source": one.source, "origin": one.origin }),
        None => json!({ "node": node, "value": null, "source": Source::Default, "origin": null }),
    };
    let values: Vec<Value> = nodes.iter().map(value).collect();
    let key = Key::named(name);
    json!({
        "key": name,
        "default": key.map(|key| key.default).filter(|default| !default.is_empty()),
        "differs": values.windows(2).any(|pair| pair[0]["value"] != pair[1]["value"]),
        "per_node": key.is_some_and(Key::is_per_node),
        "values": values,
    })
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

async fn listeners(State(setup): Shared) -> Result<Json<Value>, Problem> {
    let found = setup.ask_nodes::<NodeDescription>(&NodeQuestion::Description).await?;
    let nodes = found.answers.iter().map(|(node, NodeDescription { listeners, host, http_url, ca, .. })| {
        json!({ "node": node, "host": host, "http_url": http_url, "listeners": listeners, "ca": ca })
    });
    let ca = setup.node.get().is_ok_and(|node| node.description.ca);
    Ok(Json(json!({ "nodes": nodes.collect::<Vec<_>>(), "missing_nodes": found.missing, "ca": ca })))
}

async fn authority(State(setup): Shared) -> Result<Response, Problem> {
    let Some(path) = setup.node.get()?.config.http.ca.clone() else {
        return Err(Problem::new(StatusCode::NOT_FOUND, "this node names no authority in tls.ca"));
    };
    let failed = |error: String| Problem::unavailable(&format!("cannot read the file of tls.ca: {error}"));
    let read = tokio::task::spawn_blocking(move || read_certificates(&path)).await;
    let text = read.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))?;
    let headers = [
        (header::CONTENT_TYPE, "application/x-pem-file"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"ca.pem\""),
    ];
    Ok((headers, text).into_response())
}

/// The certificates of a PEM file, and nothing else of it: the file may hold a private key too.
fn read_certificates(path: &Path) -> Result<String, pem::Error> {
    let mut text = String::new();
    for certificate in CertificateDer::pem_file_iter(path)? {
        let lines: Vec<String> =
            certificate?.chunks(PEM_LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
        text += &format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"));
    }
    if text.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(text) }
}
