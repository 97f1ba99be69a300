//! Report of a storm: as text, as JSON, and as an HTML page.

mod charts;

use std::collections::BTreeMap;
use std::io;

use serde::Serialize;
use serde_json::Value;

use self::charts::{Gap, LeaderTimeline, Series};
use crate::verdict::{self, PromiseResult};
use holdfast_chaos_checkers::check;
use holdfast_chaos_checkers::history::{EventKind, History};

/// HTML page, in which the placeholder is replaced by the report.
const PAGE: &str = include_str!("page.html");
const PLACEHOLDER: &str = "@REPORT@";
/// Lines of history that are shown for a violation.
const EXCERPT_MAX: usize = 80;

/// Course of a storm, as the storm recorded it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct StormRecord {
    /// Command that starts the same storm again.
    pub(crate) command: String,
    pub(crate) seed: u64,
    /// Length of the storm.
    pub(crate) seconds: f64,
    /// What the audit and the check of the health have seen, one line each.
    pub(crate) checks: Vec<String>,
    /// Failures other than broken promises.
    pub(crate) failures: Vec<String>,
    /// Requested faults that could not be injected, and the reasons.
    pub(crate) not_tried: Vec<(String, String)>,
    pub(crate) rounds: Vec<RoundResult>,
    /// Injected faults, with start and end.
    pub(crate) spans: Vec<Value>,
    /// Peak memory of each node.
    pub(crate) rss_bytes_max: Vec<u64>,
}

/// Faults that were injected together. Times are seconds since the start.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RoundResult {
    pub(crate) names: String,
    pub(crate) from: f64,
    /// Time at which all faults had ended.
    pub(crate) healed: f64,
    /// Time at which all clients were served again.
    pub(crate) recovered: Option<f64>,
}

/// A violation, with the part of the history that shows it.
#[derive(Clone, Debug, Serialize)]
struct ViolationExcerpt {
    promise: &'static str,
    witness: String,
    history: Vec<String>,
}

/// Totals of some events.
#[derive(Clone, Copy, Debug, Serialize)]
struct Counts {
    connections: u64,
    kills: u64,
    sent: u64,
    acked: u64,
    delivered: u64,
}

/// The whole report.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    passed: bool,
    nodes: u16,
    #[serde(flatten)]
    record: StormRecord,
    counts: Counts,
    promises: Vec<PromiseResult>,
    /// Messages that came after later ones, by what excuses that.
    order_excuses: BTreeMap<&'static str, u64>,
    violations: Vec<ViolationExcerpt>,
    leaders: Vec<LeaderTimeline>,
    series: Series,
    gaps: Vec<Gap>,
    /// Time from a PUBLISH to its acknowledgement, in milliseconds: median, 99th percentile, maximum.
    ack_ms: [f64; 3],
    clients: Vec<String>,
}

impl Report {
    pub(crate) fn new(record: StormRecord, history: &History) -> Report {
        let promises = verdict::evaluate(history);
        let excerpts = |result: &PromiseResult| {
            let promise = result.name;
            let excerpt = |witness: &String| ViolationExcerpt {
                promise,
                witness: witness.clone(),
                history: check::excerpt(history, witness, EXCERPT_MAX),
            };
            result.witnesses.iter().map(excerpt).collect::<Vec<_>>()
        };
        let count =
            |wanted: fn(&EventKind) -> bool| history.events.iter().filter(|e| wanted(&e.kind)).count() as u64;
        let (gaps, clients) = charts::gaps(history);
        Report {
            passed: record.failures.is_empty() && promises.iter().all(|result| result.violations == 0),
            nodes: history.nodes,
            counts: Counts {
                connections: count(|kind| matches!(kind, EventKind::Connected { .. })),
                kills: count(|kind| matches!(kind, EventKind::Killed(_))),
                sent: count(|kind| matches!(kind, EventKind::Sent(_))),
                acked: count(|kind| matches!(kind, EventKind::Acked(_))),
                delivered: count(|kind| matches!(kind, EventKind::Delivered { .. })),
            },
            violations: promises.iter().flat_map(excerpts).collect(),
            leaders: charts::leaders(history),
            series: charts::series(history, record.seconds),
            gaps,
            ack_ms: charts::ack_ms(history),
            order_excuses: check::order_excuses(history).counts().collect(),
            clients,
            promises,
            record,
        }
    }

    pub(crate) fn passed(&self) -> bool {
        self.passed
    }

    pub(crate) fn violations(&self, promise: &str) -> usize {
        self.promises.iter().filter(|result| result.name == promise).map(|result| result.violations).sum()
    }

    pub(crate) fn summary(&self) -> String {
        let Counts { connections, kills, sent, acked, delivered } = self.counts;
        let [median, p99, longest] = self.ack_ms;
        let recovered = self.record.rounds.iter().filter_map(|round| Some(round.recovered? - round.healed));
        let slowest = recovered.fold(0.0, f64::max);
        let mut text = format!(
            "{} nodes, {:.0} s, seed {}: {} rounds of faults, {kills} kills, all clients served again within {slowest:.1} s\n\
             {connections} connections, {sent} messages sent, {acked} acknowledged (median {median:.1} ms, p99 \
             {p99:.1} ms, longest {longest:.0} ms), {delivered} deliveries\n",
            self.nodes,
            self.record.seconds,
            self.record.seed,
            self.record.rounds.len(),
        );
        for (name, why) in &self.record.not_tried {
            text += &format!("  {name} was not injected: {why}\n");
        }
        text += &verdict::lines(&self.promises);
        let excuses: Vec<String> =
            self.order_excuses.iter().map(|(name, count)| format!("{count} {name}")).collect();
        text += &format!(
            "  excused: {}\n",
            if excuses.is_empty() { "none".to_owned() } else { excuses.join(", ") }
        );
        for line in &self.record.checks {
            text += &format!("  {line}\n");
        }
        for failure in &self.record.failures {
            text += &format!("  FAILED: {failure}\n");
        }
        text += if self.passed {
            "every promise was kept\n"
        } else {
            "promises were broken, or something else failed\n"
        };
        if !self.passed {
            text += &format!("again with: {}\n", self.record.command);
        }
        text
    }

    pub(crate) fn json(&self) -> io::Result<String> {
        Ok(serde_json::to_string_pretty(self)?)
    }

    pub(crate) fn page(&self) -> io::Result<String> {
        // `<` is escaped, so that no string can end the script element.
        let json = serde_json::to_string(self)?.replace('<', "\\u003c");
        Ok(PAGE.replacen(PLACEHOLDER, &json, 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_contains_the_report_and_loads_nothing() {
        let record = StormRecord {
            command: "again </script>".into(),
            seed: 1,
            seconds: 2.0,
            checks: Vec::new(),
            failures: vec!["it fell".into()],
            not_tried: Vec::new(),
            rounds: Vec::new(),
            spans: Vec::new(),
            rss_bytes_max: Vec::new(),
        };
        let report = Report::new(record, &History::default());
        let page = report.page().unwrap();
        assert!(!report.passed() && page.contains("it fell") && page.contains("again \\u003c/script>"));
        assert!(
            !page.contains(PLACEHOLDER) && !page.contains("src=") && !page.contains("http"),
            "the page loads something"
        );
        let json: Value = serde_json::from_str(&report.json().unwrap()).unwrap();
        assert_eq!(json["counts"]["sent"], 0);
    }
}
