//! The findings about dead letters that are owed.

use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::{counted, size};
use holdfast_node_channel::dead_letters::LetterUsage;

use super::removals::shell_word;
use crate::dead_letters::{Source, SourceKind};
use crate::findings::FindingCode;

/// Sources that get a finding, at most.
const FINDINGS_MAX: usize = 10;

/// One finding for each source of owed letters, the largest first. Those that any client can cause come last.
pub(super) fn letter_findings(usage: &LetterUsage) -> Vec<Finding> {
    let mut sources: Vec<_> = usage.sources.iter().collect();
    sources.sort_by_key(|(_, count)| std::cmp::Reverse((count.unbounded_bytes(), count.bytes)));
    let findings = sources.into_iter().take(FINDINGS_MAX).map(|(topic, count)| {
        let source = Source::of_topic(topic);
        let (code, kind, command) = match source.kind {
            SourceKind::Integration => (FindingCode::DeadLetters, "Integration", "integration dead-letters"),
            SourceKind::Share => (FindingCode::SharedDeadLetters, "Share name", "shared dead-letters"),
            SourceKind::Rule => (FindingCode::DeadLetters, "Topic rule", "topic-rule dead-letters"),
            SourceKind::Refused => (FindingCode::RefusedDeadLetters, "Sender", "dead-letter list"),
        };
        let name = &source.name;
        let mut detail = format!("{kind} {name} has {} that nobody has dealt with.", counted(count.letters, "dead letter"));
        if usage.is_stopped(topic) {
            detail += &format!(" It has stopped, because dead letters have used up their {}.", size(usage.room_bytes));
        }
        if usage.overflowed.contains(topic) {
            let room = size(usage.bounded_room_bytes());
            detail += &format!(" Its oldest were given up, because the letters that clients cause have used up their {room}.");
        }
        let full_name = source.full_name();
        let argument = shell_word(if source.kind == SourceKind::Refused { &full_name } else { name });
        let advice = format!("List them with `holdfast {command} {argument}`. Fix the cause and `retry` them, or `discard` them.");
        code.with_advice(if source.kind == SourceKind::Share { name } else { &full_name }, detail, &advice)
    });
    findings.collect()
}
