//! What the readers of the log say agrees with what was published: history, replay, trace and the counts of a backlog.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use crate::books::Answer;
use crate::history::{EventKind, History, Message, matches};

/// No run has this many messages. A higher count includes the offsets that a restore has skipped.
const BACKLOG_MAX: u64 = 1 << 30;

/// A message as its publisher knows it.
#[derive(Clone, Debug)]
struct Publication {
    topic: String,
    sent_at: Duration,
    /// `Refused` also stands for a message that no log stores.
    answer: Answer,
    /// Time of the acknowledgement.
    acknowledged_at: Option<Duration>,
    /// Whether the log may have it twice, because it may have been sent again.
    may_repeat: bool,
}

impl Publication {
    /// Whether it was stored before the other one in any case.
    fn precedes(&self, other: &Self) -> bool {
        self.acknowledged_at.is_some_and(|at| at < other.sent_at)
    }
}

/// The messages of a Topic Filter, as a search, a replay or a returning session has got them.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// In their order, each with the time that the broker gives it, in ms.
    pub messages: Vec<(Message, u64)>,
    /// Broker's time up to which retention may have deleted messages. `None`: it has deleted none.
    pub complete_since: Option<u64>,
}

/// What a trace says of the last message on a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trace {
    /// The search has ended at its bound.
    Unfinished,
    /// The topic has no message.
    NotFound,
    /// The session has yet to acknowledge this message.
    Waits(Message),
    /// The session has acknowledged this message.
    Received(Message),
}

/// The counts of a session's backlog.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    /// Messages after its cursor that match its subscription.
    pub waiting: u64,
    /// Whether that count has ended at its bound.
    pub is_partial: bool,
    /// All messages after its cursor.
    pub behind: u64,
}

/// The checker's own record of what was published.
#[derive(Clone, Debug, Default)]
pub struct Record {
    messages: BTreeMap<Message, Publication>,
}

impl Record {
    /// Notes a message that is sent only this once.
    pub fn send(&mut self, message: Message, topic: String, at: Duration) {
        let answer = Answer::Missing;
        let publication =
            Publication { topic, sent_at: at, answer, acknowledged_at: None, may_repeat: false };
        self.messages.insert(message, publication);
    }

    /// Notes the answer to its publisher.
    pub fn answer(&mut self, message: Message, answer: Answer, at: Duration) {
        if let Some(publication) = self.messages.get_mut(&message) {
            publication.answer = answer;
            publication.acknowledged_at = (answer == Answer::Acknowledged).then_some(at);
        }
    }

    /// Adds the messages of the clients of a history.
    pub fn add_history(&mut self, history: &History) {
        for event in &history.events {
            match event.kind {
                EventKind::Sent(message) => {
                    let publisher = &history.publishers[usize::from(message.publisher)];
                    let is_stored = publisher.qos > 0 || publisher.retain;
                    let publication = Publication {
                        topic: history.topics[usize::from(message.topic)].clone(),
                        sent_at: event.at,
                        answer: if is_stored { Answer::Missing } else { Answer::Refused },
                        acknowledged_at: None,
                        may_repeat: publisher.qos < 2,
                    };
                    self.messages.insert(message, publication);
                }
                EventKind::Acked(message) => self.answer(message, Answer::Acknowledged, event.at),
                _ => {}
            }
        }
    }

    /// The record of a cluster that is restored from a backup that has just ended. `began_at` is the start of the backup.
    pub fn after_restore(&self, began_at: Duration) -> Self {
        let mut restored = self.clone();
        for publication in restored.messages.values_mut() {
            if publication.acknowledged_at.take_if(|at| *at >= began_at).is_some() {
                publication.answer = Answer::Missing;
            }
        }
        restored
    }

    /// The acknowledged messages of a Topic Filter, each with its topic.
    pub fn acknowledged<'a>(&'a self, filter: &'a str) -> impl Iterator<Item = (Message, &'a str)> {
        self.with_answer(filter, Answer::Acknowledged).map(|(message, one)| (*message, &*one.topic))
    }

    fn with_answer<'a>(
        &'a self,
        filter: &'a str,
        answer: Answer,
    ) -> impl Iterator<Item = (&'a Message, &'a Publication)> {
        self.messages.iter().filter(move |(_, one)| one.answer == answer && matches(filter, &one.topic))
    }

    /// The publication of a message that a reader has returned for a Topic Filter.
    fn find(&self, filter: &str, message: Message) -> Result<&Publication, String> {
        match self.messages.get(&message) {
            None => Err(format!("{message:?} was never published")),
            Some(one) if !matches(filter, &one.topic) => {
                Err(format!("{} does not match", name(message, one)))
            }
            Some(one) if one.answer == Answer::Refused => {
                Err(format!("{} must not be stored", name(message, one)))
            }
            Some(one) => Ok(one),
        }
    }

    /// Checks the messages of a Topic Filter. Retention cannot have deleted those that were sent from `kept_from` on.
    ///
    /// # Errors
    /// Description of the first message that is foreign, repeated, out of order or missing.
    pub fn check_listing(&self, filter: &str, listing: &Listing, kept_from: Duration) -> Result<(), String> {
        let mut listed = BTreeSet::new();
        // By topic: the listed message that was sent last, and the first one that is younger than all deleted ones.
        let mut newest: HashMap<&str, &Publication> = HashMap::new();
        let mut first_kept: HashMap<&str, &Publication> = HashMap::new();
        for &(message, time) in &listing.messages {
            let one = self.find(filter, message)?;
            if !listed.insert(message) && !one.may_repeat {
                return Err(format!("{} comes twice", name(message, one)));
            }
            let newest = newest.entry(&one.topic).or_insert(one);
            if !one.may_repeat && one.precedes(newest) {
                return Err(format!("{} comes after a later message of its topic", name(message, one)));
            }
            if one.sent_at > newest.sent_at {
                *newest = one;
            }
            if one.acknowledged_at.is_some() && Some(time) > listing.complete_since {
                first_kept.entry(&one.topic).or_insert(one);
            }
        }
        let may_be_deleted = |one: &Publication| {
            let follows_kept = first_kept.get(&*one.topic).is_some_and(|kept| kept.precedes(one));
            listing.complete_since.is_some() && one.sent_at < kept_from && !follows_kept
        };
        let mut missing = self
            .with_answer(filter, Answer::Acknowledged)
            .filter(|(message, one)| !listed.contains(message) && !may_be_deleted(one));
        let Some((message, one)) = missing.next() else { return Ok(()) };
        Err(format!("{} is missing, and so are {} more", name(*message, one), missing.count()))
    }

    /// Checks the trace of a topic that has an acknowledged message, for a session that was subscribed before all of them.
    /// `has_returned`: it has acknowledged them. Otherwise it has never got one.
    ///
    /// # Errors
    /// Description of what the trace says wrongly.
    pub fn check_trace(&self, topic: &str, trace: Trace, has_returned: bool) -> Result<(), String> {
        let message = match trace {
            Trace::Unfinished => return Ok(()),
            // Only an owed message is safe from retention.
            Trace::NotFound if has_returned => return Ok(()),
            Trace::NotFound => return Err(format!("no message of {topic} is found, but one waits")),
            Trace::Waits(message) | Trace::Received(message) => message,
        };
        let found = self.find(topic, message)?;
        if self.with_answer(topic, Answer::Acknowledged).any(|(_, later)| found.precedes(later)) {
            return Err(format!("{} is not the last message of its topic", name(message, found)));
        }
        match (trace, has_returned) {
            (Trace::Received(_), false) => {
                Err(format!("{} waits, but counts as received", name(message, found)))
            }
            (Trace::Waits(_), true) => {
                Err(format!("{} was received, but counts as waiting", name(message, found)))
            }
            _ => Ok(()),
        }
    }

    /// Checks the counts of a session with this Topic Filter. `has_returned` is as for [`Record::check_trace`].
    ///
    /// # Errors
    /// Description of the count that is wrong.
    pub fn check_backlog(&self, filter: &str, backlog: Backlog, has_returned: bool) -> Result<(), String> {
        let Backlog { waiting, is_partial, behind } = backlog;
        let count = |answer| self.with_answer(filter, answer).count() as u64;
        let least = if has_returned { 0 } else { count(Answer::Acknowledged) };
        let most = least + count(Answer::Missing);
        if waiting > most || waiting < least && !is_partial {
            return Err(format!("{waiting} messages count as waiting, but {least} to {most} wait"));
        }
        if !(least..BACKLOG_MAX).contains(&behind) {
            return Err(format!("the backlog counts {behind} messages, and {least} to {most} wait"));
        }
        Ok(())
    }
}

fn name(message: Message, publication: &Publication) -> String {
    let Message { publisher, seq, .. } = message;
    let sent_at = publication.sent_at.as_secs_f64();
    format!("{} #{seq} of publisher {publisher} (sent {sent_at:.4} s)", publication.topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: Duration = Duration::MAX;

    fn message(seq: u64) -> Message {
        Message { publisher: 0, topic: 0, seq }
    }

    /// One message a second on `a/b`: 1 to 3 are acknowledged, 4 is refused, and 5 has no answer. 6 is on another topic.
    fn record() -> Record {
        let mut record = Record::default();
        let acknowledged = Answer::Acknowledged;
        let answers =
            [acknowledged, acknowledged, acknowledged, Answer::Refused, Answer::Missing, acknowledged];
        for (seq, answer) in (1..).zip(answers) {
            let topic = if seq == 6 { "c" } else { "a/b" };
            record.send(message(seq), topic.to_owned(), Duration::from_secs(seq));
            record.answer(message(seq), answer, Duration::from_millis(seq * 1_000 + 1));
        }
        record
    }

    /// The broker's time of each message is its number.
    fn listing(numbers: &[u64], complete_since: Option<u64>) -> Listing {
        Listing { messages: numbers.iter().map(|seq| (message(*seq), *seq)).collect(), complete_since }
    }

    #[track_caller]
    fn assert_fails(result: Result<(), String>, words: &str) {
        assert!(result.as_ref().is_err_and(|text| text.contains(words)), "{words}: {result:?}");
    }

    #[test]
    fn a_listing_has_each_acknowledged_message_once_and_in_order_and_no_other() {
        let check = |numbers: &[u64]| record().check_listing("a/+", &listing(numbers, None), NEVER);
        assert_eq!([check(&[1, 2, 3]), check(&[1, 2, 3, 5])], [Ok(()), Ok(())]);
        assert_fails(check(&[2, 3]), "#1 of publisher 0 (sent 1.0000 s) is missing");
        assert_fails(check(&[1, 2, 2, 3]), "twice");
        assert_fails(check(&[1, 3, 2]), "after a later message");
        assert_fails(check(&[1, 2, 3, 4]), "must not be stored");
        assert_fails(check(&[1, 2, 3, 6]), "does not match");
        assert_fails(check(&[1, 2, 3, 7]), "never published");
    }

    #[test]
    fn retention_excuses_only_the_oldest_messages() {
        let check = |numbers: &[u64], since, kept_from| {
            record().check_listing("a/+", &listing(numbers, Some(since)), kept_from)
        };
        assert_eq!([check(&[], 3, NEVER), check(&[3], 2, NEVER)], [Ok(()), Ok(())]);
        // A sealed partition may keep what is older than the cut of its successor.
        assert_eq!(check(&[1, 3], 2, NEVER), Ok(()));
        assert_fails(check(&[1, 3], 0, NEVER), "#2");
        assert_fails(check(&[], 3, Duration::from_secs(3)), "#3");
    }

    #[test]
    fn a_trace_names_the_last_message_and_its_true_state() {
        let check = |trace, has_returned| record().check_trace("a/b", trace, has_returned);
        assert_eq!(check(Trace::Waits(message(3)), false), Ok(()));
        assert_eq!(check(Trace::Received(message(5)), true), Ok(()));
        assert_fails(check(Trace::Received(message(3)), false), "counts as received");
        assert_fails(check(Trace::Waits(message(3)), true), "counts as waiting");
        assert_fails(check(Trace::Waits(message(2)), false), "not the last");
        assert_fails(check(Trace::NotFound, false), "one waits");
    }

    #[test]
    fn a_backlog_counts_the_acknowledged_messages_and_perhaps_the_unanswered_ones() {
        let check = |waiting, is_partial, behind, has_returned| {
            record().check_backlog("a/+", Backlog { waiting, is_partial, behind }, has_returned)
        };
        assert_eq!([check(3, false, 3, false), check(4, false, 9, false)], [Ok(()), Ok(())]);
        assert_eq!([check(1, true, 9, false), check(1, false, 1, true)], [Ok(()), Ok(())]);
        assert_fails(check(2, false, 9, false), "2 messages count as waiting");
        assert_fails(check(5, true, 9, false), "5 messages count as waiting");
        assert_fails(check(2, false, 9, true), "2 messages count as waiting");
        assert_fails(check(3, false, 2, false), "the backlog counts 2");
        assert_fails(check(3, false, (1 << 32) + 3, false), "the backlog counts 4294967299");
    }

    #[test]
    fn a_restore_must_have_only_what_was_acknowledged_before_the_backup() {
        let restored = record().after_restore(Duration::from_secs(3));
        assert_eq!(restored.check_listing("a/+", &listing(&[1, 2], None), NEVER), Ok(()));
        assert_fails(restored.check_listing("a/+", &listing(&[1], None), NEVER), "#2");
    }
}
