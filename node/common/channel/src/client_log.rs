//! The recent events of the clients of this node, for operators: connects, closes, refusals and subscriptions.
//!
//! They are in ring buffers in memory. An event costs about 60 bytes, and a client costs nothing beside its events.

use std::collections::{BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use foldhash::fast::RandomState;
use prost::Message;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Events of one client in an answer.
pub const EVENTS_MAX: usize = 50;
/// Bytes of all events but refusals.
const ACCEPTED_BYTES: usize = 28 << 20;
/// Bytes of refusals. They have a buffer of their own, so that strangers cannot push out the other events.
const REFUSED_BYTES: usize = 4 << 20;

/// Memory for the ids of publishers.
const PUBLISHERS_BYTES: usize = 4 << 20;
/// Bytes of all rings, with the one for the events of earlier processes. With less memory they shrink in proportion.
const TOTAL_BYTES: usize = 2 * ACCEPTED_BYTES + REFUSED_BYTES + PUBLISHERS_BYTES;
/// Events of one kind that wait for the disk. Further ones are only in memory.
const UNSAVED_MAX: usize = 2_000;

/// Bytes of a text that are kept.
const TEXT_BYTES_MAX: usize = 256;

/// Kinds of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[repr(i32)]
pub enum ClientLogKind {
    /// The broker has accepted a CONNECT.
    Connected = 0,
    /// The connection was closed.
    Closed = 1,
    /// Another connection has taken the session over.
    TakenOver = 2,
    /// The broker has refused a CONNECT or a subscription.
    Refused = 3,
    /// The client has subscribed.
    Subscribed = 4,
    /// The client has unsubscribed.
    Unsubscribed = 5,
}

/// One event of a client.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize, Deserialize)]
pub struct ClientLogEvent {
    /// Group time, ms since 1970.
    #[prost(uint64, tag = "1")]
    pub time: u64,
    /// Kind of the event.
    #[prost(enumeration = "ClientLogKind", tag = "2")]
    pub kind: i32,
    /// Address of the client, for a CONNECT.
    #[prost(string, optional, tag = "3")]
    pub address: Option<String>,
    /// Reason Code. For a close, 0 is a DISCONNECT of the client, and `None` a lost socket.
    #[prost(uint32, optional, tag = "4")]
    pub code: Option<u32>,
    /// Topic Filter.
    #[prost(string, optional, tag = "5")]
    pub filter: Option<String>,
    /// The answers of the authentication providers.
    #[prost(string, optional, tag = "6")]
    pub providers: Option<String>,
    /// Session Present.
    #[prost(bool, tag = "7")]
    pub session_present: bool,
    /// With it the event is the encoding of a [`DroppedMessage`].
    #[prost(string, optional, tag = "8")]
    #[serde(default)]
    pub dropped: Option<String>,
    /// The number by which records of the log name the client.
    #[prost(fixed64, optional, tag = "9")]
    #[serde(default)]
    pub publisher: Option<u64>,
}

/// A message of or for a client that was dropped.
///
/// Disk and link have it as a refusal, which every version reads and keeps apart from the events of accepted clients. Only this
/// type knows that encoding.
#[derive(Clone, Copy, Debug)]
pub struct DroppedMessage<'a> {
    /// The label of the metric.
    pub cause: &'a str,
    /// Empty if it is not known.
    pub topic: &'a str,
    /// The rule that forbids it.
    pub rule: Option<&'a str>,
}

impl<'a> DroppedMessage<'a> {
    /// `None`: the event is of another kind.
    pub fn from_event(event: &'a ClientLogEvent) -> Option<Self> {
        Some(Self {
            cause: event.dropped.as_deref()?,
            topic: event.filter.as_deref().unwrap_or_default(),
            rule: event.providers.as_deref(),
        })
    }

    /// Its event at a time, in ms since 1970.
    pub(crate) fn to_event(self, time: u64) -> ClientLogEvent {
        ClientLogEvent {
            time,
            kind: ClientLogKind::Refused.into(),
            dropped: Some(self.cause.to_owned()),
            filter: Some(self.topic.to_owned()),
            providers: self.rule.map(str::to_owned),
            ..ClientLogEvent::default()
        }
    }
}

/// The events of one node. All threads share it.
#[derive(Debug, Default)]
pub struct ClientLog {
    accepted: Mutex<Ring>,
    refused: Mutex<Ring>,
    /// Its random seed keeps clients from choosing ids with the same hash.
    hasher: RandomState,
    /// The events of earlier processes.
    restored: Mutex<Ring>,
    /// Client ids by their numbers as publishers.
    publishers: Mutex<Ring>,
    /// Events that are not on disk yet: those of accepted clients, and refusals.
    unsaved: [Mutex<Vec<(String, ClientLogEvent)>>; 2],
    /// The rings have this part of their full sizes, in 1,024ths. Unset: all of it.
    scale: OnceLock<usize>,
}

/// Encoded events, the oldest first.
#[derive(Debug, Default)]
struct Ring {
    /// Hash of the client id and length of each event.
    index: VecDeque<(u64, usize)>,
    bytes: VecDeque<u8>,
    /// Number of all events that were ever added, and their bytes. The ring has touched no more memory than that.
    added_events: usize,
    added_bytes: usize,
}

impl ClientLog {
    /// Limits the memory of the rings. Only the first call counts, because each ring is allocated once.
    pub fn set_bytes_max(&self, bytes_max: usize) {
        self.scale.get_or_init(|| bytes_max.min(TOTAL_BYTES) / (TOTAL_BYTES / 1_024));
    }

    /// Memory of the rings.
    pub fn bytes(&self) -> usize {
        let rings = [&self.accepted, &self.refused, &self.restored, &self.publishers];
        rings.into_iter().map(|ring| lock(ring).touched_bytes()).sum()
    }

    /// The size of a ring on this node.
    fn scaled(&self, full_bytes: usize) -> usize {
        self.scale.get().map_or(full_bytes, |scale| full_bytes / 1_024 * scale)
    }

    /// Adds an event. The oldest ones give way.
    pub fn add(&self, client_id: &str, mut event: ClientLogEvent) {
        for text in [&mut event.filter, &mut event.providers].into_iter().flatten() {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        }
        let is_refusal = event.kind() == ClientLogKind::Refused;
        let (ring, bytes_max) =
            if is_refusal { (&self.refused, REFUSED_BYTES) } else { (&self.accepted, ACCEPTED_BYTES) };
        let mut unsaved = lock(&self.unsaved[usize::from(is_refusal)]);
        if unsaved.len() < UNSAVED_MAX && client_id.len() <= TEXT_BYTES_MAX {
            unsaved.push((client_id.to_owned(), event.clone()));
        }
        drop(unsaved);
        self.push(ring, bytes_max, client_id, event);
    }

    fn push(&self, ring: &Mutex<Ring>, bytes_max: usize, client_id: &str, mut event: ClientLogEvent) {
        if let Some(publisher) = event.publisher.take() {
            lock(&self.publishers).push(publisher, client_id.as_bytes(), self.scaled(PUBLISHERS_BYTES));
        }
        let (hash, bytes) = (self.hasher.hash_one(client_id), event.encode_to_vec());
        lock(ring).push(hash, &bytes, self.scaled(bytes_max));
    }

    /// Adds an event of an earlier process.
    pub fn restore(&self, client_id: &str, event: ClientLogEvent) {
        self.push(&self.restored, ACCEPTED_BYTES, client_id, event);
    }

    /// The events since the last call: those of accepted clients, and refusals.
    pub fn take_unsaved(&self) -> [Vec<(String, ClientLogEvent)>; 2] {
        self.unsaved.each_ref().map(|events| std::mem::take(&mut *lock(events)))
    }

    /// The client ids of those of these publishers that were connected here lately.
    pub fn publisher_names(&self, mut wanted: BTreeSet<u64>) -> Vec<(u64, String)> {
        lock(&self.publishers)
            .newest(|hash| wanted.remove(&hash))
            .filter_map(|(hash, bytes)| Some((hash, String::from_utf8(bytes).ok()?)))
            .collect()
    }

    /// The last events of a client, the newest first.
    pub fn of(&self, client_id: &str) -> Vec<ClientLogEvent> {
        let hash = self.hasher.hash_one(client_id);
        let find = |ring: &Mutex<Ring>| lock(ring).find(hash);
        let mut events = [find(&self.refused), find(&self.accepted), find(&self.restored)].concat();
        events.sort_by_key(|event| std::cmp::Reverse(event.time));
        events.truncate(EVENTS_MAX);
        events
    }
}

impl Ring {
    fn push(&mut self, hash: u64, event: &[u8], total_max: usize) {
        // A third of the memory is for the index.
        let (events_max, bytes_max) = (total_max / 3 / size_of::<(u64, usize)>(), total_max / 3 * 2);
        while self.index.len() >= events_max || self.bytes.len() + event.len() > bytes_max {
            let Some((_, length)) = self.index.pop_front() else { return };
            self.bytes.drain(..length);
        }
        if self.index.len() == events_max / 64 || self.bytes.len() + event.len() > bytes_max / 4 {
            // One allocation of the final size: no worker copies megabytes later, and unused pages cost nothing.
            self.index.reserve_exact(events_max - self.index.len());
            self.bytes.reserve_exact(bytes_max - self.bytes.len());
        }
        self.index.push_back((hash, event.len()));
        self.bytes.extend(event);
        self.added_events += 1;
        self.added_bytes += event.len();
    }

    fn touched_bytes(&self) -> usize {
        let index_bytes = self.added_events.min(self.index.capacity()) * size_of::<(u64, usize)>();
        index_bytes + self.added_bytes.min(self.bytes.capacity())
    }

    fn find(&self, hash: u64) -> Vec<ClientLogEvent> {
        let mut drops = BTreeSet::new();
        let events = self
            .newest(|of| of == hash)
            .take(20 * EVENTS_MAX)
            .filter_map(|(_, bytes)| ClientLogEvent::decode(&*bytes).ok());
        // A drop that repeats would hide all other events.
        events
            .filter(|event| {
                DroppedMessage::from_event(event)
                    .is_none_or(|message| drops.insert((message.cause.to_owned(), message.topic.to_owned())))
            })
            .take(EVENTS_MAX)
            .collect()
    }

    fn newest(&self, mut is_wanted: impl FnMut(u64) -> bool) -> impl Iterator<Item = (u64, Vec<u8>)> {
        let mut start = self.bytes.len();
        self.index.iter().rev().filter_map(move |(hash, length)| {
            start -= length;
            is_wanted(*hash).then(|| (*hash, self.bytes.range(start..start + length).copied().collect()))
        })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_push_out_only_older_refusals() {
        let log = ClientLog::default();
        let refusal = |time| ClientLogEvent {
            time,
            kind: ClientLogKind::Refused.into(),
            providers: Some("x".repeat(1_000)),
            ..ClientLogEvent::default()
        };
        let times = |client_id| log.of(client_id).iter().map(|event| event.time).collect::<Vec<_>>();
        log.add("pump", refusal(1));
        log.add("pump", ClientLogEvent { time: 2, ..ClientLogEvent::default() });
        assert_eq!(times("pump"), [2, 1]);
        (3..20_000).for_each(|time| log.add("stranger", refusal(time)));
        assert_eq!(times("pump"), [2]);
        assert_eq!(times("stranger"), (19_950..20_000).rev().collect::<Vec<_>>());
        assert!(log.refused.lock().unwrap().bytes.capacity() < REFUSED_BYTES);
    }

    #[test]
    fn all_rings_together_stay_within_their_memory() {
        const BYTES_MAX: usize = 2 << 20;
        let log = ClientLog::default();
        log.set_bytes_max(BYTES_MAX);
        let client_id = "x".repeat(3_000);
        for time in 0..50_000 {
            let filter = Some("x".repeat(100));
            let event = ClientLogEvent { time, filter, ..ClientLogEvent::default() };
            log.restore("pump", event.clone());
            log.add("pump", ClientLogEvent { kind: ClientLogKind::Refused.into(), ..event.clone() });
            log.add(&client_id, ClientLogEvent { publisher: Some(time), ..event });
        }
        assert!((BYTES_MAX * 9 / 10..=BYTES_MAX).contains(&log.bytes()), "{}", log.bytes());
        assert_eq!(log.of(&client_id)[0].time, 49_999);
    }
}
