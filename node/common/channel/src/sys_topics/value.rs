//! Topics and their values, with the names of mosquitto(8), "Broker Status".

use std::fmt::Display;

use holdfast_codec::Qos;
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::{Count, Counts};
use holdfast_node_base::topic::matches_filter;

use super::load::PERIODS;
use super::report::Report;

/// First level of the topics.
const ROOT: &str = "$SYS";

/// Topic names of the total and the load average of each count. Empty: there is no such topic.
const NAMES: [(Count, &str, &str); 9] = [
    (Count::BytesReceived, "bytes/received", "bytes/received"),
    (Count::BytesSent, "bytes/sent", "bytes/sent"),
    (Count::PacketsReceived, "messages/received", "messages/received"),
    (Count::PacketsSent, "messages/sent", "messages/sent"),
    (Count::PublishReceived, "publish/messages/received", "publish/received"),
    (Count::PublishSent, "publish/messages/sent", "publish/sent"),
    (Count::PublishDropped, "publish/messages/dropped", "publish/dropped"),
    (Count::ConnectReceived, "", "connections"),
    (Count::Sockets, "", "sockets"),
];

/// Whether a filter can match one of the topics.
pub fn reads_sys_topics(filter: &str) -> bool {
    filter.strip_prefix(ROOT).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// One topic and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// Topic Name.
    pub topic: String,
    /// Payload of the message.
    pub text: String,
    /// The value never changes, so only new subscriptions get it.
    pub fixed: bool,
}

impl Value {
    /// The message with the value.
    pub fn record(&self) -> Record<'_> {
        Record {
            order: Default::default(),
            qos: Qos::AtMostOnce,
            retain: true,
            slot: 0,
            publisher: 0,
            epoch: 0,
            expiry: None,
            token: None,
            extension: Default::default(),
            topic: &self.topic,
            properties: &[],
            payload: self.text.as_bytes(),
        }
    }
}

/// At most `maximum` values that match a filter, from the topic `from` on, and the topic of the next page. `values`
/// are in the order of their topics.
pub fn page<'a>(
    values: &'a [Value],
    filter: &str,
    from: &str,
    maximum: usize,
) -> (Vec<&'a Value>, Option<&'a str>) {
    let start = values.partition_point(|value| *value.topic < *from);
    let mut matching = values[start..].iter().filter(|value| matches_filter(filter, &value.topic));
    let page = matching.by_ref().take(maximum).collect();
    (page, matching.next().map(|value| &*value.topic))
}

/// Collects the values below one topic.
pub(super) struct Section<'a> {
    prefix: String,
    values: &'a mut Vec<Value>,
}

impl<'a> Section<'a> {
    /// Begins the values of the whole cluster.
    pub(super) fn cluster(values: &'a mut Vec<Value>) -> Self {
        Self { prefix: format!("{ROOT}/broker"), values }
    }

    /// Begins the values of one node.
    pub(super) fn node(node: u64, values: &'a mut Vec<Value>) -> Self {
        Self { prefix: format!("{ROOT}/broker/nodes/{node}"), values }
    }

    pub(super) fn add(&mut self, name: &str, value: impl Display) {
        let topic = format!("{}/{name}", self.prefix);
        self.values.push(Value { topic, text: value.to_string(), fixed: false });
    }

    pub(super) fn add_version(&mut self, version: &str) {
        let topic = format!("{}/version", self.prefix);
        self.values.push(Value { topic, text: format!("holdfast version {version}"), fixed: true });
    }

    pub(super) fn add_uptime(&mut self, milliseconds: u64) {
        self.add("uptime", format_args!("{} seconds", milliseconds / 1_000));
    }

    pub(super) fn add_counts(&mut self, counts: &Counts) {
        for (count, name, _) in NAMES.iter().filter(|(_, name, _)| !name.is_empty()) {
            self.add(name, counts[*count as usize]);
        }
    }

    /// Adds the sum of the load averages of these nodes.
    pub(super) fn add_loads<'r>(&mut self, reports: impl Iterator<Item = &'r Report> + Clone) {
        for (count, _, name) in &NAMES {
            for (at, (period, _)) in PERIODS.iter().enumerate() {
                let place = *count as usize * PERIODS.len() + at;
                let loads = reports.clone().filter_map(|report| report.loads.get(place));
                let load = loads.fold(0_u64, |sum, load| sum.saturating_add(*load));
                self.add(&format!("load/{name}/{period}"), format_args!("{}.{:02}", load / 100, load % 100));
            }
        }
    }
}
