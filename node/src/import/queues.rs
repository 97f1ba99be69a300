//! The messages of mosquitto's database as records. Each queue stays with its session.
//!
//! The head of a queue becomes flights, which keep their order across topics and name a record that no subscription finds. The
//! rest of a long queue becomes records with a recipient, which only its subscriptions find.

use std::collections::{HashMap, HashSet};

use holdfast_codec::Qos;
use holdfast_node_base::message::{Extension, Record};
use holdfast_node_base::topic::matches_filter;
use holdfast_node_import::mosquitto::database::{Database, Progress, Queued, Session};
use holdfast_node_state::meta::ClusterKey;
use holdfast_node_state::session::record::{Flight, Position, Stage};

use super::partitions::Partitions;

/// Size of the head of a queue: the largest window of a durable session.
const HEAD_MAX: usize = 4_096;
const HEAD_BYTES_MAX: usize = 16 << 20;
/// Flights with those behind the head that no subscription would find. Half of the Packet Identifiers stay free.
const FLIGHTS_MAX: usize = 32_768;

pub(super) struct Queues<'a> {
    pub(super) database: &'a Database,
    pub(super) key: &'a ClusterKey,
    pub(super) partitions: Partitions,
    /// Seconds since 1970.
    pub(super) now: u64,
    /// The records of flights, by the number of the message and the RETAIN flag of the delivery.
    pub(super) shared: HashMap<(u64, bool), Position>,
}

impl<'a> Queues<'a> {
    /// A message as it was published.
    pub(super) fn record(&self, number: u64) -> Record<'a> {
        let message = &self.database.messages[&number];
        Record {
            order: Default::default(),
            qos: message.qos,
            retain: message.retain,
            slot: 0,
            publisher: self.key.publisher(&message.publisher),
            epoch: 0,
            expiry: message.expires_at.map(|at| u32::try_from(at - self.now).unwrap_or(u32::MAX)),
            token: None,
            extension: Extension::default(),
            topic: &message.topic,
            properties: &message.properties,
            payload: &message.payload,
        }
    }

    /// It has no publisher, because No Local was applied when it was queued.
    pub(super) fn append(&mut self, queued: &Queued, recipient: Option<&str>) -> Position {
        let mut block = Vec::new();
        let extension = Extension::queued(recipient, &mut block);
        self.partitions.append(Record {
            qos: queued.qos,
            retain: queued.retain,
            publisher: 0,
            extension,
            ..self.record(queued.message)
        })
    }

    /// Divides a queue into its flights, its rest, and what can be neither.
    pub(super) fn divide(&self, session: &Session) -> [Vec<Queued>; 3] {
        let ([mut head, mut rest, mut lost], mut bytes): ([Vec<Queued>; 3], _) = (Default::default(), 0);
        for queued in &session.outgoing {
            let (topic, payload) = self
                .database
                .messages
                .get(&queued.message)
                .map_or(("", 0), |message| (&message.topic, message.payload.len()));
            // Mosquitto queues a copy for each subscription. One record of the rest reaches all of them, so the copies stay together.
            if let Some(first_copy) = rest.last_mut().filter(|last| last.message == queued.message) {
                first_copy.qos = first_copy.qos.max(queued.qos);
                first_copy.retain |= queued.retain;
                continue;
            }
            let follows_copy = head.last().is_some_and(|last| last.message == queued.message);
            bytes += payload;
            let can_fly = queued.qos != Qos::AtMostOnce && head.len() < FLIGHTS_MAX;
            let must_fly = queued.progress != Progress::Unsent
                || can_fly && (follows_copy || head.len() < HEAD_MAX && bytes <= HEAD_BYTES_MAX);
            let is_found = || session.subscriptions.keys().any(|filter| matches_filter(filter, topic));
            let part = if !must_fly && is_found() {
                &mut rest
            } else if can_fly {
                &mut head
            } else {
                &mut lost
            };
            part.push(*queued);
        }
        [head, rest, lost]
    }

    /// A message keeps its Packet Identifier, unless an earlier one has it.
    pub(super) fn flights(&mut self, head: &[Queued]) -> Vec<Flight> {
        let (named, mut used): (HashSet<u16>, _) =
            (head.iter().map(|queued| queued.packet_id).collect(), HashSet::new());
        let mut free = (1..=u16::MAX).filter(|id| !named.contains(id));
        let flights = head.iter().map(|queued| {
            let packet_id = Some(queued.packet_id)
                .filter(|id| used.insert(*id))
                .or_else(|| free.next())
                .expect("half are free");
            let (stage, at) = match self.shared.get(&(queued.message, queued.retain)) {
                _ if queued.progress == Progress::Released => (Stage::Released, Position::default()),
                Some(at) => (Stage::Published, *at),
                None => {
                    let at = self.append(queued, None);
                    self.shared.insert((queued.message, queued.retain), at);
                    (Stage::Published, at)
                }
            };
            Flight {
                packet_id: packet_id.into(),
                partition: at.partition,
                offset: at.next,
                qos: queued.qos.get().into(),
                stage: stage.into(),
                subscription_id: Some(queued.subscription_id),
                is_unsent: queued.progress == Progress::Unsent,
                ..Flight::default()
            }
        });
        flights.collect()
    }
}
