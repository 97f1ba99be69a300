//! The packet captures of this node. Workers add packets, and the admin thread reads them. They are only in memory.
//!
//! All times are group time, ms since 1970.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Captures of a node. For a further one, the one that ended first is deleted. If all still record, it is refused.
pub const CAPTURES_MAX: usize = 8;
/// Memory of one capture on one node. A full capture records no more.
const BYTES_MAX: usize = 1 << 20;
/// Time for which a capture is kept after its end, ms.
const KEPT_MS: u64 = 3_600_000;

/// `in`: from the client to the broker. `out`: from the broker to the client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PacketDirection {
    /// From the client.
    #[default]
    In,
    /// To the client.
    Out,
}

/// The fields of a packet that need no permission to read payloads.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct PacketSummary {
    /// Who sent it.
    pub direction: PacketDirection,
    /// Address of the client, which tells its connections apart.
    pub address: String,
    /// The packet type, such as `PUBLISH`. `MALFORMED` stands for bytes that are no valid packet.
    pub kind: String,
    /// Size of the packet; 0 if it is malformed.
    pub bytes: usize,
    /// Packet Identifier.
    pub packet_id: Option<u16>,
    /// The topic of a PUBLISH or the first 16 filters, as on the wire, each cut after 256 bytes.
    pub topics: Vec<String>,
    /// The first 16 reason codes, with their names and values in MQTT 5.0.
    pub codes: Vec<String>,
    /// Flags and other fields, for people to read.
    pub detail: String,
}

/// A packet in a capture.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RecordedPacket {
    /// When the worker handled it.
    pub time: u64,
    /// Its fields.
    pub summary: PacketSummary,
    /// The beginning of the payload of a PUBLISH.
    pub payload: Option<Vec<u8>>,
}

impl RecordedPacket {
    fn memory_bytes(&self) -> usize {
        let PacketSummary { address, kind, topics, codes, detail, .. } = &self.summary;
        let listed: usize = topics.iter().chain(codes).map(|text| size_of::<String>() + text.len()).sum();
        let payload = self.payload.as_ref().map_or(0, Vec::len);
        size_of::<Self>() + address.len() + kind.len() + detail.len() + listed + payload
    }
}

/// What one node has recorded of one client id.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Recording {
    /// Its start, which is the same on all nodes.
    pub from: u64,
    /// Its end.
    pub until: u64,
    /// Whether a packet has found no room.
    pub is_full: bool,
    /// The packets, the oldest first.
    pub packets: Vec<RecordedPacket>,
    bytes: usize,
}

/// The end of a capture to which a connection adds packets. It keeps no deleted capture in memory.
#[derive(Debug)]
pub struct CaptureWriter(Weak<Mutex<Recording>>);

impl CaptureWriter {
    /// Adds a packet. `false`: the capture takes no more.
    pub fn add(&self, packet: RecordedPacket) -> bool {
        let Some(shared) = self.0.upgrade() else { return false };
        let mut recording = lock(&shared);
        if recording.is_full || packet.time >= recording.until {
            return false;
        }
        recording.bytes += packet.memory_bytes();
        recording.is_full = recording.bytes > BYTES_MAX;
        if !recording.is_full {
            recording.packets.push(packet);
        }
        !recording.is_full
    }
}

/// The captures of a node, by client id.
#[derive(Debug, Default)]
pub struct Captures {
    /// Spares the workers the lock while nothing is recorded.
    is_recording: AtomicBool,
    recordings: Mutex<BTreeMap<String, Arc<Mutex<Recording>>>>,
}

impl Captures {
    /// Whether any capture may be recording.
    #[inline]
    pub fn is_recording(&self) -> bool {
        self.is_recording.load(Ordering::Acquire)
    }

    /// Whether a capture of this client id could start.
    pub fn has_room(&self, client_id: &str, now: u64) -> bool {
        let recordings = lock(&self.recordings);
        let others =
            recordings.iter().filter(|(id, recording)| *id != client_id && lock(recording).until > now);
        others.count() < CAPTURES_MAX
    }

    /// Starts a capture, in place of an earlier one of this client id. `false`: too many are recording.
    pub fn start(&self, client_id: &str, from: u64, until: u64) -> bool {
        let mut recordings = lock(&self.recordings);
        recordings.remove(client_id);
        if recordings.len() >= CAPTURES_MAX {
            let first = recordings.iter().map(|(id, recording)| (lock(recording).until, id.clone())).min();
            let Some((_, ended)) = first.filter(|(end, _)| *end <= from) else { return false };
            recordings.remove(&ended);
        }
        let recording = Recording { from, until, ..Recording::default() };
        recordings.insert(client_id.to_owned(), Arc::new(Mutex::new(recording)));
        self.is_recording.store(true, Ordering::Release);
        true
    }

    /// Ends a capture, and keeps its packets.
    pub fn stop(&self, client_id: &str, now: u64) {
        if let Some(shared) = lock(&self.recordings).get(client_id) {
            let mut recording = lock(shared);
            recording.until = recording.until.min(now);
        }
    }

    /// Deletes the captures that ended long ago.
    pub fn prune(&self, now: u64) {
        let mut recordings = lock(&self.recordings);
        recordings.retain(|_, recording| now.saturating_sub(lock(recording).until) < KEPT_MS);
        let is_recording = recordings.values().any(|recording| lock(recording).until > now);
        self.is_recording.store(is_recording, Ordering::Release);
    }

    /// The writer for a connection with this client id, if that is captured.
    pub fn writer(&self, client_id: &str) -> Option<CaptureWriter> {
        if !self.is_recording() {
            return None;
        }
        lock(&self.recordings).get(client_id).map(Arc::downgrade).map(CaptureWriter)
    }

    /// A copy of a capture without its first `skipped` packets.
    pub fn read(&self, client_id: &str, skipped: usize) -> Option<Recording> {
        let shared = lock(&self.recordings).get(client_id).cloned()?;
        let recording = lock(&shared);
        let packets = recording.packets.get(skipped..).unwrap_or_default().to_vec();
        Some(Recording { packets, ..*recording })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capture_is_bounded_in_time_and_bytes() {
        let captures = Captures::default();
        let packet = |time| RecordedPacket { time, ..RecordedPacket::default() };
        assert!(captures.start("pump", 0, 10));
        assert!(captures.writer("gate").is_none());
        let writer = captures.writer("pump").unwrap();
        assert!(!writer.add(packet(10)));
        let added = (0..BYTES_MAX).take_while(|_| writer.add(packet(9))).count();
        assert_eq!(added, BYTES_MAX / size_of::<RecordedPacket>());
        captures.prune(10);
        assert!(!captures.is_recording() && captures.read("pump", 0).unwrap().is_full);
        captures.prune(10 + KEPT_MS);
        assert!(captures.read("pump", 0).is_none());
    }

    #[test]
    fn only_a_capture_that_has_ended_gives_way() {
        let captures = Captures::default();
        assert!((0..CAPTURES_MAX).all(|id| captures.start(&id.to_string(), 0, 10)));
        assert!(!captures.has_room("pump", 1) && !captures.start("pump", 1, 10));
        captures.stop("3", 2);
        assert!(captures.has_room("pump", 2) && captures.start("pump", 2, 10));
        assert!(captures.read("3", 0).is_none());
    }
}
