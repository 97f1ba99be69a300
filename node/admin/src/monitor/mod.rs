//! The recent past of the cluster, on each node: rates, events, and the rates of some clients.
//!
//! Each node samples itself, and fetches the rates and events that the others know. Merging is commutative, so all nodes
//! come to the same state, and the past of a node outlives it.

mod archive;
mod access_changes;
mod refused_logins;
mod journal;
mod clients;
mod client_balance;
mod missing_links;
pub(crate) mod seeds;
pub(crate) mod balancers;
pub(crate) mod backlogs;
pub(crate) mod shares;
mod held_bytes;
mod commits;
mod events;
mod removed_messages;
mod majority;
mod connections;
mod rates;
pub(crate) mod stall;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use holdfast_node_api::answer::{Client, Cluster};
use holdfast_node_api::findings::{Finding, Health};
use holdfast_node_channel::query::AccessDocument;
use holdfast_node_channel::query::status::NodeSample;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_config::Config;
use serde::{Deserialize, Serialize};

use crate::simulation::spawn_blocking;

pub(crate) use access_changes::{AccessEvent, BacklogEvent};
pub(crate) use archive::{HistoryQuestion, MINUTE};
pub(crate) use clients::{ClientRates, ClientStep};
pub(crate) use connections::ClientLoss;
pub(crate) use events::{ClusterEvent, ClusterEvents, EVENTS_MAX, Subject};
pub(crate) use majority::LostMajority;
pub(crate) use rates::{ClusterRates, ClusterStep, NodeStep, STEP, Series, most_complete};

/// Time in ms by which an exchange reaches back behind the last one, because news may come late.
const OVERLAP: u64 = 60_000;
/// Age in ms of a node's last report from which on the others pass its steps on. If they always did, the bytes of an exchange
/// would grow with the cube of the number of nodes.
const REPORT_AGE_MAX: u64 = 2 * STEP;

/// The state, and the settings that answers about it name.
#[derive(Debug, Default)]
pub struct Monitor {
    state: Mutex<MonitorState>,
    archive: Arc<tokio::sync::Mutex<archive::Archive>>,
    pub(crate) commits: commits::Commits,
    pub(crate) balancers: Arc<balancers::Balancers>,
    /// Files with the certificates of this node.
    pub(crate) certificates: Vec<PathBuf>,
    /// Kind of each listener, by its name.
    pub(crate) transports: BTreeMap<String, &'static str>,
    /// Whether the HTTP port uses TLS.
    pub(crate) is_https: bool,
    /// `retention.age`.
    pub(crate) retention_age: Duration,
    /// The stall of the hub.
    pub stall: stall::Stall,
    /// For each seed, those of its addresses at which a node of another cluster answers.
    pub other_clusters: tokio::sync::watch::Sender<BTreeMap<String, Vec<SocketAddr>>>,
    /// Kafka consumer groups that need attention.
    pub(crate) consumer_groups: tokio::sync::watch::Sender<Vec<Finding>>,
    /// The Kafka consumer group that is furthest behind.
    pub(crate) largest_group_backlog: tokio::sync::watch::Sender<Option<GroupBacklog>>,
    /// Providers that some node cannot use.
    pub(crate) unusable_providers: tokio::sync::watch::Sender<Vec<Finding>>,
}

/// The part of the log that a Kafka consumer group keeps from retention for one view.
#[derive(Debug)]
pub(crate) struct GroupBacklog {
    pub(crate) group: String,
    pub(crate) view: String,
    pub(crate) bytes: u64,
}

impl Monitor {
    /// The monitor of a node with these settings.
    pub fn new(config: &Config) -> Self {
        let listeners = &config.listeners.mqtt;
        let tls = listeners.iter().filter_map(|listener| listener.tls.as_ref()).chain(&config.http.tls);
        let link = config.cluster.tls.iter().flat_map(|tls| [&tls.cert, &tls.ca]);
        Self {
            state: MonitorState {
                seeds: seeds::Seeds::new(&config.cluster.seeds),
                drops_oldest: config.retention.drops_oldest,
                ..MonitorState::default()
            }
            .into(),
            commits: Default::default(),
            balancers: Arc::default(),
            other_clusters: Default::default(),
            consumer_groups: Default::default(),
            largest_group_backlog: Default::default(),
            unusable_providers: Default::default(),
            archive: Arc::new(archive::Archive::new(config.data_dir.join("monitor")).into()),
            certificates: tls.flat_map(|tls| &tls.pairs).map(|(cert, _)| cert).chain(link).cloned().collect(),
            transports: listeners.iter().map(|one| (one.name.clone(), one.kind.name())).collect(),
            is_https: config.http.tls.is_some(),
            retention_age: config.retention.age,
            stall: stall::Stall::new(config.cluster.election_timeout_max, config.cluster.lease),
        }
    }

    /// Sets the commit from which this node was built.
    #[must_use]
    pub fn with_commit(mut self, commit: Option<&'static str>) -> Self {
        self.commits.local = commit;
        self
    }

    /// The report for a node that has the reports of these times.
    pub(crate) fn report(&self, reported: &BTreeMap<u64, u64>) -> MonitorReport {
        MonitorReport { commit: self.commits.local.map(str::to_owned), ..self.state().report(reported) }
    }

    /// Merges the report of a node.
    pub(crate) fn merge(&self, node: u64, mut report: MonitorReport) {
        let mut state = self.state();
        if let Some(row) = state.sample.cluster.nodes.iter().find(|row| row.id == node) {
            self.commits.record(row, report.commit.take());
        }
        state.merge(node, report);
    }

    /// The state. Only the admin thread uses it.
    pub(crate) fn state(&self) -> MutexGuard<'_, MonitorState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads what earlier processes have saved.
    pub(crate) async fn restore(&self, shared: Arc<SharedState>, now: u64) {
        let mut archive = Arc::clone(&self.archive).lock_owned().await;
        let records = spawn_blocking(move || archive.restore(shared, now)).await.unwrap_or_default();
        let state = &mut *self.state();
        for step in records.steps {
            state.rates.complete = state.rates.complete.max(step.time.min(now));
            state.rates.add(step);
        }
        records.events.into_iter().for_each(|event| state.events.add(event));
        state.is_restored = true;
    }

    /// Writes what is new to the disk. While an earlier write waits for it, only the last one waits too.
    pub(crate) async fn save(&self, is_last: bool) {
        let archive = Arc::clone(&self.archive);
        let Some(mut archive) =
            (if is_last { Some(archive.lock_owned().await) } else { archive.try_lock_owned().ok() })
        else {
            return;
        };
        let (records, now) = {
            let state = &mut *self.state();
            if is_last {
                state.events.observe_stop(
                    state.sample.cluster.node_id,
                    holdfast_node_base::cluster_time::group_time(),
                );
            }
            (
                archive.select(&state.rates, &state.events, state.sample.cluster.node_id, is_last),
                state.sample.time,
            )
        };
        let _ = spawn_blocking(move || archive.save(records, now)).await;
    }

    pub(crate) async fn forget_refusals(&self) {
        let mut archive = Arc::clone(&self.archive).lock_owned().await;
        let _ = spawn_blocking(move || archive.forget_refusals()).await;
    }

    /// The rates of the cluster by the minute, as far as this node has them.
    pub(crate) async fn history(&self, question: HistoryQuestion) -> Vec<ClusterStep> {
        let archive = Arc::clone(&self.archive).lock_owned().await;
        let recent = self.state().rates.since(question.from);
        spawn_blocking(move || archive.history(&question, recent)).await.unwrap_or_default()
    }
}

/// The certificate of a node that ends first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct CertificateEnd {
    /// End of its validity, ms since 1970.
    pub(crate) time: u64,
    /// Name of its file.
    pub(crate) file: String,
    /// Whether it was issued for a year or more.
    #[serde(default)]
    pub(crate) is_long_lived: bool,
}

impl CertificateEnd {
    /// Whether the health warns of it. Programs renew short-lived certificates late, so an early warning would never end.
    pub(crate) fn is_near(&self, now: u64) -> bool {
        let days = if self.is_long_lived { 90 } else { 14 };
        self.time < now + days * 86_400_000
    }
}

/// An integration whose messages waited for its target at the end of a step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FailingIntegration {
    /// The reason in its status.
    pub(crate) reason: String,
    /// Whether it is misconfigured, or has failed at the step before too.
    pub(crate) needs_attention: bool,
    /// Whether no message waits, but its `when` keeps failing.
    #[serde(default)]
    pub(crate) has_when_errors: bool,
}

/// The state of the monitor.
#[derive(Debug, Default)]
pub(crate) struct MonitorState {
    /// The last sample.
    pub(crate) sample: Arc<NodeSample>,
    /// Health and cluster at the last sample, for all readers of the stream. `None`: the hub does not answer.
    pub(crate) latest: Option<Arc<(Health, Cluster)>>,
    pub(crate) rates: ClusterRates,
    pub(crate) events: ClusterEvents,
    pub(crate) clients: ClientRates,
    pub(crate) client_balance: client_balance::ClientBalance,
    pub(crate) missing_links: missing_links::MissingLinks,
    pub(crate) seeds: seeds::Seeds,
    pub(crate) backlogs: backlogs::Backlogs,
    pub(crate) held_bytes: held_bytes::HeldBytes,
    /// Whether this node has `retention.when_full = "drop_oldest"`.
    pub(crate) drops_oldest: bool,
    /// Findings about takeovers and reconnects.
    pub(crate) reconnects: Vec<Finding>,
    pub(crate) shares: shares::ShareSamples,
    pub(crate) access_changes: access_changes::AccessChanges,
    pub(crate) refused_logins: refused_logins::RefusedLogins,
    /// Slow consumers that only their nodes know, by node.
    pub(crate) slow: BTreeMap<u64, Vec<Client>>,
    /// By node.
    pub(crate) certificates: BTreeMap<u64, Option<CertificateEnd>>,
    /// By runner and name.
    pub(crate) integrations: BTreeMap<u64, BTreeMap<String, FailingIntegration>>,
    /// Time at which something needed attention last, ms since 1970.
    pub(crate) last_finding: Option<u64>,
    /// Who could read the metrics at the last sample.
    pub(crate) scrapers: Option<Scrapers>,
    /// Time of the last report of each node.
    pub(crate) reported: BTreeMap<u64, u64>,
    /// Whether it has what earlier processes have saved.
    pub(crate) is_restored: bool,
    /// Group time, and the processor seconds of this node until then.
    pub(crate) cpu: Option<(u64, f64)>,
}

/// The part of a node's state that another one may lack.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MonitorReport {
    time: u64,
    steps: Vec<NodeStep>,
    events: Vec<ClusterEvent>,
    /// Events of a lost majority. A version without them ignores this field, but would refuse them among `events`.
    outages: Vec<ClusterEvent>,
    slow: Vec<Client>,
    certificate: Option<CertificateEnd>,
    integrations: BTreeMap<String, FailingIntegration>,
    last_finding: Option<u64>,
    commit: Option<String>,
}

impl MonitorState {
    /// The report for a node that has the reports of these times.
    pub(crate) fn report(&self, reported: &BTreeMap<u64, u64>) -> MonitorReport {
        let own = self.sample.cluster.node_id;
        let since = reported.get(&own).map_or(0, |time| time.saturating_sub(OVERLAP));
        let reports_itself = |node| {
            reported.get(&node).is_some_and(|time| time.saturating_add(REPORT_AGE_MAX) > self.sample.time)
        };
        let is_wanted = |node| node == own || !reported.contains_key(&own) || !reports_itself(node);
        let (outages, events) = self
            .events
            .since(since)
            .cloned()
            .partition(|event| matches!(event.subject, Subject::NoMajority { .. }));
        MonitorReport {
            // The asker must not take its older steps for known before it has them.
            time: if self.is_restored { self.sample.time } else { 0 },
            steps: self.rates.of_nodes(since).filter(|step| is_wanted(step.node)).cloned().collect(),
            events,
            outages,
            slow: self.slow.get(&own).cloned().unwrap_or_default(),
            certificate: self.certificates.get(&own).cloned().flatten(),
            integrations: self.integrations.get(&own).cloned().unwrap_or_default(),
            last_finding: self.last_finding,
            commit: None,
        }
    }

    /// Merges the report of a node.
    pub(crate) fn merge(&mut self, node: u64, report: MonitorReport) {
        self.reported.insert(node, report.time);
        if node == self.sample.cluster.node_id {
            return;
        }
        self.slow.insert(node, report.slow);
        report.steps.into_iter().for_each(|step| self.rates.add(step));
        report.events.into_iter().chain(report.outages).for_each(|event| self.events.add(event));
        self.certificates.insert(node, report.certificate);
        self.integrations.insert(node, report.integrations);
        self.last_finding = self.last_finding.max(report.last_finding);
    }
}

/// The accounts by which `/metrics` is answered while the hub is stalled.
#[derive(Debug)]
pub(crate) struct Scrapers {
    pub(crate) has_administrator: bool,
    /// The rows of the API tokens.
    pub(crate) tokens: Vec<AccessDocument>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_the_steps_of_another_node_only_if_the_asking_node_may_lack_them() {
        let mut state = MonitorState::default();
        let sample = Arc::make_mut(&mut state.sample);
        (sample.time, sample.cluster.node_id) = (100_000, 1);
        for node in 1..=3 {
            let step = serde_json::json!({ "time": 100_000, "node": node });
            state.rates.add(serde_json::from_value(step).unwrap());
        }
        let nodes = |reported: &[(u64, u64)]| {
            let report = state.report(&reported.iter().copied().collect());
            report.steps.iter().map(|step| step.node).collect::<Vec<_>>()
        };
        assert_eq!(nodes(&[(1, 90_000), (2, 90_000), (3, 90_000)]), [1]);
        assert_eq!(nodes(&[(1, 90_000), (2, 90_000), (3, 80_000)]), [1, 3], "node 3 is silent");
        assert_eq!(nodes(&[(1, 90_000), (2, 90_000)]), [1, 3], "node 3 has never answered");
        assert_eq!(nodes(&[(2, 90_000), (3, 90_000)]), [1, 2, 3], "the first exchange brings everything");
    }

    #[test]
    fn a_lost_majority_is_reported_apart_from_the_events_that_all_versions_read() {
        let (mut state, mut other) = (MonitorState::default(), MonitorState::default());
        let subject = Subject::NoMajority { node: 1, silent: [2, 3].into() };
        state.events.add(ClusterEvent { to: 9, from: 1, subject, previous: None });
        let report = state.report(&BTreeMap::new());
        assert!(report.events.is_empty());
        other.merge(1, report);
        assert!(other.events.since(0).eq(state.events.since(0)));
    }
}
