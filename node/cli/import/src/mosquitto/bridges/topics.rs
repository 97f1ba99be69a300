//! The `topic` lines of a bridge, as mappings.

use holdfast_node_base::topic::bridge_state::reads_statistics;
use holdfast_node_base::topic::overlaps;
use serde_json::{Value, json};

use super::document::try_change;
use crate::mosquitto::conf::{Directive, Section};
use crate::report::Outcome;

/// One direction of a line.
struct Mapping<'a> {
    directive: &'a Directive,
    /// `out` or `in`.
    direction: &'static str,
    filter: String,
    qos: u8,
    remove_prefix: &'a str,
    add_prefix: &'a str,
}

impl Mapping<'_> {
    fn renames(&self) -> bool {
        !self.remove_prefix.is_empty() || !self.add_prefix.is_empty()
    }

    fn add_to(&self, document: &mut Value) {
        let mut mapping = json!({ "filter": self.filter, "qos_max": self.qos });
        let added = if self.direction == "out" { "remote_prefix" } else { "local_prefix" };
        for (field, prefix) in [("remove_prefix", self.remove_prefix), (added, self.add_prefix)] {
            if !prefix.is_empty() {
                mapping[field] = prefix.into();
                document["literal_prefixes"] = true.into();
            }
        }
        match &mut document[self.direction] {
            Value::Array(earlier) => earlier.push(mapping),
            missing => *missing = json!([mapping]),
        }
    }
}

/// The mappings of `topic PATTERN [DIRECTION [QOS [LOCAL [REMOTE]]]]`.
fn parse(directive: &Directive) -> Result<Vec<Mapping<'_>>, &'static str> {
    let value = &*directive.value;
    let quoted = value.strip_prefix('"').and_then(|rest| rest.split_once('"'));
    let (pattern, rest) = quoted.or(value.split_once(char::is_whitespace)).unwrap_or((value, ""));
    let mut words = rest
        .split_whitespace()
        .take_while(|word| !word.starts_with('#'))
        .map(|word| if word == "\"\"" { "" } else { word });
    let [wanted, qos, local, remote] = ["out", "0", "", ""].map(|default| words.next().unwrap_or(default));
    let qos = qos.parse().ok().filter(|qos| *qos <= 2).ok_or("the QoS must be 0, 1 or 2")?;
    if pattern.is_empty() && (local.is_empty() || remote.is_empty()) {
        return Err("an empty pattern needs a local and a remote topic");
    }
    let mapping = |direction, remove_prefix, add_prefix| {
        let filter = format!("{remove_prefix}{pattern}");
        Mapping { directive, direction, filter, qos, remove_prefix, add_prefix }
    };
    match &*wanted.to_lowercase() {
        "out" => Ok(vec![mapping("out", local, remote)]),
        "in" => Ok(vec![mapping("in", remote, local)]),
        "both" => Ok(vec![mapping("out", local, remote), mapping("in", remote, local)]),
        _ => Err("the direction must be out, in or both"),
    }
}

/// The mappings in the order in which they apply: mosquitto renames a topic by the first matching line that has a prefix.
fn in_order(section: &Section) -> Vec<Mapping<'_>> {
    let lines =
        section.all("topic").filter_map(|topic| topic.taken("a mapping of the bridge").ok(parse(topic)));
    let mut mappings = Vec::from_iter(lines.flatten());
    for at in 0..mappings.len() {
        // A later subscription to the same filter replaces the QoS.
        let last = mappings.iter().rfind(|other| is_same_subscription(other, &mappings[at]));
        mappings[at].qos = last.map_or(0, |last| last.qos);
    }
    mappings.sort_by_key(|mapping| !mapping.renames());
    mappings
}

fn is_same_subscription(one: &Mapping<'_>, other: &Mapping<'_>) -> bool {
    one.direction == other.direction && one.filter == other.filter
}

fn report_outgoing(mapping: &Mapping<'_>, earlier: &[Mapping<'_>]) {
    let overlapping = || {
        earlier.iter().filter(|other| other.direction == "out" && overlaps(&other.filter, &mapping.filter))
    };
    if let Some(Mapping { filter, qos, .. }) = overlapping().find(|other| other.qos != mapping.qos) {
        let text = format!(
            "what also matches {filter} goes out once, at QoS {qos} at most; give both lines one QoS"
        );
        mapping.directive.mark(Outcome::NeedsConsent, text);
    } else if reads_statistics(&mapping.filter) && mapping.qos > 0 {
        mapping
            .directive
            .mark(Outcome::NeedsConsent, "statistics cross at QoS 0, and only while connected; write QoS 0");
    } else if reads_statistics(&mapping.filter) {
        mapping
            .directive
            .taken("a mapping of the bridge, with the statistics of docs/reference/sys-topics.md");
    } else if let Some(Mapping { filter, .. }) = overlapping().next() {
        mapping
            .directive
            .taken(format!("a mapping of the bridge; what also matches {filter} goes out only once"));
    }
}

pub(super) fn add_topics(section: &Section, document: &mut Value) {
    let mappings = in_order(section);
    for (at, mapping) in mappings.iter().enumerate() {
        let earlier = &mappings[..at];
        if earlier.iter().any(|other| is_same_subscription(other, mapping)) {
            continue;
        }
        if mapping.direction == "out" {
            report_outgoing(mapping, earlier);
        }
        try_change(document, mapping.directive, |document| mapping.add_to(document));
    }
}
