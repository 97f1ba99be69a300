//! Writes an answer.

use holdfast_node_base::metrics::kafka::count_error;

use super::decoder::Topics;
use super::error::ErrorCode;

/// An answer in the version of its request.
pub(crate) struct Encoder {
    bytes: Vec<u8>,
    pub(crate) version: i16,
    /// Whether the version lacks the next field.
    skips: bool,
}

impl Encoder {
    pub(crate) fn new(correlation: i32, version: i16) -> Self {
        Self { bytes: [[0; 4], correlation.to_be_bytes()].concat(), version, skips: false }
    }

    /// The answer behind its length.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        let length = self.bytes.len() as u32 - 4;
        self.bytes[..4].copy_from_slice(&length.to_be_bytes());
        self.bytes
    }

    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve_exact(bytes);
    }

    /// The next number or text exists from this version on.
    pub(crate) fn since(&mut self, version: i16) -> &mut Self {
        self.skips = self.version < version;
        self
    }

    pub(crate) fn raw(&mut self, parts: &[&[u8]]) -> &mut Self {
        if !std::mem::take(&mut self.skips) {
            parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
        }
        self
    }

    pub(crate) fn i8(&mut self, number: i8) -> &mut Self {
        self.raw(&[&number.to_be_bytes()])
    }

    pub(crate) fn i16(&mut self, number: i16) -> &mut Self {
        self.raw(&[&number.to_be_bytes()])
    }

    pub(crate) fn i32(&mut self, number: i32) -> &mut Self {
        self.raw(&[&number.to_be_bytes()])
    }

    pub(crate) fn i64(&mut self, number: i64) -> &mut Self {
        self.raw(&[&number.to_be_bytes()])
    }

    /// An offset or a time; -1 for none.
    pub(crate) fn offset(&mut self, number: Option<u64>) -> &mut Self {
        self.i64(number.map_or(-1, u64::cast_signed))
    }

    /// `throttle_time_ms`. Rate limits shorten answers instead.
    pub(crate) fn no_throttle(&mut self) -> &mut Self {
        self.i32(0)
    }

    /// A leader epoch. Only committed records are served, so clients need none.
    pub(crate) fn no_epoch(&mut self) -> &mut Self {
        self.i32(-1)
    }

    /// `authorized_operations`, which are not given.
    pub(crate) fn no_operations(&mut self) -> &mut Self {
        self.i32(i32::MIN)
    }

    pub(crate) fn empty_array(&mut self) -> &mut Self {
        self.i32(0)
    }

    pub(crate) fn error(&mut self, error: Option<ErrorCode>) -> &mut Self {
        // These two are steps of a rebalance.
        let is_failure = |error: &ErrorCode| {
            !matches!(error, ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress)
        };
        error.filter(is_failure).inspect(|error| count_error(error.name()));
        self.i16(error.map_or(0, |error| error as i16))
    }

    pub(crate) fn string(&mut self, text: &str) -> &mut Self {
        self.nullable_string(Some(text))
    }

    pub(crate) fn nullable_string(&mut self, text: Option<&str>) -> &mut Self {
        self.raw(&[
            &text.map_or(-1, |text| text.len() as i16).to_be_bytes(),
            text.unwrap_or_default().as_bytes(),
        ])
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.raw(&[&(bytes.len() as u32).to_be_bytes(), bytes])
    }

    pub(crate) fn array<T>(
        &mut self,
        all: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        let (at, mut count) = (self.bytes.len(), 0_u32);
        self.empty_array();
        for element in all {
            write(self, element);
            count += 1;
        }
        self.bytes[at..at + 4].copy_from_slice(&count.to_be_bytes());
        self
    }

    /// `write` adds what follows the number of a partition.
    pub(crate) fn topics<T>(
        &mut self,
        topics: Topics<T>,
        mut write: impl FnMut(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        self.array(topics, |out, (name, partitions)| {
            out.string(&name).array(partitions, |out, (number, value)| write(out.i32(number), value))
        })
    }
}
