//! Founds groups in an engine that runs.

use std::sync::Arc;

use super::Engine;
use crate::envelope::{Header, Kind};
use crate::error::LogError;
use crate::group::GroupSpec;
use crate::group_table::GROUPS_MAX;
use crate::id::{BootEpoch, NodeId, Offset, Proposer, Sequence, Stamp};
use crate::key;
use crate::key::mark::Mark;
use crate::load::{self, FIRST_ORIGIN, FIRST_TERM, LoadedGroup};
use crate::replica::Replica;
use crate::store::{Batch, Space};

impl Engine {
    /// Founds the groups of which this disk has never had a replica. All founders of a group must pass the same values.
    ///
    /// Each log begins with a [`Kind::Recovered`] of the given gap and stamp, so the group continues the numbers of others.
    ///
    /// # Errors
    ///
    /// [`LogError`] if a specification is invalid or the store fails. The caller ends the process.
    pub fn found(&mut self, groups: Vec<(GroupSpec, u64, Stamp)>) -> Result<(), LogError> {
        let store = &**self.journal.store();
        let mut batch = Batch::default();
        let mut specs = Vec::new();
        for (spec, gap, stamp) in groups {
            let refuse = |reason| LogError::Spec { group: spec.id, reason };
            if spec.id.get() >= GROUPS_MAX {
                return Err(refuse("the group number is too high"));
            }
            // A second founding would forget the votes of the first replica.
            if self.replica(spec.id).is_some() || load::read_tombstone(store, spec.id)?.is_some() {
                continue;
            }
            load::check_new_group(&spec).map_err(refuse)?;
            load::put_new_group(&spec, &mut batch);
            put_first_entry(&spec, gap, stamp, &mut batch);
            specs.push(spec);
        }
        if !specs.is_empty() {
            store.write_log(&batch, true)?;
        }
        specs.into_iter().try_for_each(|spec| self.start_founded(&spec))
    }

    fn start_founded(&mut self, spec: &GroupSpec) -> Result<(), LogError> {
        self.journal.add_group(spec.id);
        let LoadedGroup::Ready(start) = load::load_group(&self.journal, spec)? else {
            let detail = "the founding cannot be read back".into();
            return Err(LogError::Damaged { group: spec.id, index: FIRST_ORIGIN, detail });
        };
        let mut replica = Replica::new(*start, Arc::clone(&self.journal), &self.config, self.seed)?;
        if replica.members().is_only_voter(spec.replica) {
            replica.campaign()?;
        }
        self.groups.run(replica);
        Ok(())
    }
}

/// All founders have this entry, so the first leader commits it.
fn put_first_entry(spec: &GroupSpec, gap: u64, stamp: Stamp, batch: &mut Batch) {
    let group = spec.id;
    let index = FIRST_ORIGIN.next();
    let base = Offset::new(if spec.history { gap } else { 0 });
    let kind = Kind::Recovered { gap };
    let proposer =
        Proposer { node: NodeId::new(0), boot: BootEpoch::default(), sequence: Sequence::default() };
    let header = Header { kind, group, term: FIRST_TERM, index, proposer, base, count: 0, stamp };
    batch.put(Space::Entry, &key::entry::key(group, index), header.encode(&[]));
    batch.put(Space::Meta, &key::mark::key(group, index), Mark { index, base, stamp, before: 0 }.encode());
}
