//! Each acknowledged message and each due will, for each consumer that is entitled to it, is delivered, is a dead letter, or is
//! dropped for a reason that the manual allows and that a node has counted. The dead letters that the broker counts have arrived.
//!
//! Expiry and a withdrawn permission end the entitlement of a subscriber. A shared subscription keeps it while it has a member.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use crate::sim::features::{OLD_DEVICE, RULED};
use crate::sim::ledger::{Condition, Job, Ledger, Retry};
use holdfast_chaos_checkers::history::{EventKind, History, Message, SubscriberFacts};

/// A subscriber, or all members of a shared subscription.
pub(super) struct Recipient<'a> {
    /// The client id, or the share name.
    pub(super) name: &'a str,
    is_share: bool,
    /// Indexes in the history.
    subscribers: Vec<u16>,
    pub(super) delivered: HashSet<Message>,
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
}

pub(super) fn check(history: &History, ledger: &Ledger) -> Vec<String> {
    let mut broken = Vec::new();
    let mut dropped: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let recipients = recipients(history);
    for owed in owed(history, ledger) {
        let mut is_refused = false;
        for recipient in recipients.iter().filter(|recipient| recipient.reads(history, owed.message)) {
            let describe = || format!("{} never reached {}", history.describe(owed.message), recipient.name);
            match recipient.fate(history, ledger, owed) {
                Fate::Settled => {}
                // A rule refuses a message once for all recipients.
                Fate::Dropped("topic_rule") if std::mem::replace(&mut is_refused, true) => {}
                Fate::Dropped(reason) => dropped.entry(reason).or_default().push(describe()),
                Fate::Lost => broken.push(format!("{}, and is no dead letter", describe())),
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

pub(super) fn recipients(history: &History) -> Vec<Recipient<'_>> {
    let mut recipients: Vec<Recipient<'_>> = Vec::new();
    let mut of_subscriber = Vec::new();
    for (index, facts) in (0u16..).zip(&history.subscribers) {
        let name = facts.group.as_deref().unwrap_or(&facts.name);
        let at = recipients.iter().position(|known| known.name == name).unwrap_or_else(|| {
            let is_share = facts.group.is_some();
            recipients.push(Recipient { name, is_share, subscribers: Vec::new(), delivered: HashSet::new() });
            recipients.len() - 1
        });
        recipients[at].subscribers.push(index);
        of_subscriber.push(at);
    }
    for event in &history.events {
        if let EventKind::Delivered { subscriber, message, .. } = event.kind {
            recipients[of_subscriber[usize::from(subscriber)]].delivered.insert(message);
        }
    }
    recipients
}

impl Recipient<'_> {
    pub(super) fn reads(&self, history: &History, message: Message) -> bool {
        self.subscribers.iter().any(|subscriber| history.is_subscribed(*subscriber, message.topic))
    }

    fn fate(&self, history: &History, ledger: &Ledger, owed: Owed) -> Fate {
        let Owed { message, sent, acknowledged } = owed;
        let job = ledger.job(self.name, message).cloned().unwrap_or_default();
        match job.retry {
            // The first dead letter has been retried, so it settles nothing.
            Retry::Stored(since) if job.dead_letters < 2 => {
                return self.undelivered(history, ledger, message, since, &Job::default());
            }
            Retry::Delivered => return Fate::Settled,
            _ if job.dead_letters > 0 || self.delivered.contains(&message) => return Fate::Settled,
            _ => {}
        }
        let publisher = &history.publishers[usize::from(message.publisher)].name;
        let is_ruled = history.topics[usize::from(message.topic)].starts_with(RULED);
        let is_under = |condition| is_ruled && ledger.may_hold(&condition, sent..acknowledged);
        // Only a publisher of delayed messages loses its permission, which is checked again when they are due.
        let loses_permission =
            |client: &str| ledger.may_hold(&Condition::Withdrawn(client.to_owned()), sent..Duration::MAX);
        if is_under(Condition::Expiring)
            || loses_permission(publisher)
            || !self.is_share && loses_permission(self.name)
        {
            Fate::Settled
        } else if publisher == OLD_DEVICE && is_under(Condition::Refusing) {
            Fate::Dropped("topic_rule")
        } else {
            self.undelivered(history, ledger, message, sent, &job)
        }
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
        let may_have_got_it = |member: &SubscriberFacts| {
            is_exactly_once && member.qos == 2 && holds_since(Condition::Withdrawn(member.name.clone()))
        };
        let mut members = self.subscribers.iter().map(|at| &history.subscribers[usize::from(*at)]);
        if !self.is_share || !holds_since(Condition::NoPolicy(self.name.to_owned())) {
            Fate::Lost
        } else if job.is_refused {
            Fate::Dropped("refused")
        } else if members.any(may_have_got_it) {
            Fate::Dropped("not_authorized")
        } else {
            Fate::Lost
        }
    }
}
