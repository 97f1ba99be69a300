//! Reads the primitive types of the protocol.

use std::collections::BTreeMap;

/// Elements of all arrays of one request.
const ELEMENTS_MAX: usize = 32_768;

/// Values by topic and partition. What a request repeats counts once.
pub(crate) type Topics<T> = BTreeMap<String, BTreeMap<i32, T>>;

/// Why a request closes its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Malformed {
    #[error("a request ends within a field")]
    Cut,
    #[error("a request has null or invalid UTF-8 in place of a string")]
    Text,
    #[error("a request names too many topics, partitions or groups")]
    TooMany,
    #[error("this listener does not know version {version} of the request with API key {key}")]
    Unsupported { key: i16, version: i16 },
    #[error(
        "this listener does not know version {version} of the request with API key {key}; set the client to Kafka 2.3.0 \
         (`kafka_version` in Telegraf, `Config.Version` in Sarama)"
    )]
    Version { key: i16, version: i16 },
}

pub(crate) struct Decoder<'a> {
    rest: &'a [u8],
    elements_left: usize,
    pub(super) version: i16,
}

impl<'a> Decoder<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, elements_left: ELEMENTS_MAX, version: 0 }
    }

    pub(crate) fn take(&mut self, length: usize) -> Result<&'a [u8], Malformed> {
        self.rest.split_off(..length).ok_or(Malformed::Cut)
    }

    /// Passes a field of fixed length that exists from a version on.
    pub(super) fn skip_since(&mut self, version: i16, length: usize) -> Result<(), Malformed> {
        self.take(if self.version >= version { length } else { 0 }).map(drop)
    }

    /// Reads a field that exists from a version on.
    pub(super) fn since<T: Default>(
        &mut self,
        version: i16,
        read: impl FnOnce(&mut Self) -> Result<T, Malformed>,
    ) -> Result<T, Malformed> {
        if self.version >= version { read(self) } else { Ok(T::default()) }
    }

    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        self.take(N)?.try_into().map_err(|_| Malformed::Cut)
    }

    pub(crate) fn i8(&mut self) -> Result<i8, Malformed> {
        self.fixed().map(i8::from_be_bytes)
    }

    pub(crate) fn i16(&mut self) -> Result<i16, Malformed> {
        self.fixed().map(i16::from_be_bytes)
    }

    pub(crate) fn i32(&mut self) -> Result<i32, Malformed> {
        self.fixed().map(i32::from_be_bytes)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, Malformed> {
        self.fixed().map(i64::from_be_bytes)
    }

    /// A size or a time. Below 0 it is 0.
    pub(super) fn amount(&mut self) -> Result<u64, Malformed> {
        Ok(self.i32()?.try_into().unwrap_or(0))
    }

    pub(super) fn nullable_string(&mut self) -> Result<Option<String>, Malformed> {
        let Ok(length) = usize::try_from(self.i16()?) else { return Ok(None) };
        Ok(Some(str::from_utf8(self.take(length)?).map_err(|_| Malformed::Text)?.to_owned()))
    }

    pub(crate) fn string(&mut self) -> Result<String, Malformed> {
        self.nullable_string()?.ok_or(Malformed::Text)
    }

    /// Null is empty.
    pub(super) fn bytes(&mut self) -> Result<Vec<u8>, Malformed> {
        let length = self.amount()?;
        self.take(length as usize).map(<[u8]>::to_vec)
    }

    pub(super) fn nullable_array<T, C: Default + Extend<T>>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Option<C>, Malformed> {
        let Ok(count) = usize::try_from(self.i32()?) else { return Ok(None) };
        self.elements_left = self.elements_left.checked_sub(count).ok_or(Malformed::TooMany)?;
        let mut all = C::default();
        for _ in 0..count {
            all.extend([read(self)?]);
        }
        Ok(Some(all))
    }

    /// Null is empty.
    pub(crate) fn array<T, C: Default + Extend<T>>(
        &mut self,
        read: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<C, Malformed> {
        Ok(self.nullable_array(read)?.unwrap_or_default())
    }

    /// Topics with their partitions. `read` takes what follows the number of a partition.
    pub(super) fn nullable_topics<T>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Option<Topics<T>>, Malformed> {
        let mut topics = Topics::new();
        let found = self.nullable_array(|input| {
            let partitions = topics.entry(input.string()?).or_default();
            partitions.extend(input.array::<_, Vec<_>>(|input| Ok((input.i32()?, read(input)?)))?);
            Ok(())
        })?;
        Ok(found.map(|()| topics))
    }

    pub(crate) fn topics<T>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Topics<T>, Malformed> {
        Ok(self.nullable_topics(read)?.unwrap_or_default())
    }
}
