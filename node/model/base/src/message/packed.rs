//! Records on their way to the log. A worker writes them in the form of an entry's payload, so the hub need not copy them.

use super::entry::{EntryFlags, Records};

/// Bytes of records or operations in one entry, unless a single one is larger. So an append to a replica stays well
/// below a megabyte.
pub const ENTRY_BYTES_MAX: usize = 256 * 1024;
/// Bytes up to which records are copied behind others. Above that an entry of their own is cheaper.
const COPIED_BYTES_MAX: usize = 32 * 1024;

/// The payload of one entry, while records are added.
#[derive(Clone, Debug)]
pub struct PackedRecords {
    count: u32,
    /// The byte of [`EntryFlags`], and the records.
    payload: Vec<u8>,
}

impl PackedRecords {
    /// A payload without records, and with memory for so many bytes of them.
    pub fn with_capacity(bytes: usize) -> Self {
        let mut payload = Vec::with_capacity(1 + bytes);
        payload.push(EntryFlags::default().get());
        Self { count: 0, payload }
    }

    /// Adds the record that `encode` appends. If it does not fit, returns the next payload, which begins with it.
    #[inline]
    #[must_use = "the record may be in the result"]
    pub fn push(&mut self, flags: EntryFlags, encode: impl FnOnce(&mut Vec<u8>)) -> Option<Self> {
        let before = self.payload.len();
        encode(&mut self.payload);
        if self.bytes() > ENTRY_BYTES_MAX && self.count > 0 {
            return Some(self.split_off(before, flags));
        }
        self.payload[0] |= flags.get();
        self.count += 1;
        None
    }

    #[cold]
    fn split_off(&mut self, at: usize, flags: EntryFlags) -> Self {
        let mut payload = Vec::with_capacity(self.payload.len() + self.payload.len() / 8);
        payload.push(flags.get());
        payload.extend_from_slice(&self.payload[at..]);
        self.payload.truncate(at);
        Self { count: 1, payload }
    }

    /// Appends the records of another payload if they are small and fit. Returns whether it has.
    pub fn try_append(&mut self, other: &Self) -> bool {
        let fits = other.bytes() <= COPIED_BYTES_MAX && self.bytes() + other.bytes() <= ENTRY_BYTES_MAX;
        if fits {
            self.count += other.count;
            self.payload[0] |= other.payload[0];
            self.payload.extend_from_slice(&other.payload[1..]);
        }
        fits
    }

    /// Number of the records.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Bytes of the records.
    pub fn bytes(&self) -> usize {
        self.payload.len() - 1
    }

    /// Union of the records' flags.
    pub fn flags(&self) -> EntryFlags {
        EntryFlags::from_byte(self.payload[0])
    }

    /// The records in order.
    pub fn records(&self) -> Records<'_> {
        Records::bare(&self.payload[1..])
    }

    /// The payload of the entry. It keeps little unused memory, because it may wait long for a leader.
    pub fn into_payload(mut self) -> Vec<u8> {
        self.payload.shrink_to(4 * self.payload.len());
        self.payload
    }
}

impl<'a> FromIterator<super::Record<'a>> for PackedRecords {
    /// Packs records that are known to fit one entry.
    fn from_iter<T: IntoIterator<Item = super::Record<'a>>>(records: T) -> Self {
        let mut packed = Self::with_capacity(0);
        for record in records {
            let next = packed.push(record.entry_flags(), |out| record.encode(out));
            assert!(next.is_none(), "the records fit one entry");
        }
        packed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Record;

    #[test]
    fn a_batch_of_any_size_goes_in_entries_that_fit_a_frame() {
        for (count, bytes) in [(1, 10), (3_000, 1_000), (5, 200_000), (3, 1_000_000)] {
            let (payload, mut entries) = (vec![7; bytes], vec![PackedRecords::with_capacity(0)]);
            for epoch in 0..count {
                let record = Record { epoch, retain: epoch == 1, ..Record::sample("t", &payload) };
                let next = entries.last_mut().unwrap().push(record.entry_flags(), |out| record.encode(out));
                entries.extend(next);
            }
            assert!(entries.iter().flat_map(PackedRecords::records).map(|record| record.epoch).eq(0..count));
            for entry in entries {
                assert_eq!(entry.records().count(), entry.count() as usize);
                assert_eq!(entry.flags().stateful(), entry.records().any(|record| record.retain));
                assert!(entry.bytes() <= ENTRY_BYTES_MAX || entry.count() == 1);
            }
        }
    }

    #[test]
    fn small_payloads_are_appended_to_an_entry_until_it_is_full() {
        let packed = |bytes, retain| {
            PackedRecords::from_iter([Record { retain, ..Record::sample("t", &vec![7; bytes]) }])
        };
        let mut entry = packed(1, false);
        assert!(!entry.try_append(&packed(COPIED_BYTES_MAX, true)) && !entry.flags().stateful());
        while entry.try_append(&packed(10_000, true)) {}
        assert_eq!((entry.count(), entry.records().count(), entry.flags()), (27, 27, EntryFlags::STATEFUL));
    }
}
