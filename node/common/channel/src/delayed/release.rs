//! What the leader of a partition does with the messages that are due: each becomes a record that publishes it, discards it or is its
//! dead letter.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_node_access::CredentialId;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::feature::Feature;
use holdfast_node_base::message::{Extension, ExtensionFields, LetterNote, Record};
use holdfast_node_base::metrics::delayed::{count_finished, set_waiting};
use holdfast_node_base::metrics::{Dropped, Limited};
use holdfast_node_base::routing::Partition;
use holdfast_node_ingress::{Admitted, AdmittedRecords, check_due};
use holdfast_node_integration::refusal_letter::{Refusal, RefusalLetter};
use holdfast_node_state::access::{AccessKind, AccessTable};
use holdfast_node_state::partition::PartitionState;
use holdfast_node_state::partition::delayed::{DelayKey, DelayedIndex};

use super::sender::{Credentials, CurrentAccess, DelayedSender};
use super::stored::{StoredMessage, locate};
use crate::retained_hit::{IndexHit, RetainedHit};
use crate::shared_state::SharedState;

/// Messages that a node begins to publish in one tick of its hub. The others wait for a later tick.
const TICK_MESSAGES_MAX: usize = 4_096;
/// Their bytes, beside the last message of each partition.
const TICK_BYTES_MAX: u64 = 4 << 20;
const FORBIDDEN: &str = "it may no longer publish to the topic";

/// The first rows that are due at the group time `now`, in one of `due_partitions` that share the limits of a tick.
pub fn due_rows(
    partition: Partition,
    index: &DelayedIndex,
    now: u64,
    due_partitions: usize,
) -> Vec<IndexHit> {
    let mut bytes_left = TICK_BYTES_MAX / due_partitions as u64;
    let mut rows = Vec::new();
    for (key, waiting) in
        index.starting_at(DelayKey::default()).take(TICK_MESSAGES_MAX.div_ceil(due_partitions))
    {
        if key.due > now || bytes_left == 0 {
            break;
        }
        bytes_left = bytes_left.saturating_sub(waiting.bytes);
        rows.push(locate(partition, key));
    }
    rows
}

/// Sets the gauges from the partitions that this node leads. `now` is group time in ms.
pub fn set_gauges(led: &[&DelayedIndex], now: u64) {
    let messages = led.iter().map(|index| index.count() as u64).sum();
    let bytes = led.iter().map(|index| index.bytes()).sum();
    let overdue_ms = led.iter().filter_map(|index| index.overdue_ms(now)).max();
    set_waiting(messages, bytes, Duration::from_millis(overdue_ms.unwrap_or(0)));
}

/// Due messages of one partition.
#[derive(Debug)]
pub struct DueBatch {
    rows: Vec<RetainedHit>,
    /// By their stored form, so that the rules of each are prepared once.
    senders: BTreeMap<Vec<u8>, DelayedSender>,
}

impl DueBatch {
    /// Takes the rows of [`due_rows`] when they are read.
    pub fn new(rows: Vec<RetainedHit>) -> Self {
        let mut senders = BTreeMap::new();
        for StoredMessage { header, .. } in rows.iter().filter_map(StoredMessage::decode) {
            if !senders.contains_key(&header.sender) {
                senders
                    .extend(DelayedSender::from_bytes(&header.sender).map(|sender| (header.sender, sender)));
            }
        }
        Self { rows, senders }
    }

    /// The credentials that [`DueBatch::records`] needs, by the names of their rows.
    pub fn credential_ids(&self) -> BTreeMap<String, CredentialId> {
        self.senders.values().filter_map(DelayedSender::credential).map(|id| (id.row_name(), id)).collect()
    }

    /// One record for each message. `rows` are those of the meta group, and `now` is group time in ms.
    pub fn records(
        &self,
        shared: &SharedState,
        partition: &PartitionState,
        credentials: &Credentials,
        rows: &AccessTable,
        now: u64,
        date: u64,
    ) -> AdmittedRecords {
        let has_token = &|id: &str| rows.get(AccessKind::Token, id).is_some();
        let access = CurrentAccess { policy: shared.policy(), credentials, has_token, date };
        let keeps_letters =
            shared.allows(Feature::LetterNotes) && !Fault::DelayDropsForbidden.is_in(shared.fault);
        let senders: BTreeMap<_, _> =
            self.senders.iter().map(|(stored, sender)| (stored, (sender, sender.context(&access)))).collect();
        let mut records = AdmittedRecords::default();
        let mut block = Vec::new();
        let mut published = 0;
        let mut rules = shared.topic_rules.applier();
        for message in self.rows.iter().filter_map(StoredMessage::decode) {
            if let Some((sender, context)) = senders.get(&message.header.sender) {
                let record = Record {
                    retain: message.header.retain,
                    extension: Extension::default(),
                    ..message.record
                };
                let cause = match context.as_ref().map(|context| check_due(context.as_ref(), record)) {
                    // An operator has removed or blocked the publisher, and so has given its messages up.
                    Err(cause) => cause,
                    Ok(Err(_)) if keeps_letters => {
                        message.push_letter(record, sender, shared, date, &mut records);
                        Dropped::NotAuthorized.add(1);
                        count_finished("forbidden", 1);
                        continue;
                    }
                    Ok(Err(_)) => FORBIDDEN,
                    Ok(Ok(checked)) => {
                        let header = message.publishing_record(sender, shared, partition, &mut block);
                        // A rule may be newer than the message, and subscribers trust the names in what is published now.
                        records
                            .push(checked.admit_again(&mut rules, sender.names(), date).with_header(header));
                        published += 1;
                        continue;
                    }
                };
                sender.report_dropped(&shared.logins, message.record.topic, cause, now);
            }
            Dropped::NotAuthorized.add(1);
            count_finished("forbidden", 1);
            records.push(Admitted::of_broker(message.key.discarding_record()));
        }
        count_finished("published", published);
        records
    }
}

impl<'a> StoredMessage<'a> {
    /// Adds the dead letter that ends the wait of a forbidden message.
    fn push_letter(
        &self,
        message: Record<'_>,
        sender: &DelayedSender,
        shared: &SharedState,
        date: u64,
        records: &mut AdmittedRecords,
    ) {
        let route = shared.route;
        // Its bytes are on the disk already.
        let (source, _) = shared.dead_letters.admit_refused(sender.name(), 0, date);
        // One record is both, so a last level puts the letter into the partition of the message.
        let partition = route.partition(message.topic);
        let mut topics = (0_u64..).map(|level| format!("{source}/{level}"));
        let topic =
            topics.find(|topic| route.partition(topic) == partition).expect("each partition has a slot");
        let slot = route.topic_slot(&topic);
        let error = &format!("the delayed message was due, and {FORBIDDEN}");
        let mut letter =
            RefusalLetter::new(topic, Refusal { message, delay: None, error, is_whole: true }, date);
        let note = LetterNote::Bounded { sender: &self.header.sender };
        let record = letter.record(message, sender.names(), Some(note));
        records.push(Admitted::of_broker(Record { slot, epoch: 0, token: Some(self.key.token()), ..record }));
    }

    fn publishing_record(
        &self,
        sender: &DelayedSender,
        shared: &SharedState,
        partition: &PartitionState,
        block: &'a mut Vec<u8>,
    ) -> Record<'a> {
        let Self { key, header, record } = self;
        let adds_topic =
            header.retain && !record.payload.is_empty() && partition.retained(record.topic).is_none();
        // Nobody can be told of a refusal, so the message is published without RETAIN, as a will is.
        let lacks_room = adds_topic && shared.memory.is_index_full();
        if lacks_room {
            Limited::RetainedIndex.add();
        }
        let names = ExtensionFields {
            client_id: sender.client_id.as_deref(),
            user: sender.user.as_deref(),
            common_name: sender.common_name.as_deref(),
            copy: false,
            owner: header.owner.as_deref().filter(|_| header.counts_as_retained),
        };
        let needs_names =
            names.owner.is_some() || shared.demand().index().of_topic(record.topic, &mut Vec::new()).names;
        Record {
            retain: header.retain && !lacks_room,
            // It belongs to no connection any more.
            epoch: 0,
            token: Some(key.token()),
            extension: if needs_names { names.encode(block) } else { Extension::default() },
            ..*record
        }
    }
}
