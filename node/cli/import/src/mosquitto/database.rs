//! `mosquitto.db` in its versions 5 (mosquitto 1.6) and 6 (2.x), from a little-endian machine.
//!
//! A header is followed by chunks, each with its kind and length. A chunk begins with a C structure, whose numbers of 8 bytes are
//! in the order of the machine and whose others are big endian. Invariant: no memory is allocated by a length that the file names.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, BufRead, Read};

use bytes::{Buf, TryGetError};
use holdfast_codec::{Limits, Packet, Qos, Side, SubscribeOptions, Version, decode};

const MAGIC: &[u8] = b"\0\xb5\0mosquitto db";
/// The whole content is kept in memory.
pub(super) const BYTES_MAX: u64 = 4 << 30;
/// The largest packet of MQTT, with the names beside it.
const CHUNK_BYTES_MAX: u32 = 257 << 20;
const SUBSCRIPTION_ID_MAX: u32 = 268_435_455;

/// The content of the file.
#[derive(Debug, Default)]
pub struct Database {
    /// By their numbers.
    pub messages: HashMap<u64, Message>,
    /// Numbers of the retained messages.
    pub retained: Vec<u64>,
    /// By client id.
    pub sessions: BTreeMap<String, Session>,
    /// Whether mosquitto wrote it at its end.
    pub(super) is_final: bool,
    /// Port and user name of the last session, as they were written.
    previous: (u16, Vec<u8>),
}

/// A message that is retained or queued.
#[derive(Debug)]
pub struct Message {
    /// Client id of its publisher.
    pub publisher: String,
    /// With the mount point.
    pub topic: String,
    /// As published.
    pub qos: Qos,
    /// As published.
    pub retain: bool,
    /// Seconds since 1970.
    pub expires_at: Option<u64>,
    /// Those that are forwarded, as on the wire.
    pub properties: Vec<u8>,
    /// The payload.
    pub payload: Vec<u8>,
}

/// A durable session.
#[derive(Debug, Default)]
pub struct Session {
    /// The user name, which version 5 does not have.
    pub user: Option<String>,
    /// Port of its listener, if that is known.
    pub(super) port: Option<u16>,
    /// Session Expiry Interval, seconds.
    pub expiry: u32,
    /// Seconds since 1970.
    pub expires_at: Option<u64>,
    /// By filter.
    pub subscriptions: BTreeMap<String, Subscription>,
    /// Messages to the client, in their order.
    pub outgoing: Vec<Queued>,
    /// Messages of QoS 2 from the client. Mosquitto publishes them at their PUBREL.
    pub incoming: Vec<Queued>,
}

/// A subscription without its filter.
#[derive(Clone, Copy, Debug)]
pub struct Subscription {
    /// Subscription options byte. MQTT 5.0, 3.8.3.1.
    pub options: u8,
    /// Subscription Identifier; 0: none.
    pub id: u32,
}

/// A message in a queue of a session.
#[derive(Clone, Copy, Debug)]
pub struct Queued {
    /// Number of the message.
    pub message: u64,
    /// Packet Identifier. In a long queue it comes again.
    pub packet_id: u16,
    /// QoS of the delivery.
    pub qos: Qos,
    /// RETAIN flag of the delivery.
    pub retain: bool,
    /// How far the delivery is.
    pub progress: Progress,
    /// Subscription Identifier of the delivery; 0: none.
    pub subscription_id: u32,
}

/// The properties of a message, or of its delivery to one session.
#[derive(Debug, Default)]
struct Properties {
    /// Those that subscribers get as they are.
    forwarded: Vec<u8>,
    /// 0: none.
    subscription_id: u32,
}

/// How far the delivery of a message is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The client has not seen it.
    Unsent,
    /// Its PUBLISH may have arrived.
    Published,
    /// The client has sent PUBREC.
    Released,
}

#[derive(Debug, thiserror::Error)]
enum Damage {
    #[error("a record is cut off")]
    Cut(#[from] TryGetError),
    #[error("{0} is invalid")]
    Invalid(&'static str),
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> Result<&'a [u8], TryGetError> {
    rest.split_off(..bytes).ok_or(TryGetError { requested: bytes, available: rest.len() })
}

fn text(rest: &mut &[u8], bytes: u16) -> Result<String, Damage> {
    str::from_utf8(take(rest, bytes.into())?)
        .ok()
        .filter(|text| !text.contains('\0'))
        .map(str::to_owned)
        .ok_or(Damage::Invalid("a name"))
}

fn qos(rest: &mut &[u8]) -> Result<Qos, Damage> {
    Qos::from_u8(rest.try_get_u8()?).ok_or(Damage::Invalid("a QoS"))
}

fn time(rest: &mut &[u8]) -> Result<Option<u64>, Damage> {
    match rest.try_get_i64_le()? {
        -0x8000_0000..=0 => Ok(None),
        time @ 1..=0xff_ffff_ffff => Ok(Some(time.unsigned_abs())),
        _ => Err(Damage::Invalid("a time, or the byte order of the machine,")),
    }
}

fn shorts<const N: usize>(rest: &mut &[u8]) -> Result<[u16; N], Damage> {
    let mut bytes = take(rest, 2 * N)?;
    Ok(std::array::from_fn(|_| bytes.get_u16()))
}

/// Passes the padding of a structure, which depends on the machine. So many bytes of text end the chunk.
fn skip_padding(rest: &mut &[u8], texts: [u16; 2]) -> Result<(), Damage> {
    let padding = rest.len().checked_sub(texts.map(usize::from).iter().sum()).filter(|bytes| *bytes <= 4);
    rest.advance(padding.ok_or(Damage::Invalid("a length"))?);
    Ok(())
}

/// Checks a block of properties by the codec, as part of a PUBLISH to the topic `t`.
fn properties(block: &[u8]) -> Result<Properties, Damage> {
    if block.is_empty() {
        return Ok(Properties::default());
    }
    let (mut packet, mut length) = (vec![0x30], block.len() + 3);
    while length > 0 {
        packet.push((length & 0x7f) as u8 | if length > 0x7f { 0x80 } else { 0 });
        length >>= 7;
    }
    packet.extend(b"\0\x01t".iter().chain(block));
    match decode(&packet, Version::V5, Side::Client, &Limits::WIDEST) {
        Ok(Some((Packet::Publish(publish), _))) if publish.payload.is_empty() => {
            let subscription_id = publish.properties.subscription_ids.first().copied().unwrap_or(0);
            Ok(Properties { forwarded: publish.properties.forward.into_owned(), subscription_id })
        }
        _ => Err(Damage::Invalid("a property")),
    }
}

/// For a session without a user or a port, 2.0.11 writes that of the session before, with the bytes of the port or of the length
/// swapped. Such a name may run on into mosquitto's memory, so it must not be shown.
fn is_left_over(number: u16, previous: u16) -> bool {
    number != previous && number == previous.swap_bytes()
}

fn read_part(file: &mut impl Read, bytes: u32) -> Result<Vec<u8>, Damage> {
    let (mut part, requested) = (Vec::new(), bytes as usize);
    let available = file.take(bytes.into()).read_to_end(&mut part)?;
    if available == requested { Ok(part) } else { Err(TryGetError { requested, available }.into()) }
}

impl Database {
    /// Reads a file up to its first damage, which the error describes.
    pub fn read(mut file: impl BufRead) -> Result<Self, String> {
        let header = read_part(&mut file, 23)
            .ok()
            .filter(|header| header.starts_with(MAGIC))
            .ok_or("it is not a mosquitto database")?;
        let version = (&header[19..]).get_u32();
        if !(5..=6).contains(&version) {
            return Err(format!(
                "it has version {version}, but only versions 5 and 6 are supported; start and stop mosquitto 2 on it once"
            ));
        }
        let (mut database, mut offset) = (Self::default(), header.len());
        while !file.fill_buf().map_err(|error| error.to_string())?.is_empty() || offset == header.len() {
            offset += database
                .read_chunk(&mut file, version)
                .map_err(|damage| format!("it is damaged at byte {offset}: {damage}"))?;
        }
        Ok(database)
    }

    /// Returns the bytes of the chunk.
    fn read_chunk(&mut self, file: &mut impl Read, version: u32) -> Result<usize, Damage> {
        let mut header = &read_part(file, 8)?[..];
        let (kind @ 1..=6, bytes @ ..=CHUNK_BYTES_MAX) = (header.get_u32(), header.get_u32()) else {
            return Err(Damage::Invalid("the kind or length of a record"));
        };
        let rest = &mut &read_part(file, bytes)?[..];
        match kind {
            1 => match rest {
                [_, _, _, _, _, _, _, _, shutdown, 8, padding @ ..] if padding.len() <= 6 => {
                    self.is_final = *shutdown != 0
                }
                _ => return Err(Damage::Invalid("the size of its numbers")),
            },
            2 => self.read_message(rest)?,
            3 => self.read_queued(rest)?,
            4 => self
                .retained
                .push(u64::from_le_bytes((*rest).try_into().map_err(|_| Damage::Invalid("a length"))?)),
            5 => self.read_subscription(rest)?,
            _ => self.read_session(rest, version)?,
        }
        Ok(8 + bytes as usize)
    }

    fn read_message(&mut self, rest: &mut &[u8]) -> Result<(), Damage> {
        let (number, expires_at, payload_bytes) = (rest.try_get_u64_le()?, time(rest)?, rest.try_get_u32()?);
        let [_packet_id, id_bytes, user_bytes, topic_bytes, _port] = shorts(rest)?;
        let (qos, retain) = (qos(rest)?, rest.try_get_u8()? != 0);
        let (publisher, _user, topic) =
            (text(rest, id_bytes)?, take(rest, user_bytes.into())?, text(rest, topic_bytes)?);
        let payload = take(rest, payload_bytes as usize)?.to_vec();
        let message = Message {
            publisher,
            topic,
            qos,
            retain,
            expires_at,
            payload,
            properties: properties(rest)?.forwarded,
        };
        self.messages
            .insert(number, message)
            .map_or(Ok(()), |_| Err(Damage::Invalid("the number of a message")))
    }

    fn read_queued(&mut self, rest: &mut &[u8]) -> Result<(), Damage> {
        let (message, [packet_id, id_bytes], qos) = (rest.try_get_u64_le()?, shorts(rest)?, qos(rest)?);
        let (state, retain_and_dup, direction) = (rest.try_get_u8()?, rest.try_get_u8()?, rest.try_get_u8()?);
        // The numbers of `mosquitto_msg_state`.
        let progress = match (state, qos) {
            (12.., _) => return Err(Damage::Invalid("the state of a message")),
            (_, Qos::AtMostOnce) => Progress::Unsent,
            _ if packet_id == 0 => return Err(Damage::Invalid("a Packet Identifier")),
            (6 | 9, Qos::ExactlyOnce) => Progress::Released,
            (0 | 2 | 4 | 11, _) if retain_and_dup & 0x0f == 0 => Progress::Unsent,
            _ => Progress::Published,
        };
        let session = self
            .sessions
            .get_mut(&text(rest, id_bytes)?)
            .ok_or(Damage::Invalid("the client of a message"))?;
        let queue = match (direction, qos) {
            (0, Qos::ExactlyOnce) => &mut session.incoming,
            (1, _) => &mut session.outgoing,
            _ => return Err(Damage::Invalid("the direction of a message")),
        };
        let retain = retain_and_dup & 0xf0 != 0;
        let subscription_id = properties(rest)?.subscription_id;
        queue.push(Queued { message, packet_id, qos, retain, progress, subscription_id });
        Ok(())
    }

    fn read_subscription(&mut self, rest: &mut &[u8]) -> Result<(), Damage> {
        let (id, [id_bytes, filter_bytes]) = (rest.try_get_u32()?, shorts(rest)?);
        let options = qos(rest)?.get() | rest.try_get_u8()? & !0b11;
        if id > SUBSCRIPTION_ID_MAX || SubscribeOptions::from_u8(options).is_err() {
            return Err(Damage::Invalid("a subscription"));
        }
        skip_padding(rest, [id_bytes, filter_bytes])?;
        let session = self.sessions.entry(text(rest, id_bytes)?).or_default();
        session.subscriptions.insert(text(rest, filter_bytes)?, Subscription { options, id });
        Ok(())
    }

    fn read_session(&mut self, rest: &mut &[u8], version: u32) -> Result<(), Damage> {
        let (expires_at, expiry, [_last_packet_id, id_bytes]) =
            (time(rest)?, rest.try_get_u32()?, shorts(rest)?);
        let [port, user_bytes] = if version == 5 { [0; 2] } else { shorts(rest)? };
        skip_padding(rest, [id_bytes, user_bytes])?;
        let session = self.sessions.entry(text(rest, id_bytes)?).or_default();
        let (previous_port, previous_user) = std::mem::replace(&mut self.previous, (port, rest.to_vec()));
        let is_anonymous = user_bytes == 0
            || is_left_over(user_bytes, previous_user.len() as u16)
                && previous_user.iter().zip(*rest).all(|(one, other)| one == other);
        session.user = if is_anonymous { None } else { Some(text(rest, user_bytes)?) };
        session.port = (port > 0 && !is_left_over(port, previous_port)).then_some(port);
        (session.expiry, session.expires_at) = (expiry, expires_at);
        Ok(())
    }
}
