//! Each acknowledged message and each due will has one end for each consumer that is entitled to it. It is delivered, is a dead
//! letter, expires, or is given up by a change of the operator. The dead letters that the broker counts have arrived.
//!
//! A withdrawn permission ends the entitlement of a subscriber. A shared subscription keeps it while it has a member.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use crate::sim::features::{DELAYER, OLD_DEVICE, RULED, may_delay};
use crate::sim::ledger::{Condition, Job, Ledger, Retry};
use holdfast_chaos_checkers::history::{EventKind, History, Message, OrderEvent, SubscriberFacts};

/// A subscriber, or all members of a shared subscription.
pub(super) struct Recipient<'a> {
    /// The client id, or the share name.
    pub(super) name: &'a str,
    is_share: bool,
    /// Indexes in the history.
    subscribers: Vec<u16>,
    /// With the time of the first delivery.
    pub(super) delivered: HashMap<Message, Duration>,
}

/// A message that the broker has taken.
#[derive(Clone, Copy)]
pub(super) struct Owed {
    pub(super) message: Message,
    sent: Duration,
    acknowledged: Duration,
}

/// What has become of a message for one recipient.
enum Fate {
    /// It was delivered, is a dead letter, or is no longer owed.
    Settled,
    /// It may have been dropped for this reason.
    Dropped(&'static str),
    Lost,
    /// It was delivered, although it has also had this end.
    TwoEnds(&'static str),
}

pub(super) fn check(history: &History, ledger: &Ledger) -> Vec<String> {
    let mut broken = Vec::new();
    let mut dropped: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let recipients = recipients(history);
    let repeated = repeated(history);
    for owed in owed(history, ledger) {
        let mut is_refused = false;
        for recipient in recipients.iter().filter(|recipient| recipient.reads(history, owed.message)) {
            let describe = || format!("{} never reached {}", history.describe(owed.message), recipient.name);
            match recipient.fate(history, ledger, owed, repeated.contains(&owed.message)) {
                Fate::Settled => {}
                // A rule refuses a message once for all recipients.
                Fate::Dropped("topic_rule") if std::mem::replace(&mut is_refused, true) => {}
                Fate::Dropped(reason) => dropped.entry(reason).or_default().push(describe()),
                Fate::Lost => broken.push(format!("{}, and is no dead letter", describe())),
                Fate::TwoEnds(end) => {
                    broken.push(format!(
                        "{} reached {}, although {end}",
                        history.describe(owed.message),
                        recipient.name
                    ));
                }
            }
        }
    }
    for (reason, missing) in dropped {
        let counted = ledger.dropped.get(reason).copied().unwrap_or(0);
        if counted < missing.len() as u64 {
            let [first, ..] = &missing[..] else { continue };
            broken.push(format!(
                "{} are missing, but {counted} are counted as `{reason}`: {first}",
                missing.len()
            ));
        }
    }
    for (share, status) in &ledger.shares {
        let arrived = ledger.dead_letters(share);
        if arrived < status.dead_letters {
            broken.push(format!(
                "{share} counts {} dead letters, but {arrived} have arrived",
                status.dead_letters
            ));
        }
    }
    broken
}

/// The messages that were acknowledged, and the wills that became due, after all consumers had subscribed.
pub(super) fn owed(history: &History, ledger: &Ledger) -> Vec<Owed> {
    let events = history.events.iter().filter(|event| event.at >= ledger.began);
    let owed = events.filter_map(|event| {
        let (EventKind::Acked(message) | EventKind::WillDue(message)) = event.kind else { return None };
        Some(Owed { message, sent: history.sent(message)?, acknowledged: event.at })
    });
    owed.collect()
}

/// The messages that their publishers have sent more than once.
fn repeated(history: &History) -> HashSet<Message> {
    let mut sent = HashSet::new();
    let published = history.events.iter().filter_map(|event| match event.kind {
        EventKind::Order(OrderEvent::Published { message, .. }) => Some(message),
        _ => None,
    });
    published.filter(|message| !sent.insert(*message)).collect()
}

pub(super) fn recipients(history: &History) -> Vec<Recipient<'_>> {
    let mut recipients: Vec<Recipient<'_>> = Vec::new();
    let mut of_subscriber = Vec::new();
    for (index, facts) in (0u16..).zip(&history.subscribers) {
        let name = facts.group.as_deref().unwrap_or(&facts.name);
        let at = recipients.iter().position(|known| known.name == name).unwrap_or_else(|| {
            let is_share = facts.group.is_some();
            recipients.push(Recipient { name, is_share, subscribers: Vec::new(), delivered: HashMap::new() });
            recipients.len() - 1
        });
        recipients[at].subscribers.push(index);
        of_subscriber.push(at);
    }
    for event in &history.events {
        if let EventKind::Delivered { subscriber, message, .. } = event.kind {
            recipients[of_subscriber[usize::from(subscriber)]].delivered.entry(message).or_insert(event.at);
        }
    }
    recipients
}

impl Recipient<'_> {
    pub(super) fn reads(&self, history: &History, message: Message) -> bool {
        self.subscribers.iter().any(|subscriber| history.is_subscribed(*subscriber, message.topic))
    }

    /// `is_repeated`: the publisher has sent it twice, so a rule may have refused only one of the two.
    fn fate(&self, history: &History, ledger: &Ledger, owed: Owed, is_repeated: bool) -> Fate {
        let Owed { message, sent, acknowledged } = owed;
        let has_rule_letter = ledger.rule_letters.contains(&message);
        if has_rule_letter && !is_repeated && self.delivered.contains_key(&message) {
            return Fate::TwoEnds("it is a dead letter of a topic rule");
        }
        if self.has_got_after_forget(history, ledger, owed) {
            return Fate::TwoEnds("it was given up with the session");
        }
        let job = ledger.job(self.name, message).cloned().unwrap_or_default();
        match job.retry {
            // The first dead letter has been retried, so it settles nothing.
            Retry::Stored(since) if job.dead_letters < 2 => {
                return self.undelivered(history, ledger, message, since, &Job::default());
            }
            Retry::Delivered => return Fate::Settled,
            _ if job.dead_letters > 0 || has_rule_letter || self.delivered.contains_key(&message) => {
                return Fate::Settled;
            }
            _ => {}
        }
        let publisher = &history.publishers[usize::from(message.publisher)].name;
        let is_ruled = history.topics[usize::from(message.topic)].starts_with(RULED);
        let is_under = |condition| is_ruled && ledger.may_hold(&condition, sent..acknowledged);
        // The permission for a delayed message is checked again when it is due.
        let is_disowned = publisher == DELAYER
            && ledger.may_hold(&Condition::Withdrawn(DELAYER.to_owned()), sent..Duration::MAX);
        if is_under(Condition::Expiring) || is_disowned || self.has_lost_entitlement(history, ledger, owed) {
            return Fate::Settled;
        }
        match self.undelivered(history, ledger, message, sent, &job) {
            // A reset has given it up, so the rule need not have counted it.
            Fate::Settled => Fate::Settled,
            _ if publisher == OLD_DEVICE && is_under(Condition::Dropping) => Fate::Dropped("topic_rule"),
            fate => fate,
        }
    }

    /// Whether a subscriber has got a message of its former session after the operator has forgotten that.
    fn has_got_after_forget(&self, history: &History, ledger: &Ledger, owed: Owed) -> bool {
        if self.is_share || may_delay(&history.publishers[usize::from(owed.message.publisher)]) {
            return false;
        }
        let forgotten = ledger.first_begin(&Condition::GivenUp(self.name.to_owned()));
        let times = forgotten.zip(self.delivered.get(&owed.message));
        times.is_some_and(|(forgotten, delivered)| owed.acknowledged < forgotten && forgotten < *delivered)
    }

    /// Whether a subscriber has lost its role or its session while a message may have waited for it.
    fn has_lost_entitlement(&self, history: &History, ledger: &Ledger, owed: Owed) -> bool {
        let conditions = [Condition::Withdrawn, Condition::GivenUp].map(|of| of(self.name.to_owned()));
        !self.is_share && {
            let waited = owed.sent..self.passed_at(history, owed);
            conditions.iter().any(|condition| ledger.may_hold(condition, waited.clone()))
        }
    }

    /// The time at which a subscriber first got a message that is stored behind this one in its topic. A later change is no
    /// reason for a gap before that.
    fn passed_at(&self, history: &History, owed: Owed) -> Duration {
        let publisher = |message: &Message| &history.publishers[usize::from(message.publisher)];
        if may_delay(publisher(&owed.message)) {
            return Duration::MAX;
        }
        let is_behind = |other: &Message| {
            other.topic == owed.message.topic
                && publisher(other).qos > 0
                && history.sent(*other) > Some(owed.acknowledged)
        };
        let times = self.delivered.iter().filter(|(other, _)| is_behind(other)).map(|(_, at)| *at);
        times.min().unwrap_or(Duration::MAX)
    }

    /// The fate of a message that was owed since a time, and has neither arrived nor become a dead letter.
    fn undelivered(
        &self,
        history: &History,
        ledger: &Ledger,
        message: Message,
        since: Duration,
        job: &Job,
    ) -> Fate {
        let holds_since = |condition| ledger.may_hold(&condition, since..Duration::MAX);
        let is_exactly_once = history.publishers[usize::from(message.publisher)].qos == 2;
        // A QoS 2 message that a member may have got goes to no other one.
        let is_bound_to_member = |condition: fn(String) -> Condition| {
            let mut members = self.subscribers.iter().map(|at| &history.subscribers[usize::from(*at)]);
            let may_have_got_it =
                |member: &SubscriberFacts| member.qos == 2 && holds_since(condition(member.name.clone()));
            is_exactly_once && members.any(may_have_got_it)
        };
        if self.is_share && holds_since(Condition::GivenUp(self.name.to_owned())) {
            Fate::Settled
        } else if !self.is_share || !holds_since(Condition::NoPolicy(self.name.to_owned())) {
            Fate::Lost
        } else if job.is_refused {
            Fate::Dropped("refused")
        } else if is_bound_to_member(Condition::GivenUp) {
            Fate::Settled
        } else if is_bound_to_member(Condition::Withdrawn) {
            Fate::Dropped("not_authorized")
        } else {
            Fate::Lost
        }
    }
}
