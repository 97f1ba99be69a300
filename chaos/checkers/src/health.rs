//! The health tells the truth in both directions: it says so when clients are not served for long, and its findings about
//! waiting clients and stuck threads end when the cluster has healed.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

/// Time for which the health may show nothing while a client waits. A finding is due after ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Samples that show such a silence, at least. With fewer, the whole machine may have stood still between them.
const SILENT_SAMPLES_MIN: usize = 5;
/// Time after a stalled disk in which a thread may still be reported as stuck.
const STALL_MARGIN: Duration = Duration::from_secs(30);
const THREAD_STUCK: &str = "thread_stuck";
/// The findings that judge by outcomes.
const OUTCOMES: [&str; 2] = [THREAD_STUCK, "clients_waiting"];
/// Findings that a storm has without any fault, because of what its clients do. With them the health would never be silent.
const OF_WORKLOAD: [&str; 12] = [
    // It stays long after the fault that has broken the backup.
    "backup_failed",
    "client_id_conflict",
    "client_reconnecting",
    "dead_letters",
    "few_partitions",
    "few_session_groups",
    "history_kept",
    "messages_dropped",
    "shared_dead_letters",
    "shared_member_slow",
    "shared_message_failing",
    "two_nodes",
];

/// A finding of the health.
#[derive(Clone, Debug)]
pub struct Finding {
    /// Its kind.
    pub code: String,
    /// What it is about.
    pub subject: String,
    /// Whether it describes an intended state.
    pub is_plain: bool,
}

/// What one node has said of the health.
#[derive(Clone, Debug)]
pub struct Sample {
    /// Index of the node, counted from 0.
    pub node: usize,
    /// Time of the request.
    pub at: Duration,
    /// `None`: the node gave no answer.
    pub findings: Option<Vec<Finding>>,
}

impl Sample {
    /// Whether an operator would see that something is wrong.
    fn shows_trouble(&self) -> bool {
        let is_trouble = |finding: &Finding| !finding.is_plain && !OF_WORKLOAD.contains(&&*finding.code);
        self.findings.as_ref().is_none_or(|findings| findings.iter().any(is_trouble))
    }

    fn outcomes(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().flatten().filter(|finding| OUTCOMES.contains(&&*finding.code))
    }
}

/// A time in which a client wanted to be served, and was not.
#[derive(Clone, Debug)]
pub struct Wait {
    /// Name of the client.
    pub client: String,
    /// The only node that it uses. `None`: it tries all, so any of them may report its wait.
    pub node: Option<usize>,
    /// From its first attempt to its next success.
    pub time: Range<Duration>,
}

/// What a storm has seen of the health and of its clients.
#[derive(Clone, Debug, Default)]
pub struct HealthRecord {
    /// The samples of all nodes.
    pub samples: Vec<Sample>,
    /// The waits of all clients.
    pub waits: Vec<Wait>,
    /// Times in which the disk of any node was stalled.
    pub stalls: Vec<Range<Duration>>,
}

impl HealthRecord {
    /// Describes each wait that the health has not reported, and each thread that was stuck without a stalled disk.
    pub fn violations(&self) -> Vec<String> {
        let unreported = self.waits.iter().filter_map(|wait| self.check_wait(wait));
        unreported.chain(self.stuck_threads()).collect()
    }

    /// Checks that each of these nodes has answered after `healed_at`, and last without a finding about an outcome.
    ///
    /// # Errors
    /// Description of the first node that has not.
    pub fn check_healed(&self, nodes: &[usize], healed_at: Duration) -> Result<(), String> {
        for node in nodes {
            let own = self.samples.iter().filter(|sample| sample.node == *node && sample.at >= healed_at);
            let last = own.max_by_key(|sample| sample.at).filter(|sample| sample.findings.is_some());
            let number = node + 1;
            let last = last.ok_or_else(|| format!("node {number} does not answer after the faults"))?;
            if let Some(Finding { code, subject, .. }) = last.outcomes().next() {
                return Err(format!("node {number} still reports {code} of {subject} after the faults"));
            }
        }
        Ok(())
    }

    /// The longest wait, and the findings about outcomes that were seen, in words.
    pub fn summary(&self) -> String {
        let longest = self.waits.iter().map(|wait| wait.time.end.saturating_sub(wait.time.start)).max();
        let longest = longest.unwrap_or_default().as_secs_f64();
        let silent = self.samples.iter().filter(|sample| !sample.shows_trouble()).count();
        let counts = OUTCOMES.map(|code| {
            let has_code = |sample: &&Sample| sample.outcomes().any(|finding| finding.code == code);
            format!("{} with {code}", self.samples.iter().filter(has_code).count())
        });
        let samples = self.samples.len();
        format!(
            "{samples} samples, {silent} without trouble, {}; the longest wait took {longest:.1} s",
            counts.join(", ")
        )
    }

    fn check_wait(&self, wait: &Wait) -> Option<String> {
        let is_witness = |sample: &&Sample| {
            wait.time.contains(&sample.at) && wait.node.is_none_or(|node| node == sample.node)
        };
        let mut samples: Vec<&Sample> = self.samples.iter().filter(is_witness).collect();
        samples.sort_by_key(|sample| sample.at);
        let silences = samples.split(|sample| sample.shows_trouble());
        let silences = silences.filter(|silence| silence.len() >= SILENT_SAMPLES_MIN);
        let mut times = silences.map(|silence| [silence[0].at, silence[silence.len() - 1].at]);
        let [from, to] = times.find(|[from, to]| *to - *from >= SILENCE_MAX)?.map(|at| at.as_secs_f64());
        Some(format!(
            "{} was not served from {from:.1} s to {to:.1} s, and the health did not say so",
            wait.client
        ))
    }

    /// The hub is left out: it may wait for the other faults of a disk too.
    fn stuck_threads(&self) -> Vec<String> {
        let is_stalled = |at: Duration| {
            self.stalls.iter().any(|stall| stall.start <= at && at < stall.end.saturating_add(STALL_MARGIN))
        };
        let mut named = BTreeSet::new();
        let mut found = Vec::new();
        for sample in self.samples.iter().filter(|sample| !is_stalled(sample.at)) {
            for Finding { subject, .. } in sample.outcomes().filter(|finding| finding.code == THREAD_STUCK) {
                if !subject.ends_with("/hub") && named.insert(subject) {
                    let at = sample.at.as_secs_f64();
                    found.push(format!("the thread {subject} is stuck at {at:.1} s, without a stalled disk"));
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(range: Range<u64>) -> Range<Duration> {
        Duration::from_secs(range.start)..Duration::from_secs(range.end)
    }

    fn finding(code: &str, subject: &str) -> Option<Vec<Finding>> {
        Some(vec![Finding { code: code.to_owned(), subject: subject.to_owned(), is_plain: code == "moves" }])
    }

    /// Two nodes with a sample each second for a minute. Node 0 says this at these seconds; otherwise both have no finding.
    fn record(times: Range<u64>, findings: Option<Vec<Finding>>) -> HealthRecord {
        let sample = |node, at| {
            let findings = if node == 0 && times.contains(&at) { findings.clone() } else { Some(Vec::new()) };
            Sample { node, at: Duration::from_secs(at), findings }
        };
        let samples = (0..60).flat_map(|at| [sample(0, at), sample(1, at)]).collect();
        HealthRecord { samples, ..HealthRecord::default() }
    }

    fn violations(mut record: HealthRecord, node: Option<usize>, time: Range<u64>) -> Vec<String> {
        record.waits.push(Wait { client: "probe".to_owned(), node, time: seconds(time) });
        record.violations()
    }

    #[test]
    fn a_long_wait_under_a_silent_health_is_a_violation() {
        let silent = record(0..0, None);
        assert_eq!(
            violations(silent.clone(), Some(0), 10..30),
            ["probe was not served from 10.0 s to 29.0 s, and the health did not say so"]
        );
        assert_eq!(violations(silent.clone(), None, 10..30).len(), 1);
        assert!(violations(silent, Some(0), 10..25).is_empty());
    }

    #[test]
    fn a_warning_or_a_missing_answer_reports_a_wait() {
        for findings in [finding("clients_waiting", "1"), finding("no_leader", "3"), None] {
            assert!(violations(record(20..40, findings), Some(0), 10..40).is_empty());
        }
    }

    #[test]
    fn a_plain_finding_and_one_of_the_workload_report_no_wait() {
        for code in ["moves", "client_id_conflict"] {
            assert_eq!(violations(record(0..60, finding(code, "")), Some(0), 10..40).len(), 1, "{code}");
        }
    }

    #[test]
    fn a_report_counts_only_for_its_own_node_and_time() {
        let reported = record(10..20, finding("clients_waiting", "1"));
        assert_eq!(violations(reported.clone(), Some(1), 10..30).len(), 1);
        assert!(violations(reported.clone(), None, 10..30).is_empty());
        assert_eq!(violations(reported, Some(0), 10..50).len(), 1);
    }

    #[test]
    fn a_machine_that_stood_still_between_two_samples_is_not_silent() {
        let mut paused = record(0..0, None);
        paused.samples.retain(|sample| !seconds(11..39).contains(&sample.at));
        assert!(violations(paused, Some(0), 10..40).is_empty());
    }

    #[test]
    fn a_finding_about_an_outcome_that_outlasts_the_faults_is_a_violation() {
        let healed = |record: HealthRecord, at| record.check_healed(&[0, 1], Duration::from_secs(at));
        assert_eq!(healed(record(10..50, finding("clients_waiting", "1")), 30), Ok(()));
        assert_eq!(healed(record(10..60, finding("disk_slow", "1")), 30), Ok(()));
        for code in OUTCOMES {
            let expected = format!("node 1 still reports {code} of 1 after the faults");
            assert_eq!(healed(record(10..60, finding(code, "1")), 30), Err(expected));
        }
        assert!(healed(record(10..60, None), 30).is_err());
        assert!(healed(record(0..0, None), 60).is_err(), "no sample is late enough");
    }

    #[test]
    fn only_a_stalled_disk_excuses_a_stuck_thread_other_than_the_hub() {
        let stuck = |subject, stall: Range<u64>| {
            HealthRecord { stalls: vec![seconds(stall)], ..record(40..45, finding(THREAD_STUCK, subject)) }
                .violations()
        };
        assert!(stuck("1/history", 5..38).is_empty() && stuck("1/hub", 0..1).is_empty());
        assert_eq!(
            stuck("1/history", 0..1),
            ["the thread 1/history is stuck at 40.0 s, without a stalled disk"]
        );
        assert_eq!(stuck("1/history", 50..60).len(), 1);
    }
}
