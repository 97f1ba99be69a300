//! The findings about dead letters that are owed.

use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::{counted, size};
use holdfast_node_base::topic::{DEAD_LETTERS, SHARED_DEAD_LETTERS};
use holdfast_node_channel::dead_letters::LetterUsage;

use crate::findings::FindingCode;

/// Sources that get a finding, at most.
const FINDINGS_MAX: usize = 10;

/// One finding for each source of owed letters, the largest first.
pub(super) fn letter_findings(usage: &LetterUsage) -> Vec<Finding> {
    let mut sources: Vec<_> = usage.sources.iter().collect();
    sources.sort_by_key(|(_, count)| std::cmp::Reverse(count.bytes));
    let findings = sources.into_iter().take(FINDINGS_MAX).map(|(source, count)| {
        let Source { code, kind, command, name, subject } = Source::of(source);
        let mut detail = format!("{kind} {name} has {} that nobody has dealt with.", counted(count.letters, "dead letter"));
        if usage.is_stopped(source) {
            detail += &format!(" It has stopped, because dead letters have used up their {}.", size(usage.room_bytes));
        }
        let advice = format!(
            "List them with `holdfast {command} dead-letters {name}`. Fix the cause and `retry` them, or `discard` them."
        );
        code.with_advice(subject, detail, &advice)
    });
    findings.collect()
}

/// A source of dead letters, as an operator knows it.
struct Source<'a> {
    code: FindingCode,
    kind: &'static str,
    command: &'static str,
    name: &'a str,
    /// The name, with `rule:` before that of a topic rule. An integration may have the same name.
    subject: &'a str,
}

impl<'a> Source<'a> {
    fn of(topic: &'a str) -> Self {
        if let Some(name) = topic.strip_prefix(SHARED_DEAD_LETTERS) {
            return Self {
                code: FindingCode::SharedDeadLetters,
                kind: "Share name",
                command: "shared",
                name,
                subject: name,
            };
        }
        let code = FindingCode::DeadLetters;
        let subject = topic.strip_prefix(DEAD_LETTERS).unwrap_or(topic);
        match subject.strip_prefix("rule:") {
            Some(name) => Self { code, kind: "Topic rule", command: "topic-rule", name, subject },
            None => Self { code, kind: "Integration", command: "integration", name: subject, subject },
        }
    }
}
