//! Writes a group that no engine has made: its records and its state come from another layout or another program.

use crate::config::Config;
use crate::copy::{CopyError, GroupWriter};
use crate::entry::Entry;
use crate::envelope::Header;
use crate::group::GroupSpec;
use crate::id::{Index, Offset, Stamp};
use crate::key;
use crate::key::hard_state::HardState;
use crate::key::mark::Mark;
use crate::key::origin::Origin;
use crate::ledger::Ledger;
use crate::load::{FIRST_ORIGIN, FIRST_TERM};
use crate::store::Space;

/// One group of a new data directory. Its state covers all its entries, so none is ever applied.
pub struct GroupImport<'a> {
    writer: &'a mut GroupWriter,
    spec: GroupSpec,
    last: Index,
    ledger: Ledger,
    /// Bytes of the entries so far, and the number of them at which the next mark is due.
    bytes: u64,
    mark_due: u64,
}

impl<'a> GroupImport<'a> {
    /// Begins a group whose log starts at this offset.
    pub fn new(writer: &'a mut GroupWriter, spec: GroupSpec, start: Offset) -> Self {
        let ledger = Ledger { start, next: start, ..Ledger::default() };
        Self { writer, spec, last: origin(), ledger, bytes: 0, mark_due: 0 }
    }

    /// Appends an entry with the offsets and the stamp of `entry`, and with this payload. Entries come in order, without a gap.
    pub fn append(&mut self, entry: &Entry, payload: &[u8]) -> Result<(), CopyError> {
        let (group, index) = (self.spec.id, self.last.next());
        if self.bytes >= self.mark_due {
            let mark = Mark { index, base: entry.base, stamp: entry.stamp, before: self.bytes };
            self.writer.put(Space::Meta, &key::mark::key(group, index), mark.encode())?;
            self.mark_due = self.bytes + Config::default().mark_bytes;
        }
        let value = Header { group, index, term: FIRST_TERM, ..entry.header() }.encode(payload);
        self.bytes += value.len() as u64;
        (self.last, self.ledger.next, self.ledger.stamp) = (index, entry.end(), entry.stamp);
        self.writer.put(Space::Entry, &key::entry::key(group, index), value.into())
    }

    /// Ends the group with the rows of its state, which is that of the time `stamp`.
    pub fn finish(
        self,
        stamp: Stamp,
        rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<(), CopyError> {
        let Self { writer, spec, last, mut ledger, .. } = self;
        for (key, value) in rows {
            writer.put(Space::State, &key::derived::key(spec.id, &key), value)?;
        }
        ledger.stamp = ledger.stamp.max(stamp);
        writer.put(
            Space::State,
            &key::applied::key(spec.id),
            key::applied::encode(last, FIRST_TERM, &ledger),
        )?;
        let hard_state = HardState { term: FIRST_TERM, vote: None, commit: last };
        writer.put(Space::Meta, &key::hard_state::key(spec.id), hard_state.encode())?;
        writer.put(
            Space::Meta,
            &key::origin::key(spec.id),
            Origin::new(&spec, (origin(), FIRST_TERM)).encode(),
        )
    }
}

/// The log looks like one that was cut, so a lost state is never derived from it.
fn origin() -> Index {
    FIRST_ORIGIN.next()
}
