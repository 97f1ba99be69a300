//! The hashes of the topics of some records. They are computed once, by the first worker that needs them.

use std::sync::OnceLock;

use holdfast_node_base::message::Record;

use crate::filter_key::Shape;

/// Shapes for which the topics of one batch are hashed. A worker with further ones matches each record.
pub(crate) const SHAPES_MAX: usize = 4;

/// The hashes of one batch of records, which all workers share.
#[derive(Debug, Default)]
pub struct TopicHashes([OnceLock<Column>; SHAPES_MAX]);

/// The hashes for one shape, by the number of the record in the batch.
#[derive(Debug)]
pub(crate) struct Column {
    shape: Shape,
    pub(crate) hashes: Vec<u32>,
    pub(crate) places: Vec<Place>,
}

/// Where a record is in its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The number that its source was given.
    pub source: u32,
    /// Records before it in that source.
    pub nth: u32,
    /// Bytes of the source from this record on.
    pub rest_bytes: u32,
}

impl TopicHashes {
    /// `sources` are the records of the batch, in numbered pieces. `None`: other shapes have taken all columns.
    pub(crate) fn column<'a>(
        &self,
        shape: Shape,
        sources: impl Iterator<Item = (u32, &'a [u8])> + Clone,
    ) -> Option<&Column> {
        // A worker that comes second waits for the first one, which takes no longer than hashing them again.
        let mut columns =
            self.0.iter().map(|column| column.get_or_init(|| Column::new(shape, sources.clone())));
        columns.find(|column| column.shape == shape)
    }
}

impl Column {
    fn new<'a>(shape: Shape, sources: impl Iterator<Item = (u32, &'a [u8])>) -> Self {
        let mut column = Self { shape, hashes: Vec::new(), places: Vec::new() };
        let mut topic = "";
        let mut hash = shape.hash(topic);
        for (source, mut rest) in sources {
            let mut nth = 0;
            // QoS 0 of another node may be damaged. Delivery ends at the same record.
            while let Some((record, more)) = Record::decode_after(rest, topic) {
                // The decoder returns the same text for a topic that repeats.
                if !std::ptr::eq(record.topic, topic) {
                    topic = record.topic;
                    hash = shape.hash(topic);
                }
                let rest_bytes = u32::try_from(rest.len()).expect("a batch is below 4 GiB");
                column.hashes.push(hash.unwrap_or(0));
                column.places.push(Place { source, nth, rest_bytes });
                nth += 1;
                rest = more;
            }
        }
        column
    }
}
