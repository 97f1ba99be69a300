//! The records of a session group by client id. Those that were not used lately are kept encoded, in a quarter of the memory.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt;
use std::ops::Bound;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use prost::Message;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

use super::id_map::{Handle, IdMap, Item};
use super::record::{Positions, SessionRecord};

/// Records of one group that stay decoded. With debug assertions they are few, so that tests and simulations encode.
const DECODED_MAX: usize = if cfg!(debug_assertions) { 1 } else { 2_048 };
/// Subscriptions and bytes above which a record stays decoded: each use would take too long.
const SUBSCRIPTIONS_MAX: usize = 32;
const BYTES_MAX: usize = 4_096;

/// The records of one group.
#[derive(Default)]
pub(super) struct SessionTable {
    slots: IdMap<Slot>,
    /// The records in the order in which they were decoded. The handle of a removed one at worst encodes another one early.
    decoded: Mutex<VecDeque<Handle>>,
}

/// One record. Invariant: it is decoded, or `bytes` is not empty, or both and they are equal.
#[derive(Default)]
pub(super) struct Slot {
    record: OnceLock<Box<SessionRecord>>,
    /// Three varints of the [`Summary`], then the record without its client id and `shared`.
    bytes: Box<[u8]>,
    /// Positions that refer to offset vectors, with their places in [`positions_of`].
    shared: Box<[(usize, Positions)]>,
    /// Whether it stays decoded without being listed.
    is_large: bool,
}

/// What a walk can know of a record without decoding it.
#[derive(Clone, Copy)]
pub(super) struct Summary {
    /// Node and boot of its owner.
    pub(super) boot: Option<(u64, u64)>,
    pub(super) follows_tail: bool,
}

fn positions_of(record: &mut SessionRecord) -> impl Iterator<Item = (usize, &mut Positions)> {
    let starts = record.subscriptions.iter_mut().map(|subscription| &mut subscription.starts);
    let replays = record.window.retained_replays.iter_mut().map(|replay| &mut replay.below);
    starts.chain(replays).chain([&mut record.window.next]).enumerate()
}

impl Slot {
    pub(super) fn summary(&self) -> Summary {
        let Some(record) = self.record.get() else { return self.split().0 };
        Summary {
            boot: record.core.owner.map(|owner| (owner.node, owner.boot)),
            follows_tail: record.window.follows_tail,
        }
    }

    /// The record, which does not stay decoded for this.
    pub(super) fn read(&self, id: &str) -> Cow<'_, SessionRecord> {
        self.record.get().map_or_else(|| Cow::Owned(self.decode(id)), |record| Cow::Borrowed(&**record))
    }

    fn split(&self) -> (Summary, &[u8]) {
        let mut rest = &*self.bytes;
        let [flags, node, boot] = [(); 3].map(|()| decode_varint(&mut rest).expect("this table encoded it"));
        (Summary { boot: (flags & 1 != 0).then_some((node, boot)), follows_tail: flags & 2 != 0 }, rest)
    }

    fn decode(&self, id: &str) -> SessionRecord {
        let mut record = SessionRecord::decode(self.split().1).expect("this table encoded it");
        record.core.client_id = id.to_owned();
        let mut shared = self.shared.iter().peekable();
        for (place, positions) in positions_of(&mut record) {
            if let Some((_, kept)) = shared.next_if(|(at, _)| *at == place) {
                *positions = kept.clone();
            }
        }
        record
    }

    fn encode(&mut self) {
        let Summary { boot, follows_tail } = self.summary();
        let Some(mut record) = self.record.take().filter(|_| self.bytes.is_empty()) else { return };
        let will_bytes = record.core.will.as_ref().map_or(0, |will| will.encoded_len());
        let items = record.window.flights.len() + record.core.intents.len();
        if record.subscriptions.len() > SUBSCRIPTIONS_MAX || will_bytes + 16 * items > BYTES_MAX {
            (self.record, self.is_large) = (record.into(), true);
            return;
        }
        record.core.client_id.clear();
        let shared = positions_of(&mut record).filter(|(_, positions)| positions.reference.is_some());
        self.shared = shared.map(|(place, positions)| (place, std::mem::take(positions))).collect();
        let (flags, (node, boot)) =
            (u64::from(boot.is_some()) | u64::from(follows_tail) << 1, boot.unwrap_or_default());
        let mut bytes = Vec::with_capacity(
            1 + encoded_len_varint(node) + encoded_len_varint(boot) + record.encoded_len(),
        );
        [flags, node, boot].into_iter().for_each(|number| encode_varint(number, &mut bytes));
        record.encode_raw(&mut bytes);
        self.bytes = bytes.into();
    }
}

impl SessionTable {
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The table's own copy of a client id, which indexes share.
    pub(super) fn key(&self, id: &str) -> Option<&Arc<str>> {
        self.slots.get(id).map(|item| &item.id)
    }

    pub(super) fn get(&self, id: &str) -> Option<&SessionRecord> {
        self.slots.get(id).map(|item| self.keep_decoded(item))
    }

    /// The records from a client id on, in order. They stay decoded for a while.
    pub(super) fn records_from<'a>(
        &'a self,
        from: Bound<&str>,
    ) -> impl Iterator<Item = &'a SessionRecord> + use<'a> {
        self.slots.iter_from(from).map(|item| self.keep_decoded(item))
    }

    fn keep_decoded<'a>(&self, item: &'a Item<Slot>) -> &'a SessionRecord {
        item.value.record.get_or_init(|| {
            self.decoded.lock().unwrap_or_else(PoisonError::into_inner).push_back(item.handle);
            Box::new(item.value.decode(&item.id))
        })
    }

    pub(super) fn get_mut(&mut self, id: &str) -> Option<&mut SessionRecord> {
        let Item { handle, value: slot, .. } = self.slots.get_mut(id)?;
        if std::mem::take(&mut slot.is_large) || slot.record.get().is_none() {
            self.decoded.get_mut().unwrap_or_else(PoisonError::into_inner).push_back(*handle);
            slot.record.get_or_init(|| Box::new(slot.decode(id)));
        }
        (slot.bytes, slot.shared) = Default::default();
        slot.record.get_mut().map(Box::as_mut)
    }

    /// Adds the record of a new client id. Returns its key.
    pub(super) fn insert(&mut self, record: SessionRecord) -> Arc<str> {
        let id: Arc<str> = record.core.client_id.as_str().into();
        let handle =
            self.slots.insert(Arc::clone(&id), Slot { record: Box::new(record).into(), ..Slot::default() });
        self.decoded.get_mut().unwrap_or_else(PoisonError::into_inner).push_back(handle);
        id
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<SessionRecord> {
        let mut slot = self.slots.remove(id)?;
        Some(slot.record.take().map_or_else(|| slot.decode(id), |record| *record))
    }

    /// The slots from a client id on, in order.
    pub(super) fn slots_from<'a>(
        &'a self,
        from: Bound<&str>,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Slot)> + use<'a> {
        self.slots.iter_from(from).map(|item| (&item.id, &item.value))
    }

    /// The same behind a client id; `None`: from the first.
    pub(super) fn slots_after<'a>(
        &'a self,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Slot)> + use<'a> {
        self.slots_from(after.map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// Encodes the records that were decoded first, until few enough are left.
    pub(super) fn encode_oldest(&mut self) {
        let decoded = self.decoded.get_mut().unwrap_or_else(PoisonError::into_inner);
        for handle in decoded.drain(..decoded.len().saturating_sub(DECODED_MAX)) {
            if let Some(item) = self.slots.at_mut(handle) {
                item.value.encode();
            }
        }
    }
}

/// Shows the records, whatever their form.
impl fmt::Debug for SessionTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.slots_after(None).map(|(id, slot)| (id, slot.read(id)))).finish()
    }
}
