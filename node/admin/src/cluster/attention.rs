//! Findings that need somebody although the cluster serves.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_node_access::Policy;
use holdfast_node_api::answer::{Client, Cluster, NodeState, Partition, StartFault};
use holdfast_node_api::findings::{Finding, Level};
use holdfast_node_api::format::{counted, duration, number};
use holdfast_node_base::cluster_time;
use holdfast_node_base::metrics::{Activity, Count};

use super::delay_findings::{clients_waiting, delay_findings};
use super::thread_findings::stuck_thread;
use crate::findings::FindingCode;
use crate::monitor::{ClientLoss, ClusterStep, MonitorState, Subject};

const MINUTE: u64 = 60_000;
const DAY: u64 = 24 * 60 * MINUTE;
/// Steps of a minute.
const MINUTE_STEPS: usize = 6;
/// Slow consumers that are named.
const CLIENTS_MAX: usize = 5;
/// Refusals for one reason in a minute that need no attention.
const REFUSALS_MAX: u64 = 10;
/// Reasons for which QoS 0 is dropped although its subscriber is connected.
const QOS0_REASONS: [&str; 5] = ["outgoing_full", "no_leader", "leader_moved", "queue_full", "limited"];

/// The findings.
pub(crate) fn needs_attention(cluster: &Cluster, state: &MonitorState) -> Vec<Finding> {
    let steps = state.rates.since(state.rates.complete.saturating_sub(5 * MINUTE));
    let minutes: Vec<Activity> = steps.rchunks(MINUTE_STEPS).map(sum).collect();
    let mut slow: Vec<&Client> = state.sample.slow.iter().collect();
    slow.sort_by_key(|client| std::cmp::Reverse(client.backlog));
    let mut findings = Vec::from_iter(missing_copies(cluster));
    findings.extend(cluster.stuck_threads.iter().map(|stuck| stuck_thread(cluster, stuck)));
    findings.extend(cluster.start_faults.iter().map(|fault| cannot_restart(cluster, fault)));
    findings.extend(super::trust_findings::trust_findings(cluster));
    findings.extend(state.missing_links.findings(cluster, state.sample.time));
    findings.extend(mass_disconnect(state));
    findings.extend(cluster.nodes.iter().filter_map(|node| clients_waiting(cluster, node.id, &node.load)));
    findings.extend(super::retention::retention_findings(state));
    findings.extend(super::forgotten_consumers::backlogs_fill_disk(cluster, state));
    findings.extend(super::kept_history::history_kept(state));
    findings.extend(super::replication_findings::replication_findings(cluster));
    findings.extend(cluster.nodes.iter().filter_map(|node| certificate(cluster, node.id, state)));
    findings.extend(integrations(cluster, state));
    findings.extend(minutes.first().into_iter().flat_map(refusals));
    findings.extend(cluster.nodes.iter().flat_map(|node| delay_findings(cluster, node.id, &node.load)));
    findings.extend(dropped(&minutes));
    findings.extend(slow.into_iter().filter_map(|client| slow_consumer(client, state)).take(CLIENTS_MAX));
    findings.extend(growing_backlog(state, &findings));
    findings.extend(state.shares.findings());
    findings.extend_from_slice(&state.reconnects);
    findings.extend(state.seeds.finding(cluster, state.sample.time));
    findings.extend(super::placement_findings::placement_findings(cluster));
    findings.extend(state.client_balance.finding(cluster, state.sample.time));
    findings.extend(versions(cluster, state.sample.time));
    findings
}

/// A client that is named as a slow consumer already gets no second headline.
fn growing_backlog(state: &MonitorState, others: &[Finding]) -> Option<Finding> {
    let finding = state.backlogs.finding(state.sample.time)?;
    let slow = others
        .iter()
        .find(|other| FindingCode::ClientBehind.matches(other) && other.subject == finding.subject);
    Some(Finding { cause: slow.map(|slow| slow.code.clone()), ..finding })
}

fn sum(steps: &[ClusterStep]) -> Activity {
    let mut sum = Activity::default();
    steps.iter().for_each(|step| sum.add(&step.activity));
    sum
}

fn cannot_restart(cluster: &Cluster, StartFault { node, cause }: &StartFault) -> Finding {
    let end = if cause.ends_with('?') { "" } else { "." };
    let detail = format!("Node {} could not start again: {cause}{end}", cluster.name_of(*node));
    FindingCode::CannotRestart.finding(node, detail)
}

fn mass_disconnect(state: &MonitorState) -> Option<Finding> {
    let ClientLoss { before, left, .. } = state.events.connections.loss?;
    let detail = match left {
        0 => format!("All {} clients were disconnected, and none is back.", number(before)),
        _ => format!(
            "{} of {} clients were disconnected, and are not back.",
            number(before - left),
            number(before)
        ),
    };
    Some(FindingCode::MassDisconnect.finding("", detail))
}

fn missing_copies(cluster: &Cluster) -> Option<Finding> {
    let is_dead = |id: u64| cluster.nodes.iter().any(|node| node.id == id && node.state == NodeState::Dead);
    let copies = |one: &Partition| {
        let wanted = one.replicas.len().min(cluster.replicas as usize);
        (one.replicas.iter().filter(|replica| !is_dead(replica.node)).count(), wanted)
    };
    let (left, wanted) =
        cluster.used_partitions().map(copies).filter(|(left, wanted)| left < wanted).min()?;
    let detail = format!("Partitions have {left} of {wanted} copies.");
    Some(FindingCode::CopiesMissing.finding("", detail))
}

fn certificate(cluster: &Cluster, node: u64, state: &MonitorState) -> Option<Finding> {
    let now = cluster_time::date_of(state.sample.time);
    let end = state.certificates.get(&node)?.as_ref().filter(|end| end.is_near(now))?;
    let (level, ends) = match end.time.checked_sub(now) {
        Some(left) => (Level::Warn, format!("ends in {}", duration(left / 1_000))),
        None => (Level::Bad, "has ended".to_owned()),
    };
    let detail = format!("The certificate {} of node {} {ends}.", end.file, cluster.name_of(node));
    Some(Finding { level, ..FindingCode::CertificateEnds.finding(node, detail) })
}

/// Integrations that cannot deliver. The last report of a node that is down does not count: another node runs them now.
fn integrations(cluster: &Cluster, state: &MonitorState) -> Vec<Finding> {
    let runners =
        cluster.nodes.iter().filter(|node| matches!(node.state, NodeState::Alive | NodeState::Draining));
    let reported = runners.filter_map(|node| state.integrations.get(&node.id)).flatten();
    let failing: BTreeMap<_, _> = reported.filter(|(_, one)| one.needs_attention).collect();
    let findings = failing.into_iter().map(|(name, one)| {
        let (code, detail) = if one.has_when_errors {
            (
                FindingCode::IntegrationWhenErrors,
                format!("The condition of integration {name} keeps failing."),
            )
        } else {
            (FindingCode::IntegrationFailing, format!("Integration {name} cannot deliver."))
        };
        code.with_advice(name, detail, &one.reason)
    });
    findings.collect()
}

fn refusals(minute: &Activity) -> impl Iterator<Item = Finding> {
    minute.refused.iter().filter(|(_, count)| **count > REFUSALS_MAX).map(|(reason, count)| {
        let advice = match reason.as_str() {
            "unauthorized" => "The list of refusals names the clients and what each provider said.",
            "quota" => "A limit of connections, connects or sessions is reached.",
            "transport" => "TLS, WebSocket or the PROXY header fails before CONNECT.",
            "other" => "The list of refusals names the clients and their reasons.",
            _ => "",
        };
        // The metric has no label for blocked clients.
        let words = if reason == "other" { "blocked, or for a rare reason" } else { reason };
        let detail = format!("{} connections were refused in the last minute ({words}).", number(*count));
        FindingCode::Refusals.with_advice(reason, detail, advice)
    })
}

/// QoS 0 is dropped for more than 1 % of the deliveries in each of five minutes.
fn dropped(minutes: &[Activity]) -> Option<Finding> {
    let by_reason = |minute: &Activity| {
        QOS0_REASONS.map(|reason| (minute.dropped.get(reason).copied().unwrap_or(0), reason))
    };
    let lost = |minute: &Activity| by_reason(minute).iter().map(|(count, _)| count).sum::<u64>();
    if minutes.len() < 5 || minutes.iter().any(|minute| lost(minute) * 99 <= minute.count(Count::PublishSent))
    {
        return None;
    }
    let (_, reason) = by_reason(&minutes[0]).into_iter().max()?;
    let detail =
        format!("{} messages of QoS 0 were dropped in 5 min.", number(minutes.iter().map(lost).sum()));
    Some(FindingCode::MessagesDropped.with_advice(
        reason,
        detail,
        &format!("The most frequent reason is {reason}."),
    ))
}

/// A slow consumer falls further behind, or is far behind for ten minutes.
fn slow_consumer(client: &Client, state: &MonitorState) -> Option<Finding> {
    let Client { client_id, backlog, .. } = client;
    let event = state.events.ongoing(&Subject::SlowConsumer(client_id.clone()))?;
    let steps = state.clients.steps(client_id);
    let mut minute = steps.iter().rev().take(MINUTE_STEPS).filter(|step| step.time() > client.since.0);
    let advice = if minute.next_back().is_some_and(|step| u64::from(step.behind) < *backlog) {
        FindingCode::ClientBehind.advice().to_owned()
    } else {
        let lasted = Some(event.to.saturating_sub(event.from)).filter(|lasted| *lasted > 10 * MINUTE)?;
        format!("It has had a large backlog for {}.", duration(lasted / 1_000))
    };
    let detail = format!("{client_id} has a backlog of {}.", counted(*backlog, "message"));
    Some(FindingCode::ClientBehind.with_advice(client_id, detail, &advice))
}

/// Processes of two versions have run for a day.
fn versions(cluster: &Cluster, now: u64) -> Option<Finding> {
    let alive = cluster.nodes.iter().filter(|node| node.state == NodeState::Alive);
    let old = alive.filter(|node| node.load.since.is_some_and(|since| since.0 + DAY < now));
    let versions: BTreeMap<&str, u64> = old.map(|node| (node.version.as_str(), node.id)).collect();
    let named: Vec<String> = versions
        .iter()
        .map(|(version, node)| format!("node {} runs {version}", cluster.name_of(*node)))
        .collect();
    let detail = format!("Versions have differed for more than a day: {}.", named.join(", "));
    (named.len() > 1).then(|| FindingCode::VersionsDiffer.finding("", detail))
}

/// Names the roles that were stored with an unknown placeholder.
pub(super) fn ambiguous_roles(policy: &Policy) -> Vec<Finding> {
    let finding = |name| {
        FindingCode::RoleAmbiguous
            .finding(name, format!("A rule of the role {name} has an unknown placeholder."))
    };
    BTreeSet::from_iter(policy.ambiguous_roles()).into_iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_need_attention_above_one_percent_in_each_of_five_minutes() {
        let minute = |lost| Activity {
            counts: [(Count::PublishSent as usize, 990)].into(),
            dropped: [("outgoing_full".to_owned(), lost), ("expired".to_owned(), 500)].into(),
            ..Activity::default()
        };
        assert_eq!(
            dropped(&[11; 5].map(minute)).unwrap().detail,
            "55 messages of QoS 0 were dropped in 5 min."
        );
        assert_eq!(dropped(&[11; 4].map(minute)), None);
        assert_eq!(dropped(&[900, 900, 10, 900, 900].map(minute)), None);
    }

    #[test]
    fn a_finding_about_refusals_names_blocks() {
        let minute = Activity { refused: [("other".to_owned(), 11)].into(), ..Activity::default() };
        assert!(refusals(&minute).next().unwrap().detail.contains("(blocked"));
    }
}
