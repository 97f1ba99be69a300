//! WebSocket frames around the bytes of MQTT. RFC 6455, section 5; MQTT 5.0, section 6.
//!
//! Payload is passed on as it arrives, whatever the length of its frame: only headers and control frames are collected.

use std::net::SocketAddr;
use std::sync::Arc;

use super::upgrade::{self, Refusal};
use super::{TransportError, WebSocketRules};

/// Longest frame header, in bytes: two fixed ones, the long length and the mask.
const HEADER_BYTES_MAX: usize = 2 + 8 + 4;
/// Longest payload of a control frame, in bytes.
const CONTROL_BYTES_MAX: usize = 125;
const FIN: u8 = 0x80;
const MASKED: u8 = 0x80;

/// Opcodes.
const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;

/// Reasons for closing. RFC 6455, section 7.4.1.
const NORMAL: u16 = 1000;
const PROTOCOL_ERROR: u16 = 1002;
const UNACCEPTABLE_DATA: u16 = 1003;

/// The client broke the protocol of the frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason} (WebSocket status {status})")]
pub struct FrameError {
    status: u16,
    reason: &'static str,
}

const fn broken(reason: &'static str) -> FrameError {
    FrameError { status: PROTOCOL_ERROR, reason }
}

/// The server's side of one WebSocket.
pub(super) struct WebSocket {
    state: State,
    /// Whether a close frame was sent. Nothing may follow it.
    closed: bool,
    /// Whether a browser has opened it for a page of another site.
    pub(super) is_foreign_page: bool,
}

enum State {
    /// The request head is incomplete.
    Upgrade {
        head: Vec<u8>,
        rules: Arc<WebSocketRules>,
    },
    Frames(Frames),
}

impl WebSocket {
    pub(super) fn new(rules: Arc<WebSocketRules>) -> Self {
        Self { state: State::Upgrade { head: Vec::new(), rules }, closed: false, is_foreign_page: false }
    }

    /// Whether the HTTP request is incomplete.
    pub(super) fn awaits_request(&self) -> bool {
        matches!(self.state, State::Upgrade { .. })
    }

    /// Appends the payload of the data frames in `received` to `plain`, and the answers to `out`. `peer` becomes the
    /// address that a trusted proxy names.
    ///
    /// # Errors
    /// [`TransportError`] if the client closed the connection or broke the protocol. `out` then ends with the reason.
    pub(super) fn decode(
        &mut self,
        received: &[u8],
        peer: &mut SocketAddr,
        plain: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) -> Result<(), TransportError> {
        if self.closed {
            return Err(TransportError::Closed);
        }
        match &mut self.state {
            State::Frames(frames) => {
                let result = frames.decode(received, plain, out);
                self.closed = result.is_err();
                result
            }
            State::Upgrade { head, rules } => {
                let seen = head.len();
                head.extend_from_slice(received);
                match upgrade_of(head, seen, *peer, rules) {
                    Ok(None) => Ok(()),
                    Ok(Some((len, upgrade))) => {
                        self.is_foreign_page = upgrade.is_foreign_page;
                        *peer = upgrade.forwarded.unwrap_or(*peer);
                        out.extend_from_slice(upgrade.response.as_bytes());
                        let rest = head.split_off(len);
                        self.state = State::Frames(Frames::default());
                        self.decode(&rest, peer, plain, out)
                    }
                    Err(refusal) => {
                        self.closed = true;
                        out.extend_from_slice(refusal.response().as_bytes());
                        Err(refusal.into())
                    }
                }
            }
        }
    }

    /// Puts `plain` into a frame and appends it to `out`.
    pub(super) fn encode(&mut self, plain: &[u8], out: &mut Vec<u8>) {
        if !self.closed && matches!(self.state, State::Frames(_)) {
            append(BINARY, plain, out);
        }
    }

    /// Appends the close frame after which nothing is sent any more.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>) {
        if !self.closed && matches!(self.state, State::Frames(_)) {
            append(CLOSE, &NORMAL.to_be_bytes(), out);
        }
        self.closed = true;
    }
}

fn upgrade_of(
    head: &[u8],
    seen: usize,
    peer: SocketAddr,
    rules: &WebSocketRules,
) -> Result<Option<(usize, upgrade::Upgrade)>, Refusal> {
    let Some(len) = upgrade::head_len(head, seen, rules.head_bytes_max.unwrap_or(upgrade::HEAD_BYTES_MAX))?
    else {
        return Ok(None);
    };
    Ok(Some((len, upgrade::accept(&head[..len], peer, rules)?)))
}

/// Reads frames that arrive in any pieces.
#[derive(Default)]
struct Frames {
    /// The header of the current frame, as far as it has arrived.
    header: [u8; HEADER_BYTES_MAX],
    header_len: usize,
    /// Payload of the current frame that has not arrived.
    remaining: u64,
    /// Key of the next payload byte, then those of the bytes after it.
    mask: [u8; 4],
    opcode: u8,
    /// The last data frame was not the end of its message.
    in_message: bool,
    /// Payload of a control frame, as far as it has arrived.
    control: Vec<u8>,
}

impl Frames {
    fn decode(
        &mut self,
        mut received: &[u8],
        plain: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) -> Result<(), TransportError> {
        while let Some((first, rest)) = received.split_first() {
            if self.remaining == 0 {
                received = rest;
                match self.read_header(*first) {
                    Ok(true) => {}
                    Ok(false) => continue,
                    Err(error) => {
                        append(CLOSE, &error.status.to_be_bytes(), out);
                        return Err(error.into());
                    }
                }
            }
            let len = usize::try_from(self.remaining).map_or(received.len(), |len| len.min(received.len()));
            let (payload, rest) = received.split_at(len);
            received = rest;
            self.remaining -= len as u64;
            let is_control = self.opcode >= CLOSE;
            let into = if is_control { &mut self.control } else { &mut *plain };
            let start = into.len();
            into.extend_from_slice(payload);
            unmask(&mut into[start..], &mut self.mask);
            if is_control && self.remaining == 0 {
                let control = std::mem::take(&mut self.control);
                answer(self.opcode, &control, out)?;
            }
        }
        Ok(())
    }

    /// Takes the next byte of a frame's header. `true`: it was the last one, and `remaining` is the length of the payload.
    fn read_header(&mut self, byte: u8) -> Result<bool, FrameError> {
        self.header[self.header_len] = byte;
        self.header_len += 1;
        let [first, second, ..] = self.header;
        let opcode = first & 0x0f;
        if self.header_len == 1 {
            return self.check_first(first, opcode).map(|()| false);
        }
        if second & MASKED == 0 {
            return Err(broken("a client's frame is not masked"));
        }
        let short = second & !MASKED;
        let len_bytes = match short {
            126 => 2,
            127 => 8,
            _ => 0,
        };
        if opcode >= CLOSE && usize::from(short) > CONTROL_BYTES_MAX {
            return Err(broken("a control frame is too long"));
        }
        if self.header_len < 2 + len_bytes + self.mask.len() {
            return Ok(false);
        }
        let (long, mask) = self.header[2..self.header_len].split_at(len_bytes);
        let long = long.iter().fold(0, |len, byte| len << 8 | u64::from(*byte));
        if long >> 63 == 1 {
            return Err(broken("a frame is too long"));
        }
        self.remaining = if len_bytes == 0 { short.into() } else { long };
        self.mask.copy_from_slice(mask);
        self.opcode = opcode;
        self.header_len = 0;
        if opcode < CLOSE {
            self.in_message = first & FIN == 0;
        }
        Ok(true)
    }

    fn check_first(&self, first: u8, opcode: u8) -> Result<(), FrameError> {
        if first & 0x70 != 0 {
            return Err(broken("a frame uses an extension that was not agreed on"));
        }
        match opcode {
            CLOSE | PING | PONG if first & FIN != 0 => Ok(()),
            CLOSE | PING | PONG => Err(broken("a control frame is fragmented")),
            // [MQTT-6.0.0-1]
            TEXT => Err(FrameError { status: UNACCEPTABLE_DATA, reason: "MQTT needs binary frames" }),
            CONTINUATION if self.in_message => Ok(()),
            BINARY if !self.in_message => Ok(()),
            CONTINUATION | BINARY => Err(broken("the fragments of a message do not fit together")),
            _ => Err(broken("a frame is of an unknown type")),
        }
    }
}

/// Answers a control frame.
fn answer(opcode: u8, payload: &[u8], out: &mut Vec<u8>) -> Result<(), TransportError> {
    match opcode {
        PING => append(PONG, payload, out),
        CLOSE => {
            // The client's own status is sent back. RFC 6455, section 5.5.1.
            append(CLOSE, payload.get(..2).unwrap_or_default(), out);
            return Err(TransportError::Closed);
        }
        _ => {}
    }
    Ok(())
}

/// Removes the mask of a client's frame. `mask` is turned to where the next byte of the frame needs it.
fn unmask(payload: &mut [u8], mask: &mut [u8; 4]) {
    let [a, b, c, d] = *mask;
    let wide = u64::from_ne_bytes([a, b, c, d, a, b, c, d]);
    let (words, rest) = payload.as_chunks_mut::<8>();
    for word in words {
        *word = (u64::from_ne_bytes(*word) ^ wide).to_ne_bytes();
    }
    for (byte, key) in rest.iter_mut().zip(mask.iter().cycle()) {
        *byte ^= key;
    }
    mask.rotate_left(rest.len() % 4);
}

/// Appends a whole frame. A server does not mask.
fn append(opcode: u8, payload: &[u8], out: &mut Vec<u8>) {
    out.push(FIN | opcode);
    match payload.len() {
        len @ ..126 => out.push(u8::try_from(len).expect("below 126")),
        len => match u16::try_from(len) {
            Ok(len) => {
                out.push(126);
                out.extend_from_slice(&len.to_be_bytes());
            }
            Err(_) => {
                out.push(127);
                out.extend_from_slice(&(len as u64).to_be_bytes());
            }
        },
    }
    out.extend_from_slice(payload);
}
