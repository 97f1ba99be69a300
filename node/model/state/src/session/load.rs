//! Loading the derived state of a session group, and read access to it.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Bound;

use prost::Message;

use super::boots::SweepRow;
use super::group::Sessions;
use super::key;
use super::offset_vectors::PositionRow;
use super::op::{Kind, Watermark};
use super::outbox::{Entry, Outbox};
use super::outcome::Attached;
use super::previous_owners::{OwnerHistory, PreviousOwners};
use super::record::Owner;
use super::record::{Core, PendingRetained, Positions, SessionRecord, Subscription, Window};
use super::share::{Share, ShareRow};
use super::totals::Totals;
use super::watermarks;
use crate::access::{self, AccessTable};
use crate::meta::ClusterKey;

/// A row of derived state is damaged. The caller ends the process.
#[derive(Debug, thiserror::Error)]
#[error("derived state of a session group is damaged at key {key:?}")]
pub struct Damaged {
    key: Vec<u8>,
    #[source]
    source: Option<prost::DecodeError>,
}

/// The client id in the key of a replay. `None`: the key is damaged.
fn client_of_replay(rest: &[u8], number: u64) -> Option<&str> {
    let (client_id, of_key) = rest.split_last_chunk::<8>()?;
    let client_id = client_id.strip_suffix(&[0]).filter(|_| u64::from_be_bytes(*of_key) == number)?;
    std::str::from_utf8(client_id).ok()
}

impl Sessions {
    /// Adds one stored row. Rows come in the order of their keys, so a subscription comes before the core of its
    /// session. The first row of a session creates its record.
    ///
    /// # Errors
    /// [`Damaged`] if the row cannot be decoded.
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), Damaged> {
        let damaged = |source| Damaged { key: key.to_vec(), source: Some(source) };
        let invalid = || Damaged { key: key.to_vec(), source: None };
        let (tag, rest) = key.split_first().ok_or_else(invalid)?;
        let text = || std::str::from_utf8(rest).map_err(|_| invalid());
        let number = || rest.try_into().map(u64::from_be_bytes).map_err(|_| invalid());
        match tag {
            b'V' => self.vectors.load(number()?, Positions::decode(value).map_err(damaged)?),
            b's' => {
                let core = Core::decode(value).map_err(damaged)?;
                if core.client_id != text()? {
                    return Err(invalid());
                }
                self.load_core(core);
            }
            b'I' => self.intent_rows.load(rest, value).ok_or_else(invalid)?,
            b'r' => {
                let replay = self.decode_row::<PendingRetained>(key, value)?;
                let client_id = client_of_replay(rest, replay.number).ok_or_else(invalid)?;
                self.loading(client_id).window.retained_replays.push(replay);
            }
            b'w' => {
                let mut window = self.decode_row::<Window>(key, value)?;
                let stored = &mut self.loading(text()?).window;
                window.retained_replays = std::mem::take(&mut stored.retained_replays);
                *stored = window;
            }
            b'f' => {
                let (client_id, filter) = text()?.split_once('\0').ok_or_else(invalid)?;
                let subscription = self.decode_row::<Subscription>(key, value)?;
                if subscription.filter != filter {
                    return Err(invalid());
                }
                self.totals.subscriptions += 1;
                self.loading(client_id).add([subscription].into_iter());
            }
            b'o' => {
                let entry = Entry::decode(value).map_err(damaged)?;
                if entry.task.is_none() {
                    return Err(invalid());
                }
                self.outbox.insert(number()?, entry);
            }
            b't' => match Watermark::decode(value).map_err(damaged)? {
                watermark if key::watermark(watermark.node) == key => self.watermarks.load(watermark),
                _ => return Err(invalid()),
            },
            b'h' => match ShareRow::decode(value).map_err(damaged)? {
                row if row.window.share == text()? => self.shares.load(text()?, row),
                _ => return Err(invalid()),
            },
            b'm' => self.shares.load_member(text()?, value).ok_or_else(invalid)?,
            b'u' => self.previous_owners.load(text()?, PreviousOwners::decode(value).map_err(damaged)?),
            b'c' => {
                let node = u64::from_be_bytes(rest.try_into().map_err(|_| invalid())?);
                let boot = u64::from_le_bytes(value.try_into().map_err(|_| invalid())?);
                self.previous_owners.load_closed(node, boot);
            }
            b'l' => self.boots.load_renewal(number()?, value).ok_or_else(invalid)?,
            _ if key == key::SWEEPS => self.boots.sweeps = SweepRow::decode(value).map_err(damaged)?,
            _ if key == key::FROZEN && value.is_empty() => self.is_frozen = true,
            b'n' if rest.is_empty() => {
                self.counter = u64::from_be_bytes(value.try_into().map_err(|_| invalid())?)
            }
            &(access::ROW | access::AUDIT) if self.access.load(key, value) => {}
            _ if self.consumer_groups.load(key, value).is_some() => {}
            _ if self.previous_owners.load_producer(key, value) => {}
            _ => return Err(invalid()),
        }
        Ok(())
    }

    pub(super) fn load_core(&mut self, core: Core) {
        self.totals.connected += u64::from(core.owner.is_some());
        self.boots.add(core.owner);
        self.users.add(&core);
        let (id, due) = (core.client_id.clone(), [core.ends_at(), core.will_due_at()]);
        self.loading(&id).core = core;
        self.add_deadlines(&id, due);
    }

    fn loading(&mut self, client_id: &str) -> &mut SessionRecord {
        self.sessions.encode_oldest();
        if self.sessions.key(client_id).is_none() {
            self.insert(Core { client_id: client_id.to_owned(), ..Core::default() });
        }
        self.session(client_id)
    }

    /// Decodes a row that may refer to an offset vector.
    fn decode_row<R: PositionRow + Default>(&mut self, key: &[u8], value: &[u8]) -> Result<R, Damaged> {
        let row = R::decode(value).map_err(|source| Damaged { key: key.to_vec(), source: Some(source) })?;
        self.vectors.resolve(row).ok_or_else(|| Damaged { key: key.to_vec(), source: None })
    }

    /// Called after the last row.
    pub fn finish_loading(&mut self) {
        self.free_memory();
    }

    /// Encodes the records again that reads have decoded.
    pub fn free_memory(&mut self) {
        self.sessions.encode_oldest();
    }

    /// Begins to keep the index for [`Sessions::client_id_of`]. The first call looks at all sessions.
    pub fn index_publishers(&mut self, key: &ClusterKey) {
        self.publishers.build(key, self.sessions.slots_after(None).map(|(id, _)| id));
    }

    /// The client id with this hash, if it has a session in this group.
    pub(crate) fn client_id_of(&self, publisher: u64) -> Option<&str> {
        self.publishers.get(publisher)
    }

    /// Hash and client id of those publishers that have a session in this group.
    pub fn client_ids_of(&self, publishers: &BTreeSet<u64>) -> impl Iterator<Item = (u64, String)> {
        publishers.iter().filter_map(|hash| Some((*hash, self.client_id_of(*hash)?.to_owned())))
    }

    /// A session by client id.
    pub fn get(&self, client_id: &str) -> Option<&SessionRecord> {
        self.sessions.get(client_id)
    }

    /// Sessions with client ids after `after`, in order.
    pub fn sessions_after<'a>(
        &'a self,
        after: Option<&str>,
    ) -> impl Iterator<Item = &'a SessionRecord> + use<'a> {
        self.sessions_from(after.map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// Sessions from a client id on, in order.
    pub(crate) fn sessions_from<'a>(
        &'a self,
        from: Bound<&str>,
    ) -> impl Iterator<Item = &'a SessionRecord> + use<'a> {
        self.sessions.records_from(from)
    }

    /// The same for a list: the records take no more memory afterwards.
    pub fn scan_from<'a>(
        &'a self,
        from: Bound<&str>,
    ) -> impl Iterator<Item = (&'a str, Cow<'a, SessionRecord>)> + use<'a> {
        self.sessions.slots_from(from).map(|(id, slot)| (&**id, slot.read(id)))
    }

    /// The owner of a session, unless its boot is closed.
    pub fn live_owner(&self, core: &Core) -> Option<Owner> {
        core.owner.filter(|owner| self.boots.closed((owner.node, owner.boot)).is_none())
    }

    /// Whether a sweep of `step` sessions has work at `now`. The first one is due when the group has more sessions than that.
    pub fn is_sweep_due(&self, now: u64, step: u32) -> bool {
        if self.is_frozen {
            return false;
        }
        if self.boots.sweeps.step == 0 {
            return self.len() > step as usize;
        }
        self.is_deadline_due(now)
            || !self.boots.sweeps.closed.is_empty()
            || !self.previous_owners.of_closed_boots(1).is_empty()
    }

    /// Number of sessions.
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Number of the sessions of a user, by its subject.
    pub fn count_of(&self, user: &str) -> u64 {
        self.users.get(user)
    }

    /// Whether there are no sessions.
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Totals of the group.
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// Credentials of the names that belong to this group.
    pub fn access(&self) -> &AccessTable {
        &self.access
    }

    /// Tasks for other groups.
    pub fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    /// The shared subscription with this name.
    pub fn share(&self, name: &str) -> Option<&Share> {
        self.shares.get(name)
    }

    /// Number of shared subscriptions.
    pub fn share_count(&self) -> u64 {
        self.shares.count() as u64
    }

    /// All shared subscriptions.
    pub fn shares(&self) -> impl Iterator<Item = (&str, &Share)> {
        self.shares.iter()
    }

    /// The shared subscriptions behind this name, in order.
    pub fn shares_after(&self, name: &str) -> impl Iterator<Item = (&str, &Share)> {
        self.shares.after(name)
    }

    /// Whether a reshape has frozen the group.
    pub fn is_frozen(&self) -> bool {
        self.is_frozen
    }

    /// The last epoch, outbox number or version of a credential.
    pub fn counter(&self) -> u64 {
        self.counter
    }

    /// Whether a deadline has passed at `now`, group time in milliseconds. In a frozen group deadlines wait.
    pub fn is_deadline_due(&self, now: u64) -> bool {
        !self.is_frozen && self.deadlines.first().is_some_and(|(at, _)| *at <= now)
    }

    /// The positions of a session, with the delivery watermark that it follows.
    pub fn positions(&self, record: &SessionRecord) -> Positions {
        watermarks::positions(record, self.followed_by(record))
    }

    /// The offsets of the watermark that a session follows.
    pub(super) fn followed_by(&self, record: &SessionRecord) -> Option<&Positions> {
        let Owner { node, boot, .. } = record.core.owner.filter(|_| record.window.follows_tail)?;
        match self.boots.closed((node, boot)) {
            Some(closed) => closed.watermark.as_ref(),
            None => self
                .watermarks
                .get(node)
                .filter(|watermark| watermark.boot == boot)
                .map(|watermark| &watermark.next),
        }
    }

    /// The last delivery watermark of a node that was committed in this group.
    pub fn watermark(&self, node: u64) -> Option<&Watermark> {
        self.watermarks.get(node)
    }

    /// Whether committing this watermark would change the group.
    pub fn needs_watermark(&self, watermark: &Watermark) -> bool {
        self.watermarks.needs(watermark)
    }

    /// Previous owners of the sessions, and producer epochs.
    pub fn owners(&self) -> &OwnerHistory {
        &self.previous_owners
    }

    /// The answer to the CONNECT of the owner of a session. Every leader gives the same one.
    pub fn attached(&self, client_id: &str) -> Option<Box<Attached>> {
        let mut record = self.get(client_id)?.clone();
        self.intent_rows.complete(&mut record.core);
        let session_present = record.core.incarnation != self.number | record.core.epoch;
        let unfenced_boots = self.previous_owners.unfenced_boots().collect();
        Some(Box::new(Attached { record, session_present, unfenced_boots, ..Attached::default() }))
    }

    /// Whether an operation is a CONNECT that was applied before, or whose boot is closed. A leader proposes it for
    /// another node, so the sequences of the log do not prevent that.
    pub fn is_obsolete(&self, op: &Kind) -> bool {
        let Kind::Attach(op) = op else { return false };
        self.previous_owners.is_closed(op.owner.node, op.owner.boot)
            || self.previous_owners.of(&op.client_id).iter().any(|previous| previous.owner == op.owner)
            || self.get(&op.client_id).is_some_and(|record| record.core.owner == Some(op.owner))
    }
}
