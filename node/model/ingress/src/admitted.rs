//! Records that the log takes.

use std::ops::Deref;

use holdfast_node_base::message::{Extension, Order, PackedRecords, Record, Records};
use holdfast_node_base::routing::{Partition, Routing};

/// A message that has passed every check, or a record of the broker itself.
#[derive(Clone, Copy, Debug)]
pub struct Admitted<'a>(pub(crate) Record<'a>);

impl<'a> Admitted<'a> {
    /// A record whose topic no publisher has chosen: an event, the state of a bridge, a dead letter with its retry, or the end of
    /// a delay. The released queries of the hub take any record for one.
    pub fn of_broker(record: Record<'a>) -> Self {
        Self(record)
    }

    /// The same message with the fields of `header` that no check reads. RETAIN can only be cleared.
    #[must_use]
    pub fn with_header(self, header: Record<'a>) -> Self {
        let Record { slot, publisher, epoch, token, order, .. } = header;
        let retain = self.0.retain && header.retain;
        let extension =
            if self.0.extension == Extension::SILENT { Extension::SILENT } else { header.extension };
        Self(Record { retain, slot, publisher, epoch, token, order, extension, ..self.0 })
    }
}

impl<'a> Deref for Admitted<'a> {
    type Target = Record<'a>;

    #[inline]
    fn deref(&self) -> &Record<'a> {
        &self.0
    }
}

/// Any number of them, encoded.
#[derive(Debug, Default)]
pub struct AdmittedRecords(Vec<u8>);

impl AdmittedRecords {
    /// Appends one.
    pub fn push(&mut self, message: Admitted<'_>) {
        message.encode(&mut self.0);
    }

    /// Removes all, and keeps the memory.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// All, in their order.
    pub fn iter(&self) -> impl Iterator<Item = Admitted<'_>> {
        Records::bare(&self.0).map(Admitted)
    }
}

/// Some of them that fit one entry of a partition. They belong to no connection, so they have no place in its order.
#[derive(Clone, Debug)]
pub struct AdmittedEntry {
    partition: Partition,
    records: PackedRecords,
}

impl AdmittedEntry {
    /// An entry with one record.
    pub fn new(route: Routing, message: Admitted<'_>) -> Self {
        let record = placed(route, message);
        Self { partition: route.partition_of_slot(record.slot), records: [record].into_iter().collect() }
    }

    /// The same for the encoded record of [`Admitted::of_broker`].
    pub fn of_broker(route: Routing, encoded: &[u8]) -> Self {
        let (record, _) = Record::decode(encoded).expect("the broker has encoded it");
        Self::new(route, Admitted::of_broker(record))
    }

    /// Adds a record of the same partition. If it does not fit, the result is a new entry with it.
    pub fn push(&mut self, route: Routing, message: Admitted<'_>) -> Option<Self> {
        let record = placed(route, message);
        assert_eq!(route.partition_of_slot(record.slot), self.partition);
        let records = self.records.push(record.entry_flags(), |out| record.encode(out))?;
        Some(Self { partition: self.partition, records })
    }

    /// The partition of their topics.
    pub fn partition(&self) -> Partition {
        self.partition
    }

    /// Their length.
    pub fn bytes(&self) -> usize {
        self.records.bytes()
    }

    /// Its records.
    pub fn records(&self) -> impl Iterator<Item = Record<'_>> {
        self.records.records()
    }

    /// The records.
    pub fn into_records(self) -> PackedRecords {
        self.records
    }
}

fn placed<'a>(route: Routing, message: Admitted<'a>) -> Record<'a> {
    Record { slot: route.topic_slot(message.topic), order: Order::default(), ..*message }
}
