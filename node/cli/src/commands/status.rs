//! `holdfast status`: the health of the cluster in words, and its nodes and partitions as tables; and `holdfast ready`.

use std::fmt::Write as _;
use std::time::Duration;

use holdfast_node_api::answer::{Cluster, NodeState, Partition, Reason, Replica, ReplicaState};
use holdfast_node_api::findings::{Finding, Health, Level};
use holdfast_node_api::format::printable;
use holdfast_node_base::offsets::messages_between;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::{ApiClient, CallError};

/// Time limit of a health check.
const READY_MAX: Duration = Duration::from_secs(5);

/// State of the cluster in words and tables, from the view of `node`.
///
/// # Errors
/// [`CallError`] if the node does not answer. The command prints it and ends.
pub fn status(node: &ApiClient) -> Result<String, CallError> {
    let health = health(node)?;
    let text = words(&health) + "\n" + &table(&node.get("/api/v1/cluster")?);
    let cluster = node.set_result(Value::Null);
    node.set_result(json!({ "health": health, "cluster": cluster }));
    Ok(text)
}

/// The findings, and their exit code as monitoring plugins have it.
///
/// # Errors
/// As [`status`].
#[doc(hidden)]
pub fn check(node: &ApiClient) -> Result<(String, u8), CallError> {
    let health = match health(node) {
        Err(CallError::NotReady(state)) => founding(&state),
        other => other?,
    };
    node.set_result(json!(health));
    Ok((
        words(&health),
        match health.level {
            Level::Bad => 2,
            Level::Warn => 1,
            Level::Plain | Level::Good => 0,
        },
    ))
}

/// A node that waits for its founding answers only the probe, which names the missing nodes.
fn health(node: &ApiClient) -> Result<Health, CallError> {
    node.get("/api/v1/health").map_err(|error| match &error {
        CallError::Refused { status, .. } if status.starts_with("503") => ready(node)
            .err()
            .filter(|_| node.set_result(Value::Null)["reasons"][0]["code"] == "founding")
            .unwrap_or(error),
        _ => error,
    })
}

/// The health of a node that is in no cluster yet.
fn founding(state: &str) -> Health {
    let (level, sentence) = (Level::Bad, format!("This node is in no cluster yet: {state}."));
    let detail = "It serves no clients until it has founded or joined one.".to_owned();
    let finding = Finding {
        code: "founding".to_owned(),
        level,
        subject: String::new(),
        detail: sentence.clone(),
        advice: detail.clone(),
        cause: None,
    };
    Health { level, sentence, detail, findings: vec![finding], last_finding: None }
}

/// The most important fact, what may still fail, and what else needs attention.
fn words(health: &Health) -> String {
    let mut text = format!("{}\n{}\n", health.sentence, health.detail);
    let (mut effects, causes): (Vec<_>, Vec<_>) =
        health.findings.iter().partition(|finding| finding.cause.is_some());
    for cause in causes {
        if cause.detail != health.sentence {
            let _ = writeln!(text, "{}", printable(&cause.detail));
        }
        let own = effects
            .extract_if(.., |effect| effect.cause.as_ref() == Some(&cause.code))
            .map(|effect| &effect.detail);
        for line in [&cause.advice]
            .into_iter()
            .filter(|advice| !advice.is_empty() && **advice != health.detail)
            .chain(own)
        {
            let _ = writeln!(text, "  {}", printable(line));
        }
    }
    text
}

/// Whether `node` serves MQTT.
///
/// # Errors
/// [`CallError`] with the reasons if it does not, or if it does not answer.
pub fn ready(node: &ApiClient) -> Result<String, CallError> {
    let (status, text) = node.answer("GET /readyz", READY_MAX)?;
    node.set_result(serde_json::from_str(&text).unwrap_or_default());
    if status == 200 {
        return Ok("ready".to_owned());
    }
    let answer: Ready = serde_json::from_str(&text).unwrap_or_default();
    let reasons: Vec<String> = answer.reasons.into_iter().map(|reason| reason.detail).collect();
    Err(CallError::NotReady(reasons.join("; ")))
}

/// Answer of `/readyz`.
#[derive(Default, Deserialize)]
struct Ready {
    reasons: Vec<Reason>,
}

/// Name of a state.
pub(crate) fn name(state: NodeState) -> &'static str {
    match state {
        NodeState::Alive => "alive",
        NodeState::Dead => "dead",
        NodeState::Joining => "joining",
        NodeState::Draining => "draining",
        NodeState::Removed => "removed",
    }
}

fn table(cluster: &Cluster) -> String {
    let Cluster { cluster_id, node_id, feature_level, .. } = cluster;
    let mut text = format!("cluster {cluster_id}, seen by node {node_id}, feature level {feature_level}");
    if !cluster.routing_rules.is_empty() {
        let _ = write!(text, ", routing_rules = {:?}", cluster.routing_rules);
    }
    if cluster.fsync != "always" {
        let _ = write!(text, ", storage.fsync = {}", cluster.fsync);
    }
    text.push_str("\n\n");
    let any_catches_up = cluster.nodes.iter().any(|node| node.catching_up.is_some());
    let nodes = cluster.nodes.iter().map(|node| {
        let counts = [node.leads, node.votes, node.replicas].map(|count| count.to_string());
        let mut row = vec![node.id.to_string(), node.address.clone(), name(node.state).to_owned()];
        row.extend(counts);
        row.extend([node.version.clone(), node.feature_level.to_string()]);
        row.push(node.placement.zone.clone().unwrap_or_else(|| "-".to_owned()));
        if any_catches_up {
            row.push(node.catching_up.map_or_else(|| "-".to_owned(), |progress| progress.remainder()));
        }
        row
    });
    let mut head =
        vec!["node", "address", "state", "leads", "votes", "replicas", "version", "knows level", "zone"];
    head.extend(any_catches_up.then_some("catching up"));
    text.push_str(&columns(&head, nodes.collect()));
    text.push('\n');
    let partitions = cluster.partitions.iter().map(partition_row).collect();
    text.push_str(&columns(
        &["partition", "leader", "term", "messages", "committed", "replicas (lag)"],
        partitions,
    ));
    text
}

fn partition_row(partition: &Partition) -> Vec<String> {
    let lag = |replica: &Replica| match replica.r#match {
        Some(matched) => partition.committed.saturating_sub(matched).to_string(),
        None if partition.leader.is_some() => replica.behind.to_string(),
        None => "?".to_owned(),
    };
    let replicas = partition.replicas.iter().map(|replica| {
        let learner = if replica.state == ReplicaState::Learner { " learner" } else { "" };
        format!("{}{learner} ({})", replica.node, lag(replica))
    });
    vec![
        partition.id.to_string(),
        partition.leader.map_or("none".into(), |node| node.to_string()),
        partition.term.to_string(),
        messages_between(partition.first_offset, partition.next_offset).to_string(),
        partition.committed.to_string(),
        replicas.collect::<Vec<_>>().join(", "),
    ]
}

/// Formats a table with a header row.
pub fn columns(head: &[&str], rows: Vec<Vec<String>>) -> String {
    let rows: Vec<Vec<String>> =
        rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let head: Vec<String> = head.iter().map(|text| (*text).to_owned()).collect();
    let width =
        |column: usize| rows.iter().chain([&head]).map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    let mut text = String::new();
    for row in [&head].into_iter().chain(&rows) {
        let cells: Vec<String> =
            row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        text.push_str(cells.join("  ").trim_end());
        text.push('\n');
    }
    text
}
