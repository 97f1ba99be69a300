//! The `$SYS` topics: figures of the broker for its clients, with the names of mosquitto.
//!
//! ```text
//! this node's figures --sample, once a second--> SysTopics --Report, with the status message--> the other nodes
//! their reports ------------------receive------> SysTopics --values--> the subscribers of this node
//! ```
//!
//! Each node computes the values of the whole cluster and of every node for its own subscribers, so no value is sent
//! between nodes or written to the log. Pure: the time is an argument, from the monotonic clock.

mod value;
mod report;
mod counters;
mod load;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_node_base::metrics::{Count, Counts};

use counters::ClusterCounters;
use load::LoadAverages;
use value::Section;

pub use report::{NodeCounters, Report};
pub use value::{Value, page, reads_sys_topics};

/// Age at which the report of a node no longer counts.
const SILENCE_MAX: Duration = Duration::from_secs(4);
/// Age at which values are computed again. Nodes report once a second.
const AGE_MAX: Duration = Duration::from_secs(1);

/// Figures of this node at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// Boot epoch of the node; 0: none.
    pub boot: u64,
    /// Counts since the start of the process.
    pub counts: Counts,
    /// Connected clients.
    pub clients: u64,
    /// Subscriptions that no session group has recorded.
    pub unrecorded_subscriptions: u64,
}

/// Totals of one or more replicated groups.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Stored {
    /// Sessions with a connection.
    #[prost(uint64, tag = "1")]
    pub connected: u64,
    /// Sessions without one.
    #[prost(uint64, tag = "2")]
    pub disconnected: u64,
    /// Subscriptions that session groups have recorded.
    #[prost(uint64, tag = "3")]
    pub subscriptions: u64,
    /// Retained messages.
    #[prost(uint64, tag = "4")]
    pub retained: u64,
}

impl std::iter::Sum for Stored {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, one| Self {
            connected: sum.connected.saturating_add(one.connected),
            disconnected: sum.disconnected.saturating_add(one.disconnected),
            subscriptions: sum.subscriptions.saturating_add(one.subscriptions),
            retained: sum.retained.saturating_add(one.retained),
        })
    }
}

/// The `$SYS` topics of one node.
#[derive(Debug)]
pub struct SysTopics {
    node: u64,
    /// Interval between two publications; zero: the topics are not served.
    interval: Duration,
    publish_at: Duration,
    started_at: Duration,
    /// First boot epoch of this process, once it has one.
    first_boot: Option<u64>,
    /// Time for which the cluster was up before this node started.
    cluster_older_by: Duration,
    clients_maximum: u64,
    loads: LoadAverages,
    counters: ClusterCounters,
    /// Last report of each node, this one included, and the time at which it came.
    reports: BTreeMap<u64, (Report, Duration)>,
    /// Last values, and the time at which they were computed.
    values: Option<(Arc<[Value]>, Duration)>,
}

impl SysTopics {
    /// Creates the topics of a node that starts `now`.
    pub fn new(node: u64, interval: Duration, now: Duration) -> Self {
        Self {
            node,
            interval,
            publish_at: now + interval,
            started_at: now,
            first_boot: None,
            cluster_older_by: Duration::ZERO,
            clients_maximum: 0,
            loads: LoadAverages::new(now),
            counters: ClusterCounters::default(),
            reports: BTreeMap::new(),
            values: None,
        }
    }

    /// Notes the figures of this node. Returns the report for the other nodes.
    pub fn sample(&mut self, sample: &Sample, now: Duration) -> Report {
        self.loads.sample(&sample.counts, now);
        // Before its first boot a node has no clients.
        if let Some(boot) = self.first_boot.or((sample.boot > 0).then_some(sample.boot)) {
            self.first_boot = Some(boot);
            self.counters.count(self.node, boot, sample.counts);
        }
        let uptime = now.saturating_sub(self.started_at);
        let report = Report {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime: millis(uptime),
            cluster_uptime: millis(uptime + self.cluster_older_by),
            clients: sample.clients,
            clients_maximum: 0,
            unrecorded_subscriptions: sample.unrecorded_subscriptions,
            loads: self.loads.hundredths(),
            counters: Vec::new(),
        };
        self.reports.insert(self.node, (report.clone(), now));
        let clients = self.current(now).map(|(_, report)| report.clients).fold(0, u64::saturating_add);
        self.clients_maximum = self.clients_maximum.max(clients);
        Report { clients_maximum: self.clients_maximum, counters: self.counters.all(), ..report }
    }

    /// Notes the report of another node.
    pub fn receive(&mut self, from: u64, mut report: Report, now: Duration) {
        let uptime = now.saturating_sub(self.started_at);
        let older_by = Duration::from_millis(report.cluster_uptime).saturating_sub(uptime);
        self.cluster_older_by = self.cluster_older_by.max(older_by);
        self.clients_maximum = self.clients_maximum.max(report.clients_maximum);
        std::mem::take(&mut report.counters).iter().for_each(|counts| self.counters.merge(counts));
        self.reports.insert(from, (report, now));
    }

    /// Whether the topics are served.
    pub fn enabled(&self) -> bool {
        !self.interval.is_zero()
    }

    /// Whether the next publication is due. Returns `true` once in each interval.
    pub fn is_due(&mut self, now: Duration) -> bool {
        let due = self.enabled() && now >= self.publish_at;
        if due {
            self.publish_at = now + self.interval;
        }
        due
    }

    /// The last values, if they are recent.
    pub fn values(&self, now: Duration) -> Option<Arc<[Value]>> {
        let young = self.values.as_ref().filter(|(_, computed_at)| now < *computed_at + AGE_MAX);
        young.map(|(values, _)| Arc::clone(values))
    }

    /// Computes all values, in the order of their topics.
    pub fn compute(&mut self, stored: &Stored, now: Duration) -> Arc<[Value]> {
        self.clients_maximum = self.clients_maximum.max(stored.connected);
        let mut values = Vec::new();
        self.compute_cluster(stored, now, &mut Section::cluster(&mut values));
        for (node, report) in self.current(now) {
            let mut section = Section::node(node, &mut values);
            section.add_version(&report.version);
            section.add_uptime(report.uptime);
            section.add("clients/connected", report.clients);
            section.add_counts(&self.counters.of(node));
            section.add_loads(std::iter::once(report));
        }
        values.sort_unstable_by(|one, other| one.topic.cmp(&other.topic));
        let values: Arc<[Value]> = values.into();
        self.values = Some((Arc::clone(&values), now));
        values
    }

    fn compute_cluster(&self, stored: &Stored, now: Duration, section: &mut Section<'_>) {
        let reports = self.current(now).map(|(_, report)| report);
        let unrecorded = reports.clone().map(|report| report.unrecorded_subscriptions);
        let counts = self.counters.total();
        section.add_version(env!("CARGO_PKG_VERSION"));
        section.add_uptime(millis(now.saturating_sub(self.started_at) + self.cluster_older_by));
        section.add("clients/connected", stored.connected);
        section.add("clients/active", stored.connected);
        section.add("clients/disconnected", stored.disconnected);
        section.add("clients/inactive", stored.disconnected);
        section.add("clients/total", stored.connected + stored.disconnected);
        section.add("clients/maximum", self.clients_maximum);
        section.add("clients/expired", counts[Count::SessionsExpired as usize]);
        section.add("subscriptions/count", unrecorded.fold(stored.subscriptions, u64::saturating_add));
        section.add("retained messages/count", stored.retained);
        section.add_counts(&counts);
        section.add_loads(reports);
    }

    /// Nodes with a recent report, and always this node.
    fn current(&self, now: Duration) -> impl Iterator<Item = (u64, &Report)> + Clone {
        let fresh = move |(node, (_, came)): &(&u64, &(Report, Duration))| {
            **node == self.node || now < *came + SILENCE_MAX
        };
        self.reports.iter().filter(fresh).map(|(node, (report, _))| (*node, report))
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
