//! Collects the harm of a change, and words its numbers.

use std::time::Duration;

use holdfast_node_api::format::{counted, number};
use holdfast_node_api::harm::Harm;
use tokio::time::Instant;

use crate::backlog::MessageCount;
use crate::http::problem::Problem;

/// Connections from which on a person is asked.
pub(super) const MANY: u64 = 10;
/// Sentences of one answer. Further ones are only counted.
const EFFECTS_MAX: usize = 50;

/// The harm that was found so far. It stays valid if the search is ended early.
pub(super) struct Report {
    pub(super) harm: Harm,
    /// Whether it is about an apply. Wider permissions are then a side effect, and for a single request its purpose.
    pub(super) is_apply: bool,
    /// Whether the replicas of this node may lack acknowledged messages, so that no count is complete.
    pub(super) is_behind: bool,
    /// Time for all counts of messages together.
    count_time: Duration,
    /// Its end, from the first count on.
    counts_until: Option<Instant>,
}

impl Report {
    pub(super) fn new(is_apply: bool, count_time: Duration) -> Self {
        Self { harm: Harm::default(), is_apply, is_behind: false, count_time, counts_until: None }
    }

    /// The time after which counts of messages are no longer completed.
    pub(super) fn count_deadline(&mut self) -> Instant {
        *self.counts_until.get_or_insert(Instant::now() + self.count_time)
    }

    /// Adds a sentence whose subject is the change.
    pub(super) fn effect(&mut self, sentence: String) {
        self.harm.effects.push(sentence);
    }

    /// Adds an effect that needs a yes.
    pub(super) fn side_effect(&mut self, sentence: String) {
        self.harm.needs_confirmation = true;
        self.effect(sentence);
    }

    /// Adds an effect that a single request has on purpose, so only an apply needs a yes for it.
    pub(super) fn side_effect_of_apply(&mut self, sentence: String) {
        self.harm.needs_confirmation |= self.is_apply;
        self.effect(sentence);
    }

    /// Names a part that may hide a side effect.
    pub(super) fn unknown(&mut self, sentence: String) {
        self.harm.needs_confirmation = true;
        self.harm.unknown.push(sentence);
    }

    /// Notes the failure of a part of the search. The other parts go on.
    pub(super) fn checked(&mut self, subject: &str, result: Result<(), Problem>) {
        if let Err(problem) = result {
            self.unknown(format!("{subject} could not be checked: {}", problem.detail()));
        }
    }

    pub(super) fn disconnects(&mut self, connections: u64) {
        self.harm.connections += connections;
        self.counted("disconnects", connections, "client");
    }

    /// Adds an effect that ends with a number and a noun, unless the number is 0.
    pub(super) fn counted(&mut self, verb: &str, count: u64, noun: &str) {
        self.harm.effects.extend((count > 0).then(|| format!("{verb} {}", counted(count, noun))));
    }

    /// `receiver` is the one for whom the messages wait.
    pub(super) fn gives_up_messages(&mut self, mut count: MessageCount, receiver: &str) {
        count.is_partial |= self.is_behind;
        if !count.is_none() {
            self.harm.messages += count.messages;
            self.harm.messages_are_more |= count.is_partial;
            self.side_effect(format!("gives up {} of {receiver}", count.words("waiting message")));
        }
    }

    pub(super) fn gives_up_letters(&mut self, mut count: MessageCount, source: &str) {
        count.is_partial |= self.is_behind;
        if !count.is_none() {
            self.harm.dead_letters += count.messages;
            self.harm.messages_are_more |= count.is_partial;
            self.side_effect(format!("gives up {} of {source}", count.words("dead letter")));
        }
    }

    pub(super) fn finish(mut self) -> Harm {
        for sentences in [&mut self.harm.effects, &mut self.harm.unknown] {
            let more = sentences.len().saturating_sub(EFFECTS_MAX);
            sentences.truncate(EFFECTS_MAX);
            sentences.extend((more > 0).then(|| format!("and {} more", number(more as u64))));
        }
        Harm { many: self.harm.connections >= MANY, ..self.harm }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_that_has_ended_early_is_harm_even_at_zero() {
        let mut report = Report::new(false, Duration::ZERO);
        report.gives_up_messages(MessageCount::exactly(0), "a");
        report.gives_up_messages(MessageCount::UNCOUNTED, "b");
        report.gives_up_messages(MessageCount { messages: 1_200, is_partial: true }, "c");
        let harm = report.finish();
        let unknown = "gives up an unknown number of waiting messages of b";
        assert_eq!(harm.effects, [unknown, "gives up at least 1,200 waiting messages of c"]);
        assert!(harm.messages == 1_200 && harm.messages_are_more && harm.needs_confirmation);
    }
}
