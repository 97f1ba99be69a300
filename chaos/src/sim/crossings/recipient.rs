//! A subscriber or a shared subscription, and the end that an owed message has had for it.
//!
//! Only what the clients and the operator saw decides the end. Where they cannot know, it is the end that may have happened.

use std::collections::HashMap;
use std::time::Duration;

use crate::sim::consumer::INTEGRATION;
use crate::sim::features::{
    CAMERA, DELAYER, REFUSED_TOPIC, RULED, cannot_be_told, may_delay, message_expiry, packet_bytes_max,
};
use crate::sim::ledger::{Condition, Job, Ledger, Retry};
use holdfast_chaos_checkers::history::{EventKind, History, Message, PublisherFacts, SubscriberFacts};

/// Time by which a message may expire early, because its interval has whole seconds and clocks differ.
const EXPIRY_MARGIN: Duration = Duration::from_secs(1);

/// The ends that an acknowledged message may have for a recipient. There is no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// A member's own refusal is a delivery too, unless its share has a policy. So is a message that the Maximum Packet Size of a
    /// plain subscriber forbids.
    Delivered,
    DeadLetter,
    /// It has expired, or has ended with its subscription.
    Expired,
    /// An operator has said yes to its loss, or has told a rule to drop it.
    GivenUp,
}

/// A message that the broker has taken.
#[derive(Clone, Copy)]
pub(super) struct Owed {
    pub(super) message: Message,
    pub(super) sent: Duration,
    pub(super) acknowledged: Duration,
}

/// A subscriber, or all members of a shared subscription.
pub(super) struct Recipient<'a> {
    history: &'a History,
    ledger: &'a Ledger,
    /// The client id, or the share name.
    pub(super) name: &'a str,
    is_share: bool,
    /// Indexes in the history.
    subscribers: Vec<u16>,
    /// With the time of the first delivery.
    pub(super) delivered: HashMap<Message, Duration>,
}

/// Makes the condition of a client or a share name.
type ConditionOf = fn(String) -> Condition;

pub(super) fn recipients<'a>(history: &'a History, ledger: &'a Ledger) -> Vec<Recipient<'a>> {
    let mut recipients: Vec<Recipient<'_>> = Vec::new();
    let mut of_subscriber = Vec::new();
    for (index, facts) in (0u16..).zip(&history.subscribers) {
        let name = facts.group.as_deref().unwrap_or(&facts.name);
        let at = recipients.iter().position(|known| known.name == name).unwrap_or_else(|| {
            recipients.push(Recipient {
                history,
                ledger,
                name,
                is_share: facts.group.is_some(),
                subscribers: Vec::new(),
                delivered: HashMap::new(),
            });
            recipients.len() - 1
        });
        recipients[at].subscribers.push(index);
        of_subscriber.push(at);
    }
    for event in &history.events {
        if let EventKind::Delivered { subscriber, message, retained: false } = event.kind {
            recipients[of_subscriber[usize::from(subscriber)]].delivered.entry(message).or_insert(event.at);
        }
    }
    for integration in recipients.iter_mut().filter(|recipient| recipient.name == INTEGRATION) {
        for arrival in ledger.arrivals.iter().filter(|arrival| arrival.receiver == INTEGRATION) {
            integration
                .delivered
                .entry(arrival.message.expect("the target knows each"))
                .or_insert(arrival.at);
        }
    }
    recipients
}

impl Recipient<'_> {
    pub(super) fn reads(&self, message: Message) -> bool {
        // A consumer that publishes has No Local.
        let is_own = self.publisher(message).name == self.name;
        !is_own
            && self
                .subscribers
                .iter()
                .any(|subscriber| self.history.is_subscribed(*subscriber, message.topic))
    }

    /// `None`: the message is lost.
    pub(super) fn end(&self, owed: Owed) -> Option<End> {
        let message = owed.message;
        let job = self.job(message);
        if let Some(retried) = job.awaits_retry_since() {
            return self.end_in_share(retried);
        }
        if job.retry == Retry::Delivered || self.delivered.contains_key(&message) {
            return Some(End::Delivered);
        }
        if job.dead_letters > 0 || self.ledger.refusal_letters.contains(&message) {
            return Some(End::DeadLetter);
        }
        if job.is_refused && self.may_lack_policy(owed.sent) {
            return Some(End::Delivered);
        }
        self.end_of_message(owed)
            .or_else(|| if self.is_share { self.end_in_share(owed.sent) } else { self.end_in_session(owed) })
    }

    /// Describes the other end of a message that was delivered. `is_repeated`: the publisher has sent it twice, so a rule may have
    /// refused only one of the two.
    pub(super) fn second_end(&self, owed: Owed, is_repeated: bool) -> Option<&'static str> {
        let delivered = *self.delivered.get(&owed.message)?;
        if self.ledger.refusal_letters.contains(&owed.message) && !is_repeated {
            return Some("it was refused, and is a dead letter");
        }
        let job = self.job(owed.message);
        if job.is_repeated && job.dead_letters == 0 {
            return Some("it had come at QoS 2 before, and is no dead letter");
        }
        // A retained message is published again behind a late will.
        let publisher = self.publisher(owed.message);
        if self.is_share || may_delay(publisher) || publisher.retain {
            return None;
        }
        let forgotten = self.ledger.first_begin(&Condition::GivenUp(self.name.to_owned()))?;
        (owed.acknowledged < forgotten && forgotten < delivered).then_some("it was given up with the session")
    }

    /// The end that a message has by its own properties, or by those of its topic or publisher.
    fn end_of_message(&self, owed: Owed) -> Option<End> {
        let topic = &self.history.topics[usize::from(owed.message.topic)];
        let was_published_under = |condition| self.ledger.may_hold(&condition, owed.sent..owed.acknowledged);
        if topic.starts_with(RULED) && was_published_under(Condition::Expiring) || self.may_have_expired(owed)
        {
            return Some(End::Expired);
        }
        let is_refused_silently =
            topic == REFUSED_TOPIC && cannot_be_told(&self.publisher(owed.message).name);
        let is_dropped = is_refused_silently && was_published_under(Condition::Dropping);
        let is_beyond_room = self.ledger.has_small_disk
            && (cannot_be_told(&self.publisher(owed.message).name)
                && !self.has_reached_anybody(owed.message)
                || self.was_delayed_under(Condition::Slipped, owed));
        (is_dropped || is_beyond_room || self.was_delayed_under(Condition::Withdrawn, owed))
            .then_some(End::GivenUp)
    }

    /// The end of a message that a plain subscriber has not got.
    fn end_in_session(&self, owed: Owed) -> Option<End> {
        if self.is_too_large(owed.message) {
            return Some(End::Delivered);
        }
        if self.has_waited_under(Condition::SessionEnded, owed) {
            return Some(End::Expired);
        }
        let is_given_up =
            [Condition::Withdrawn, Condition::GivenUp].into_iter().any(|of| self.has_waited_under(of, owed));
        let is_slipped = self.has_waited_under(Condition::Slipped, owed) && self.needs_no_question(owed);
        (is_given_up || is_slipped).then_some(End::GivenUp)
    }

    /// Whether a change may take a message from a plain subscriber without a yes.
    fn needs_no_question(&self, owed: Owed) -> bool {
        if self.name != INTEGRATION {
            // From its first end on, its sessions are clean ones. Only a durable subscription is asked for.
            let ended = self.ledger.first_begin(&Condition::SessionEnded(self.name.to_owned()));
            return ended.is_some_and(|ended| ended <= owed.sent);
        }
        // It was told to drop what fails, so only what waited before the question counts. A delayed message may come at any time.
        let published =
            if may_delay(self.publisher(owed.message)) { Duration::MAX } else { owed.acknowledged };
        self.ledger.may_hold(&Condition::Asked(INTEGRATION.to_owned()), owed.sent..published)
    }

    /// The end of a message that was owed to a share since a time, and has neither arrived nor become a dead letter.
    fn end_in_share(&self, since: Duration) -> Option<End> {
        self.may_hold_since(Condition::GivenUp(self.name.to_owned()), since).then_some(End::GivenUp)
    }

    /// Whether a message may have waited for the whole Message Expiry Interval that its publisher gave it.
    fn may_have_expired(&self, owed: Owed) -> bool {
        let Some(seconds) = message_expiry(&self.publisher(owed.message).name) else { return false };
        let earliest = owed.sent + Duration::from_secs(seconds.into()) - EXPIRY_MARGIN;
        // The members of a share get its messages in any order.
        self.is_share || self.ledger.has_clock_jumped || self.passed_at(owed) >= earliest
    }

    /// Whether a message exceeds the Maximum Packet Size of the subscriber, or of any member.
    fn is_too_large(&self, message: Message) -> bool {
        self.publisher(message).name == CAMERA
            && self.members().any(|member| packet_bytes_max(&member.name).is_some())
    }

    /// Whether a message is delayed, and its publisher may have been under a condition when it was due. Its permission is checked
    /// again then, once for all recipients.
    fn was_delayed_under(&self, of: ConditionOf, owed: Owed) -> bool {
        self.publisher(owed.message).name == DELAYER
            && self.may_hold_since(of(DELAYER.to_owned()), owed.sent)
            && !self.has_reached_anybody(owed.message)
    }

    fn has_reached_anybody(&self, message: Message) -> bool {
        let mut kinds = self.history.events.iter().map(|event| &event.kind);
        kinds.any(|kind| matches!(kind, EventKind::Delivered { message: other, .. } if *other == message))
    }

    /// Whether a subscriber was under a condition while a message may have waited for it.
    fn has_waited_under(&self, of: ConditionOf, owed: Owed) -> bool {
        self.ledger.may_hold(&of(self.name.to_owned()), owed.sent..self.passed_at(owed))
    }

    /// The time at which a subscriber first got a message that is stored behind this one in its topic. A later change is no
    /// reason for a gap before that.
    fn passed_at(&self, owed: Owed) -> Duration {
        if may_delay(self.publisher(owed.message)) {
            return Duration::MAX;
        }
        let is_behind = |other: Message| {
            other.topic == owed.message.topic
                && self.publisher(other).qos > 0
                && self.history.sent(other) > Some(owed.acknowledged)
        };
        let times = self.delivered.iter().filter(|(other, _)| is_behind(**other)).map(|(_, at)| *at);
        times.min().unwrap_or(Duration::MAX)
    }

    fn may_lack_policy(&self, since: Duration) -> bool {
        self.may_hold_since(Condition::NoPolicy(self.name.to_owned()), since)
    }

    fn may_hold_since(&self, condition: Condition, since: Duration) -> bool {
        self.ledger.may_hold(&condition, since..Duration::MAX)
    }

    fn job(&self, message: Message) -> Job {
        self.ledger.job(self.name, message).cloned().unwrap_or_default()
    }

    fn members(&self) -> impl Iterator<Item = &SubscriberFacts> {
        self.subscribers.iter().map(|at| &self.history.subscribers[usize::from(*at)])
    }

    fn publisher(&self, message: Message) -> &PublisherFacts {
        &self.history.publishers[usize::from(message.publisher)]
    }
}
