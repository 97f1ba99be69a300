//! The promise of features that cross: each acknowledged message has one end for each consumer that is entitled to it. It is
//! delivered, is a dead letter, or was given up by the operator. A change gives up as many messages as it has announced.

use std::collections::{BTreeMap, BTreeSet};

/// How often a consumer may get a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// Repeats are allowed.
    AtLeastOnce,
    /// A repeat is a violation. A message that has arrived may also be a dead letter, because its acknowledgement may be lost.
    NoRepeats,
    /// A repeat is a violation, and so is the dead letter of a message that has arrived.
    ExactlyOnce,
}

/// The broker's answer to a publish.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Answer {
    /// None has come, so the message may arrive or not.
    #[default]
    Missing,
    /// The message is owed.
    Acknowledged,
    /// The message must not arrive.
    Refused,
}

/// What a consumer has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receipt {
    /// The message itself.
    Delivery,
    /// Its dead letter.
    DeadLetter,
}

#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    answer: Answer,
    deliveries: u32,
    has_dead_letter: bool,
    /// The consumer is no longer entitled to it.
    is_excused: bool,
    /// It is among the messages of which a change has announced to give up some.
    is_at_stake: bool,
    may_repeat: bool,
    /// A trace has said that the consumer has got it, when it had not.
    has_false_trace: bool,
}

impl Entry {
    fn is_missing(&self) -> bool {
        self.answer == Answer::Acknowledged && self.deliveries == 0 && !self.has_dead_letter
    }

    fn is_owed(&self) -> bool {
        self.is_missing() && !self.is_excused && !self.is_at_stake
    }

    fn is_given_up(&self) -> bool {
        self.is_missing() && self.is_at_stake
    }
}

/// The messages of one consumer, by their numbers.
#[derive(Clone, Debug)]
pub struct Account {
    guarantee: Guarantee,
    entries: BTreeMap<u64, Entry>,
    /// Payloads that were never published for this consumer.
    foreign: Vec<String>,
    /// Messages that changes have announced to give up.
    announced: usize,
}

impl Account {
    /// An account without messages.
    pub fn new(guarantee: Guarantee) -> Self {
        Self { guarantee, entries: BTreeMap::new(), foreign: Vec::new(), announced: 0 }
    }

    /// Notes a message before it is published.
    pub fn open(&mut self, message: u64) {
        self.entries.insert(message, Entry::default());
    }

    /// Notes the answer to its publisher.
    pub fn answer(&mut self, message: u64, answer: Answer) {
        self.entries.entry(message).or_default().answer = answer;
    }

    /// Notes a payload, which is the number of its message as text.
    pub fn receive(&mut self, payload: &[u8], receipt: Receipt) {
        let text = String::from_utf8_lossy(payload);
        match (text.parse().ok().and_then(|message| self.entries.get_mut(&message)), receipt) {
            (Some(entry), Receipt::Delivery) => entry.deliveries += 1,
            (Some(entry), Receipt::DeadLetter) => entry.has_dead_letter = true,
            (None, _) => self.foreign.push(text.into_owned()),
        }
    }

    /// Ends the entitlement to all messages so far. The caller has seen the earlier ones settle before the cause began.
    pub fn excuse_all(&mut self) {
        self.entries.values_mut().for_each(|entry| entry.is_excused = true);
    }

    /// Ends the entitlement to one message, such as one that expires.
    pub fn excuse(&mut self, message: u64) {
        self.entries.entry(message).or_default().is_excused = true;
    }

    /// Notes a change that has announced to give up `count` messages. It may choose them only among `at_stake`.
    pub fn announce(&mut self, count: usize, at_stake: impl IntoIterator<Item = u64>) {
        self.announced += count;
        at_stake.into_iter().for_each(|message| self.entries.entry(message).or_default().is_at_stake = true);
    }

    /// Notes that a trace says that the consumer has got and acknowledged a message.
    pub fn trace_as_delivered(&mut self, message: u64) {
        let entry = self.entries.entry(message).or_default();
        entry.has_false_trace |= entry.deliveries == 0;
    }

    /// Whether the consumer has got a message.
    pub fn has_received(&self, message: u64) -> bool {
        self.entries.get(&message).is_some_and(|entry| entry.deliveries > 0)
    }

    /// The acknowledged messages.
    pub fn acknowledged(&self) -> BTreeSet<u64> {
        self.matching(|entry| entry.answer == Answer::Acknowledged).collect()
    }

    /// Whether the messages below this number have settled.
    pub fn is_settled_below(&self, end: u64) -> bool {
        let count = |is: fn(&Entry) -> bool| self.entries.range(..end).filter(|(_, entry)| is(entry)).count();
        count(Entry::is_owed) == 0 && count(Entry::is_given_up) <= self.announced
    }

    /// The account of a cluster that is restored from a backup that has just ended. `acknowledged` is from its beginning.
    pub fn after_restore(&self, acknowledged: &BTreeSet<u64>) -> Self {
        let mut restored = self.clone();
        for (message, entry) in &mut restored.entries {
            entry.is_excused |= !acknowledged.contains(message);
            entry.may_repeat = true;
        }
        restored
    }

    /// Numbers of acknowledged messages and dead letters, in words.
    pub fn summary(&self) -> String {
        let acknowledged = self.acknowledged().len();
        let letters = self.matching(|entry| entry.has_dead_letter).count();
        let excused = self.matching(Entry::is_missing).count();
        format!("{acknowledged} acknowledged, {letters} dead letters, {excused} no longer owed")
    }

    /// Describes each violation of the promise.
    pub fn violations(&self) -> Vec<String> {
        let mut found = Vec::new();
        let given_up = self.matching(Entry::is_given_up).count();
        if given_up != self.announced {
            found.push(format!(
                "the change has announced {} messages, and given up {given_up}",
                self.announced
            ));
        }
        let mut report = |what: &str, messages: Vec<u64>| {
            let first = &messages[..messages.len().min(5)];
            found
                .extend((!first.is_empty()).then(|| format!("{} {what}, such as {first:?}", messages.len())));
        };
        report("acknowledged messages are missing", self.matching(Entry::is_owed).collect());
        if self.guarantee == Guarantee::ExactlyOnce {
            let both =
                self.matching(|entry| entry.deliveries > 0 && entry.has_dead_letter && !entry.may_repeat);
            report("messages have arrived and are dead letters too", both.collect());
        }
        if self.guarantee != Guarantee::AtLeastOnce {
            let repeated = self.matching(|entry| entry.deliveries > 1 && !entry.may_repeat);
            report("messages have arrived twice", repeated.collect());
        }
        let refused = self.matching(|entry| entry.answer == Answer::Refused && entry.deliveries > 0);
        report("refused messages have arrived", refused.collect());
        let traced = self.matching(|entry| entry.has_false_trace);
        report("messages were traced as delivered when they had not arrived", traced.collect());
        found.extend(self.foreign.first().map(|payload| format!("{payload:?} was not published for it")));
        found
    }

    fn matching(&self, is_wanted: impl Fn(&Entry) -> bool) -> impl Iterator<Item = u64> {
        self.entries.iter().filter(move |(_, entry)| is_wanted(entry)).map(|(message, _)| *message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages 1 to 3 are acknowledged, 4 is refused, and 5 has no answer.
    fn account(delivered: &[&str]) -> Account {
        let mut account = Account::new(Guarantee::ExactlyOnce);
        (1..=5).for_each(|message| account.open(message));
        (1..=3).for_each(|message| account.answer(message, Answer::Acknowledged));
        account.answer(4, Answer::Refused);
        delivered.iter().for_each(|payload| account.receive(payload.as_bytes(), Receipt::Delivery));
        account
    }

    #[test]
    fn a_missing_message_needs_a_dead_letter() {
        let mut account = account(&["1"]);
        assert_eq!(account.violations(), ["2 acknowledged messages are missing, such as [2, 3]"]);
        account.receive(b"2", Receipt::DeadLetter);
        account.receive(b"3", Receipt::DeadLetter);
        assert!(account.violations().is_empty());
    }

    #[test]
    fn a_repeated_a_refused_and_a_foreign_message_are_violations() {
        assert!(account(&["1", "2", "3", "5"]).violations().is_empty());
        for (extra, words) in
            [("3", "twice"), ("4", "refused"), ("6", "not published"), ("x", "not published")]
        {
            let found = account(&["1", "2", "3", extra]).violations();
            assert!(found.len() == 1 && found[0].contains(words), "{found:?}");
        }
    }

    #[test]
    fn a_message_has_one_end() {
        let mut account = account(&["1", "2", "3"]);
        account.receive(b"2", Receipt::DeadLetter);
        assert_eq!(account.violations(), ["1 messages have arrived and are dead letters too, such as [2]"]);
        assert!(Account { guarantee: Guarantee::NoRepeats, ..account }.violations().is_empty());
    }

    #[test]
    fn a_change_gives_up_as_many_messages_as_it_has_announced_and_no_others() {
        let violations = |announced: usize, delivered: &[&str]| {
            let mut account = account(delivered);
            account.announce(announced, [1, 2]);
            account.violations()
        };
        assert!(violations(2, &["3"]).is_empty() && violations(1, &["2", "3"]).is_empty());
        assert_eq!(violations(1, &["3"]), ["the change has announced 1 messages, and given up 2"]);
        assert_eq!(violations(2, &["1", "3"]), ["the change has announced 2 messages, and given up 1"]);
        assert!(violations(2, &[])[0].ends_with("such as [3]"));
    }

    #[test]
    fn a_trace_must_not_be_ahead_of_the_delivery() {
        let mut account = account(&["1", "2"]);
        account.trace_as_delivered(2);
        account.trace_as_delivered(3);
        account.receive(b"3", Receipt::Delivery);
        assert_eq!(
            account.violations(),
            ["1 messages were traced as delivered when they had not arrived, such as [3]"]
        );
    }

    #[test]
    fn an_excuse_covers_no_later_message() {
        let mut account = account(&[]);
        account.excuse_all();
        assert!(account.violations().is_empty());
        account.answer(6, Answer::Acknowledged);
        assert!(account.is_settled_below(6) && account.violations()[0].ends_with("[6]"));
    }

    #[test]
    fn a_restore_owes_what_was_acknowledged_before_the_backup_and_may_repeat_it() {
        let mut restored = account(&["1"]).after_restore(&[1, 2].into());
        restored.receive(b"1", Receipt::Delivery);
        assert_eq!(restored.violations(), ["1 acknowledged messages are missing, such as [2]"]);
    }
}
