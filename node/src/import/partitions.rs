//! The logs and the state of the partitions of an imported node, in memory.

use holdfast_cluster::Placement;
use holdfast_log::{CopyError, Entry, GroupImport, GroupWriter, Offset, Stamp};
use holdfast_node_base::message::{EntryFlags, PackedRecords, Record};
use holdfast_node_base::routing::Routing;
use holdfast_node_state::partition::PartitionState;
use holdfast_node_state::session::record::{Position, Positions};

use crate::new_state::{Rows, change_rows};

/// Bytes from which an entry is full. A session that resumes keeps the entries of all its flights in memory.
const ENTRY_BYTES: usize = 4 << 10;

pub(super) struct Partitions {
    pub(super) route: Routing,
    entries: Vec<Vec<PackedRecords>>,
    ends: Vec<u64>,
}

impl Partitions {
    pub(super) fn new(route: Routing) -> Self {
        Self {
            route,
            entries: vec![Vec::new(); route.partitions().into()],
            ends: vec![0; route.partitions().into()],
        }
    }

    pub(super) fn ends(&self) -> Positions {
        Positions::from_dense(&self.ends)
    }

    /// Returns partition and offset. The RETAIN flag of a queued message is only for its delivery, so it changes no state.
    pub(super) fn append(&mut self, record: Record<'_>) -> Position {
        let (record, partition) = (
            Record { slot: self.route.topic_slot(record.topic), ..record },
            self.route.partition(record.topic),
        );
        let flags = if record.extension.is_queued() { EntryFlags::default() } else { record.entry_flags() };
        let (entries, end) = (&mut self.entries[partition.index()], &mut self.ends[partition.index()]);
        if entries.last().is_none_or(|last| last.flags() != flags || last.bytes() >= ENTRY_BYTES) {
            entries.push(PackedRecords::with_capacity(0));
        }
        let next = entries.last_mut().and_then(|last| last.push(flags, |out| record.encode(out)));
        entries.extend(next);
        *end += 1;
        Position { partition: partition.get().into(), next: *end - 1 }
    }

    pub(super) fn write(
        self,
        writer: &mut GroupWriter,
        placement: &Placement,
        now: Stamp,
    ) -> Result<(), CopyError> {
        for (partition, entries) in self.route.all_partitions().zip(self.entries) {
            let (mut state, mut rows, mut base) = (PartitionState::default(), Rows::new(), Offset::default());
            let mut import = GroupImport::new(writer, placement.spec(partition.group(), true), base);
            for records in entries {
                let entry = Entry::excerpt(
                    partition.group(),
                    base,
                    records.count(),
                    now,
                    records.into_payload().into(),
                );
                change_rows(&mut rows, |changes| state.apply(base.get(), now.get(), &entry.payload, changes));
                import.append(&entry, &entry.payload)?;
                base = entry.end();
            }
            import.finish(now, rows)?;
        }
        Ok(())
    }
}
