//! `holdfast status`: the health of the cluster in words, and its nodes and partitions as tables; and `holdfast ready`.

use std::fmt::Write as _;
use std::time::Duration;

use holdfast_node_api::answer::{Cluster, NodeState, Partition, Reason, Replica, ReplicaState};
use holdfast_node_api::findings::{Finding, Health, Level, Mute};
use holdfast_node_api::format::{counted, printable};
use holdfast_node_api::node_names::NodeNames;
use holdfast_node_base::offsets::estimate_between;
use serde::Deserialize;
use serde_json::{Value, json};

use super::usage::usage;
use crate::client::{ApiClient, CallError};

/// Time limit of a health check.
const READY_MAX: Duration = Duration::from_secs(5);

/// The reader of `holdfast status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusLayout {
    /// A person.
    Terminal {
        /// Whether each partition has a row.
        partitions: bool,
    },
    /// A script, which may rely on the positions of lines and columns. Whatever a release adds comes last.
    Piped,
}

/// State of the cluster in words and tables, from the view of `node`.
///
/// # Errors
/// [`CallError`] if the node does not answer. The command prints it and ends.
pub fn status(node: &ApiClient, layout: StatusLayout) -> Result<String, CallError> {
    let health = health(node)?;
    let cluster: Cluster = node.get("/api/v1/cluster")?;
    let response = node.set_result(Value::Null);
    // Health and nodes are worth showing without the rates and the retention.
    let rates: Value = node.get("/api/v1/rates?since=-30s").unwrap_or_default();
    let last_step = rates["steps"].as_array().and_then(|steps| steps.last());
    // A host would move the columns that a script reads.
    let names = if layout == StatusLayout::Piped { NodeNames::default() } else { cluster.names() };
    let mut sections = vec![
        words(&health, layout),
        heading(&cluster, &names),
        node_table(&cluster, &response["commits"], layout),
    ];
    let retention = node.get("/api/v1/retention").ok();
    let usage = usage(&cluster, &names, last_step, retention.as_ref());
    sections.extend(match layout {
        StatusLayout::Terminal { partitions: false } => [usage, partition_summary(&cluster)],
        StatusLayout::Terminal { partitions: true } => [usage, partition_table(&cluster)],
        StatusLayout::Piped => [partition_table(&cluster), usage],
    });
    sections.extend(code_line(&health).filter(|_| layout == StatusLayout::Piped));
    node.set_result(
        json!({ "health": health, "cluster": response, "rates": last_step, "retention": retention }),
    );
    Ok(sections.join("\n"))
}

/// The findings, and their exit code as monitoring plugins have it.
///
/// # Errors
/// As [`status`].
pub fn check(node: &ApiClient) -> Result<(String, u8), CallError> {
    let health = match health(node) {
        Err(CallError::NotReady(state)) => founding(&state),
        other => other?,
    };
    node.set_result(json!(health));
    Ok((
        words(&health, StatusLayout::Piped) + &code_line(&health).unwrap_or_default(),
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
    let detail = "It serves no clients until it has created or joined one.".to_owned();
    let finding = Finding {
        code: "founding".to_owned(),
        level,
        subject: String::new(),
        detail: sentence.clone(),
        advice: detail.clone(),
        cause: None,
        consumers: Vec::new(),
    };
    Health { level, sentence, detail, findings: vec![finding], last_finding: None, muted: Vec::new() }
}

/// The most important fact, what may still fail, and what else needs attention.
fn words(health: &Health, layout: StatusLayout) -> String {
    let with_code = |finding: &Finding| match layout {
        StatusLayout::Terminal { .. } => format!("{} [{}]", finding.detail, finding.code),
        StatusLayout::Piped => finding.detail.clone(),
    };
    let headline = health.findings.iter().find(|finding| finding.detail == health.sentence);
    let sentence = headline.map_or_else(|| health.sentence.clone(), |finding| printable(&with_code(finding)));
    let mut text = format!("{sentence}\n{}\n", health.detail);
    let (mut effects, causes): (Vec<_>, Vec<_>) =
        health.findings.iter().partition(|finding| finding.cause.is_some());
    for cause in causes {
        if cause.detail != health.sentence {
            let _ = writeln!(text, "{}", printable(&with_code(cause)));
        }
        let own = effects.extract_if(.., |effect| effect.cause.as_ref() == Some(&cause.code)).map(with_code);
        for line in [cause.advice.clone()]
            .into_iter()
            .filter(|advice| !advice.is_empty() && *advice != health.detail)
            .chain(own)
        {
            let _ = writeln!(text, "  {}", printable(&line));
        }
    }
    for Mute { code, until, findings } in &health.muted {
        let _ = writeln!(text, "{} is muted until {until}.", printable(code));
        for finding in findings {
            let _ = writeln!(text, "  {}", printable(&finding.detail));
        }
    }
    text
}

/// The codes that `holdfast mute` takes, as a last line, which moves nothing that a script reads. `None`: there is no finding.
fn code_line(health: &Health) -> Option<String> {
    let mut codes: Vec<&str> = Vec::new();
    for finding in &health.findings {
        if !codes.contains(&finding.code.as_str()) {
            codes.push(&finding.code);
        }
    }
    (!codes.is_empty()).then(|| format!("codes of the findings: {}\n", printable(&codes.join(", "))))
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

fn heading(cluster: &Cluster, names: &NodeNames) -> String {
    let Cluster { cluster_id, node_id, feature_level, .. } = cluster;
    let node = names.of(*node_id);
    let mut text = format!("cluster {cluster_id}, seen by node {node}, feature level {feature_level}");
    if !cluster.routing_rules.is_empty() {
        let _ = write!(text, ", routing_rules = {:?}", cluster.routing_rules);
    }
    if let Some(last) = cluster.sealed_partitions.checked_sub(1) {
        let _ = write!(text, ", partitions up to {last} are sealed");
    }
    if cluster.fsync != "always" {
        let _ = write!(text, ", storage.fsync = {}", cluster.fsync);
    }
    text + "\n"
}

/// `commits` is an object with the known commits, by the number of the node.
fn node_table(cluster: &Cluster, commits: &Value, layout: StatusLayout) -> String {
    const AFTER_STATE: usize = 3;
    const AFTER_VERSION: usize = 7;
    let any_catches_up = cluster.nodes.iter().any(|node| node.catching_up.is_some());
    let mut head =
        vec!["node", "address", "state", "leads", "votes", "replicas", "version", "knows level", "zone"];
    head.extend(any_catches_up.then_some("catching up"));
    let commit_column = if layout == StatusLayout::Piped { head.len() } else { AFTER_VERSION };
    let has_commits = commits.as_object().is_some_and(|commits| !commits.is_empty());
    if has_commits {
        head.insert(commit_column, "commit");
    }
    let clients_column = if layout == StatusLayout::Piped { head.len() } else { AFTER_STATE };
    head.insert(clients_column, "clients");
    let nodes = cluster.nodes.iter().map(|node| {
        let counts = [node.leads, node.votes, node.replicas].map(|count| count.to_string());
        let mut row = vec![node.id.to_string(), node.address.clone(), name(node.state).to_owned()];
        row.extend(counts);
        row.extend([node.version.clone(), node.feature_level.to_string()]);
        row.push(node.placement.zone.clone().unwrap_or_else(|| "-".to_owned()));
        if any_catches_up {
            row.push(node.catching_up.map_or_else(|| "-".to_owned(), |progress| progress.remainder()));
        }
        if has_commits {
            row.insert(commit_column, commits[node.id.to_string()].as_str().unwrap_or("-").to_owned());
        }
        row.insert(
            clients_column,
            node.load.clients.map_or_else(|| "-".to_owned(), |count| count.to_string()),
        );
        row
    });
    columns(&head, nodes.collect())
}

fn partition_summary(cluster: &Cluster) -> String {
    let partitions = &cluster.partitions;
    let stored = partitions.iter().map(stored_messages);
    let sealed = match cluster.sealed_partitions {
        0 => String::new(),
        count => format!(" and {count} sealed"),
    };
    format!(
        "{} stored in {}{sealed}; `holdfast status --partitions` lists the partitions\n",
        counted(stored.sum(), "message"),
        counted(cluster.open_partitions().len() as u64, "partition")
    )
}

fn stored_messages(partition: &Partition) -> u64 {
    partition.messages.unwrap_or_else(|| estimate_between(partition.first_offset, partition.next_offset))
}

fn partition_table(cluster: &Cluster) -> String {
    let head = ["partition", "leader", "term", "messages", "committed", "replicas (lag)"];
    columns(&head, cluster.partitions.iter().map(partition_row).collect())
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
        stored_messages(partition).to_string(),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_has_the_code_beside_each_finding_and_a_pipe_keeps_its_lines() {
        let mut health = founding("it waits");
        let other = |code: &str, cause: Option<&str>| Finding {
            code: code.to_owned(),
            detail: "More.".to_owned(),
            cause: cause.map(str::to_owned),
            ..health.findings[0].clone()
        };
        let others = [other("effect", Some("founding")), other("second", None), other("second", None)];
        health.findings.extend(others);
        let text = words(&health, StatusLayout::Terminal { partitions: false });
        for line in ["it waits. [founding]\n", "\n  More. [effect]\n", "\nMore. [second]\n"] {
            assert!(text.contains(line), "{text}");
        }
        assert!(!words(&health, StatusLayout::Piped).contains('['));
        assert_eq!(code_line(&health).unwrap(), "codes of the findings: founding, effect, second\n");
    }
}
