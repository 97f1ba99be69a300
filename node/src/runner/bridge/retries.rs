//! Delays after failures of a bridge, and messages that may be the cause of failures.
//!
//! A failure is unclear if the target refuses a message with a general code, closes the connection after it, or does
//! not answer it. Other topics then go first. After `attempts_max` failures a later message of any topic goes first.
//! If the target takes that one and fails on the suspect again, the suspect is a dead letter. So an outage does not
//! empty the queue into the dead letters.

use std::collections::HashMap;
use std::time::Duration;

use crate::integration::failure::Failure;
use crate::integration::row::MessagePosition;
use crate::integration::settings::ScheduleSettings;

/// Time for each dead letter while the target takes no message at all.
const GIVE_UP_INTERVAL: Duration = Duration::from_secs(3_600);

/// State of a bridge that outlives its connections.
#[derive(Debug)]
pub(super) struct Retries {
    settings: ScheduleSettings,
    /// Failures since the last success.
    failures: u32,
    /// Number of repeated messages that are sent one at a time: a connection has failed during their repetition.
    pub(super) isolated: usize,
    suspects: HashMap<MessagePosition, Suspect>,
    /// Most attempts of a suspect, by topic. Further suspects of the topic continue from there.
    topics: HashMap<String, u32>,
    /// Messages that the target has acknowledged.
    acknowledged: u64,
    /// Time since which a suspect has used up its attempts and the target has taken no message.
    undecided_since: Option<Duration>,
}

/// A message with unclear failures.
#[derive(Debug)]
struct Suspect {
    attempts: u32,
    /// Value of [`Retries::acknowledged`] at its last failure.
    acknowledged: u64,
    /// Its last failure, if it is given up.
    final_failure: Option<Failure>,
}

/// Place of a message in the queue. Messages of one rank keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Normal,
    /// Its topic has a suspect.
    SuspectTopic,
    /// It has used up its attempts, and waits until the target has taken another message.
    Undecided,
}

impl Retries {
    pub(super) fn new(settings: ScheduleSettings) -> Self {
        let (suspects, topics) = Default::default();
        Self { settings, failures: 0, isolated: 0, suspects, topics, acknowledged: 0, undecided_since: None }
    }

    /// Counts a failure. Returns the time of the next attempt.
    pub(super) fn next_attempt(&mut self, now: Duration) -> Duration {
        self.failures = self.failures.saturating_add(1);
        now + self.settings.retry_delay(self.failures, now.subsec_nanos().into())
    }

    /// The next delay is the shortest one.
    pub(super) fn reset_delay(&mut self) {
        self.failures = 0;
    }

    /// The target has acknowledged a message.
    pub(super) fn delivered(&mut self, position: MessagePosition) {
        (self.failures, self.undecided_since) = (0, None);
        self.acknowledged += 1;
        self.forget(position);
    }

    /// A message is finished.
    pub(super) fn forget(&mut self, position: MessagePosition) {
        if self.has_suspects() && self.suspects.remove(&position).is_some() && self.suspects.is_empty() {
            self.topics.clear();
        }
    }

    pub(super) fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    pub(super) fn is_suspect(&self, position: MessagePosition) -> bool {
        self.has_suspects() && self.suspects.contains_key(&position)
    }

    /// Whether the next answer of the target may decide about a suspect.
    pub(super) fn is_undecided(&self) -> bool {
        self.undecided_since.is_some()
    }

    /// Counts an unclear failure of a message.
    pub(super) fn failed(
        &mut self,
        position: MessagePosition,
        topic: &str,
        failure: &Failure,
        now: Duration,
    ) {
        let (acknowledged, most) = (self.acknowledged, self.topics.entry(topic.to_owned()).or_default());
        let new = Suspect { attempts: most.saturating_sub(1), acknowledged, final_failure: None };
        let suspect = self.suspects.entry(position).or_insert(new);
        suspect.attempts += 1;
        *most = suspect.attempts.max(*most);
        let took_another = std::mem::replace(&mut suspect.acknowledged, acknowledged) < acknowledged;
        if suspect.attempts >= self.settings.attempts_max
            && (took_another || now >= *self.undecided_since.get_or_insert(now) + GIVE_UP_INTERVAL)
        {
            suspect.final_failure = Some(failure.clone());
            self.undecided_since = self.undecided_since.map(|_| now);
            self.failures = 0;
        }
    }

    /// The last failure and the attempts of a message, if it is given up.
    pub(super) fn given_up(&self, position: MessagePosition) -> Option<(Failure, u32)> {
        let suspect = self.suspects.get(&position)?;
        Some((suspect.final_failure.clone()?, suspect.attempts))
    }

    pub(super) fn rank(&self, position: MessagePosition, topic: &str) -> Rank {
        match self.suspects.get(&position) {
            Some(one) if one.final_failure.is_some() => Rank::Normal,
            Some(one)
                if one.attempts >= self.settings.attempts_max && one.acknowledged == self.acknowledged =>
            {
                Rank::Undecided
            }
            // One failure changes no order: any connection may break.
            _ if self.topics.get(topic).is_some_and(|attempts| *attempts > 1) => Rank::SuspectTopic,
            _ => Rank::Normal,
        }
    }
}
