//! The messages of the audit, and its record of them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use holdfast_chaos_checkers::books::Answer;
use holdfast_chaos_checkers::history::Message;
use holdfast_chaos_checkers::readers::Record;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Level, Publish};

use super::site::{Reply, Site};
use crate::workload::payload;

/// Client id of the session that stays away.
pub(super) const ABSENT: &str = "audit-absent";
/// Its subscription.
pub(super) const OWED: &str = "$audit/owed/#";
/// The owed topics that get a single message each. So a trace can ask for a message of any age.
pub(super) const OWED_ONCE: &str = "$audit/owed/once/+";
/// Time in which a healed cluster has to answer.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(30);
/// Number of the audit among the publishers. No history has that many.
const PUBLISHER: u16 = u16::MAX;
/// Messages that are under way together, at most. It is below the Receive Maximum of a simulated node.
const BATCH_MAX: u64 = 64;

/// Several threads may publish through it.
#[derive(Default)]
pub(crate) struct Auditor {
    record: Mutex<Record>,
    /// Number of the newest message.
    seq: AtomicU64,
}

impl Auditor {
    pub(crate) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates the absent session. This comes before the first message.
    ///
    /// # Errors
    /// Description of the error if the cluster does not grant the subscription. The caller reports it.
    pub(crate) fn begin<S: Site>(site: &mut S) -> Result<Self, String> {
        site.repeat(ANSWER_MAX, |site| {
            site.with_connection(ABSENT, true, |site, connection| {
                let mut out = Vec::new();
                wire::subscribe(&mut out, Level::V5, 1, &[(OWED, 1)]);
                let mut is_granted = false;
                site.exchange(connection, out, &mut |reply| {
                    is_granted = matches!(reply, Reply::Subscribed(true));
                    true
                })?;
                is_granted.then_some(()).ok_or_else(|| format!("{ABSENT} cannot subscribe"))
            })
        })?;
        Ok(Self::default())
    }

    /// The auditor of a cluster that is restored from a backup that has just ended. `began_at` is the start of the backup.
    pub(crate) fn after_restore(&self, began_at: Duration) -> Self {
        let record = self.record().after_restore(began_at);
        Self { record: Mutex::new(record), seq: AtomicU64::new(self.seq.load(Ordering::SeqCst)) }
    }

    /// Publishes until `count` messages are acknowledged. `topic` replaces their usual topics, and `extra_bytes` makes them longer.
    ///
    /// # Errors
    /// Description of the error if the cluster does not accept them. The caller reports it.
    pub(crate) fn fill<S: Site>(
        &self,
        site: &mut S,
        mut count: u64,
        topic: Option<&str>,
        extra_bytes: usize,
    ) -> Result<(), String> {
        site.repeat(ANSWER_MAX, |site| {
            site.with_connection("audit-source", false, |site, connection| {
                while count > 0 {
                    let batch = count.min(BATCH_MAX);
                    self.publish(site, connection, batch, topic, extra_bytes)?;
                    count -= batch;
                }
                Ok(())
            })
        })
    }

    /// Publishes messages at once, as [`Auditor::fill`] does, and waits for their answers. None is ever sent again.
    ///
    /// # Errors
    /// Description of the error if one is not acknowledged.
    pub(crate) fn publish<S: Site>(
        &self,
        site: &mut S,
        connection: &mut S::Connection,
        count: u64,
        topic: Option<&str>,
        extra_bytes: usize,
    ) -> Result<(), String> {
        let mut out = Vec::new();
        let mut unanswered = BTreeMap::new();
        for packet_id in (1..).take(count as usize) {
            unanswered.insert(packet_id, self.encode(site.now(), packet_id, topic, extra_bytes, &mut out));
        }
        let mut answers = Vec::new();
        let exchanged = site.exchange(connection, out, &mut |reply| {
            if let Reply::Answered(packet_id, answer) = reply {
                answers.extend(unanswered.remove(&packet_id).map(|message| (message, answer)));
            }
            unanswered.is_empty()
        });
        for (message, answer) in &answers {
            self.record().answer(*message, *answer, site.now());
        }
        exchanged?;
        let is_accepted = answers.iter().all(|(_, answer)| *answer == Answer::Acknowledged);
        is_accepted.then_some(()).ok_or_else(|| "a message is refused".to_owned())
    }

    /// Enters a new message into the record, and appends its PUBLISH to `out`.
    pub(super) fn encode(
        &self,
        now: Duration,
        packet_id: u16,
        topic: Option<&str>,
        extra_bytes: usize,
        out: &mut Vec<u8>,
    ) -> Message {
        let seq = self.seq.fetch_add(1, Ordering::SeqCst) + 1;
        let message = Message { publisher: PUBLISHER, topic: 0, seq };
        let topic = topic.map_or_else(|| topic_of(seq), str::to_owned);
        let payload = payload::encode_padded(message, &topic, extra_bytes);
        let publish =
            Publish { topic: &topic, payload: &payload, qos: 1, dup: false, retain: false, packet_id };
        wire::publish(out, Level::V5, &publish);
        self.record().send(message, topic, now);
        message
    }
}

/// Owed messages are rare, because a reader does without the index where more than a quarter matches.
fn topic_of(seq: u64) -> String {
    match seq % 10 {
        1 => format!("$audit/owed/once/{seq}"),
        6 => format!("$audit/owed/{}", seq / 10 % 4),
        // These reach every partition.
        _ => format!("$audit/other/{}", seq % 251),
    }
}
