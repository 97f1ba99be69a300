//! Sparse positions: an offset for each partition that a session or a filter reads, and none for the others.

use std::sync::Arc;

use bytes::{Buf, BufMut};
use holdfast_node_base::routing::{Cover, Routing};
use prost::DecodeError;
use prost::encoding::{self, DecodeContext, WireType};

/// A partition and the first offset in it that has not been sent yet.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Position {
    /// Partition number.
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// Next offset.
    #[prost(uint64, tag = "2")]
    pub next: u64,
}

/// The next offset for `partition`, if there is a position for it.
pub fn position(positions: &[Position], partition: u32) -> Option<u64> {
    // The positions of a filter that reads all partitions are in order.
    let own = positions.get(partition as usize).filter(|position| position.partition == partition);
    let found = own.or_else(|| positions.iter().find(|position| position.partition == partition));
    found.map(|position| position.next)
}

/// Positions in the order of their partitions, at most one for each. Clones share their memory.
///
/// In the state of a session group, many positions are an offset vector of the group and the differences from it.
/// Their encoding is complete all the same, so operations and other nodes need no offset vector.
#[derive(Clone, Debug, Default)]
pub struct Positions {
    pub(super) base: Arc<[Position]>,
    /// `None`: `base` is no offset vector, and holds the positions themselves.
    pub(super) reference: Option<Arc<VectorReference>>,
}

/// Reference to an offset vector of a session group.
#[derive(Clone, Debug, Default)]
pub(super) struct VectorReference {
    /// Number of the vector.
    pub(super) number: u64,
    /// Indexes into the vector, rising, with the numbers that are added to its offsets there.
    pub(super) differences: Box<[(u16, i16)]>,
}

impl Positions {
    /// Positions from one offset for each partition.
    pub fn from_dense(offsets: &[u64]) -> Self {
        (0..).zip(offsets).map(|(partition, &next)| Position { partition, next }).collect()
    }

    /// One offset for each of `partitions` partitions; 0 for those without a position.
    pub fn to_dense(&self, partitions: u16) -> Vec<u64> {
        let mut offsets = vec![0; usize::from(partitions)];
        for position in self.iter().take_while(|position| position.partition < u32::from(partitions)) {
            offsets[position.partition as usize] = position.next;
        }
        offsets
    }

    /// As [`Positions::to_dense`], but a sealed partition without a position has its end: nothing of it is left to read.
    pub fn to_dense_in(&self, route: Routing) -> Vec<u64> {
        let mut offsets = self.to_dense(route.partitions());
        for (partition, end) in route.all_partitions().map_while(|one| Some((one, route.sealed_end(one)?))) {
            offsets[partition.index()] = self.get(partition.get().into()).unwrap_or(end);
        }
        offsets
    }

    /// Number of positions.
    pub fn len(&self) -> usize {
        self.base.len()
    }

    /// Whether there is no position.
    pub fn is_empty(&self) -> bool {
        self.base.is_empty()
    }

    /// The next offset of a partition, if it has a position.
    #[inline]
    pub fn get(&self, partition: u32) -> Option<u64> {
        let at = match self.base.get(partition as usize) {
            Some(position) if position.partition == partition => partition as usize,
            _ => self.base.binary_search_by_key(&partition, |position| position.partition).ok()?,
        };
        let differences = self.differences();
        let found = differences.binary_search_by_key(&at, |(index, _)| usize::from(*index));
        Some(self.base[at].next.wrapping_add_signed(found.map_or(0, |found| differences[found].1.into())))
    }

    /// The positions, in the order of their partitions.
    pub fn iter(&self) -> impl Iterator<Item = Position> {
        let mut differences = self.differences().iter().peekable();
        self.base.iter().enumerate().map(move |(at, base)| {
            let found = differences.next_if(|(index, _)| usize::from(*index) == at);
            Position { next: base.next.wrapping_add_signed(found.map_or(0, |found| found.1.into())), ..*base }
        })
    }

    /// The positions in the partitions that a filter covers.
    pub fn covered(&self, cover: Cover) -> Self {
        match cover {
            Cover::None => Self::default(),
            Cover::One(one) => {
                let partition = u32::from(one.get());
                self.get(partition).map(|next| Position { partition, next }).into_iter().collect()
            }
            Cover::All => self.clone(),
        }
    }

    fn differences(&self) -> &[(u16, i16)] {
        self.reference.as_ref().map_or(&[], |reference| &reference.differences)
    }

    /// The form in a row of the session group: only the reference, if there is one.
    pub(super) fn to_row(&self) -> Self {
        if self.reference.is_some() { Self { base: Arc::default(), ..self.clone() } } else { self.clone() }
    }

    /// The reference, if it is encoded in the place of the positions.
    fn encoded_reference(&self) -> Option<&VectorReference> {
        self.reference.as_deref().filter(|_| self.is_empty())
    }

    /// Tag of the only field that is encoded.
    fn tag(&self) -> u32 {
        if self.encoded_reference().is_some() { TAG_REFERENCE } else { TAG_POSITIONS }
    }

    /// Visits the values of that field.
    fn for_each_value(&self, mut visit: impl FnMut(u64)) {
        if let Some(VectorReference { number, differences }) = self.encoded_reference() {
            visit(*number);
            for (index, added) in differences {
                visit((*index).into());
                visit(added.cast_unsigned().into());
            }
        }
        let visit_position = |Position { partition, next }| {
            visit(partition.into());
            visit(next);
        };
        if self.differences().is_empty() {
            self.base.iter().copied().for_each(visit_position);
        } else {
            self.iter().for_each(visit_position);
        }
    }

    fn field_bytes(&self) -> usize {
        let mut bytes = 0;
        self.for_each_value(|value| {
            bytes += if value < 0x80 { 1 } else { encoding::encoded_len_varint(value) }
        });
        bytes
    }
}

/// Of several positions in one partition the highest counts.
impl FromIterator<Position> for Positions {
    fn from_iter<I: IntoIterator<Item = Position>>(positions: I) -> Self {
        let mut all: smallvec::SmallVec<Position, 16> = positions.into_iter().collect();
        all.sort_by_key(|position| (position.partition, std::cmp::Reverse(position.next)));
        all.dedup_by_key(|position| position.partition);
        if all.is_empty() { Self::default() } else { Self { base: all[..].into(), reference: None } }
    }
}

impl PartialEq for Positions {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Positions {}

/// Packed field with partition and offset of each position.
const TAG_POSITIONS: u32 = 1;
/// Packed field with the number of an offset vector, then index and value of each difference.
const TAG_REFERENCE: u32 = 2;

impl prost::Message for Positions {
    fn encode_raw(&self, out: &mut impl BufMut) {
        let (tag, bytes) = (self.tag(), self.field_bytes());
        if bytes > 0 {
            encoding::encode_key(tag, WireType::LengthDelimited, out);
            encoding::encode_varint(bytes as u64, out);
            // One write for all: the buffer copies each of its writes with a call.
            let mut field = smallvec::SmallVec::<u8, 256>::with_capacity(bytes);
            self.for_each_value(|mut value| {
                while value >= 0x80 {
                    field.push(value as u8 | 0x80);
                    value >>= 7;
                }
                field.push(value as u8);
            });
            out.put_slice(&field);
        }
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        if tag != TAG_POSITIONS && tag != TAG_REFERENCE {
            return encoding::skip_field(wire_type, tag, input, context);
        }
        let mut values = Vec::with_capacity(32);
        encoding::uint64::merge_repeated(wire_type, &mut values, input, context)?;
        if tag == TAG_POSITIONS {
            let pairs = values.as_chunks().0.iter();
            *self = pairs.map(|&[partition, next]| Position { partition: partition as u32, next }).collect();
        } else if let Some((&number, pairs)) = values.split_first() {
            let differences = pairs.as_chunks().0.iter().map(|&[index, added]| (index as u16, added as i16));
            let reference = VectorReference { number, differences: differences.collect() };
            *self = Self { base: Arc::default(), reference: Some(Arc::new(reference)) };
        }
        Ok(())
    }

    fn encoded_len(&self) -> usize {
        match self.field_bytes() {
            0 => 0,
            bytes => encoding::key_len(self.tag()) + encoding::encoded_len_varint(bytes as u64) + bytes,
        }
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}
