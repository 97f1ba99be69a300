//! Finds the oldest publish without an answer, also if back pressure keeps it in its socket.
//!
//! No message gets a time, which would slow the path of all. Instead each look at a publisher that waits leaves a mark behind all that
//! it has sent so far. The age of the oldest mark that is not answered is its wait.

use std::collections::VecDeque;

use holdfast_codec::PacketKind;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_session::RequestCounts;
use smallvec::SmallVec;

use crate::worker::connection::conn::{Conn, List, Phase};
use crate::worker::connection::connections::Connections;

/// Time between two looks at a publisher, ms.
const LOOK_INTERVAL: u64 = 1_000;
/// Marks of one publisher. Without further ones, the rest of a longer wait seems shorter.
const MARKS_MAX: usize = 32;

/// The connections of [`List::Publishing`].
#[derive(Debug, Default)]
pub(crate) struct PublisherWaits {
    /// Those that have published since the last tick. Most have their answers at the next one.
    new: Vec<ConnectionKey>,
    /// In the order of their next looks.
    waiting: VecDeque<WaitingPublisher>,
}

#[derive(Debug)]
struct WaitingPublisher {
    key: ConnectionKey,
    /// Monotonic time of the next look, ms.
    due: u64,
    /// The oldest is first.
    marks: SmallVec<Mark, 1>,
}

/// All that a client had sent at a look.
#[derive(Clone, Copy, Debug)]
struct Mark {
    /// Monotonic time of the look, ms.
    time: u64,
    /// The end of its bytes, as [`Conn::received`] counts, while some of them are not handled.
    input_end: Option<u32>,
    /// Number of the requests that are certainly among it.
    requests: u64,
}

/// Input of a connection that waits for this node, as [`Conn::received`] counts.
#[derive(Clone, Copy, Debug)]
struct WaitingInput {
    start: u32,
    end: u32,
}

impl PublisherWaits {
    /// Lists a connection whose input has left something unanswered.
    #[inline]
    pub(crate) fn note_input(&mut self, conns: &mut Connections, key: ConnectionKey) {
        let Some(conn) = conns.get(key).filter(|conn| !conn.listed.has(List::Publishing)) else { return };
        let Some(counts) = request_counts(conn) else { return };
        if counts.answered < counts.received || conn.input_waits {
            conn.listed.enter(List::Publishing);
            self.new.push(key);
        }
    }

    /// Looks at the publishers that are due. Returns the time of their oldest mark.
    pub(super) fn look(
        &mut self,
        conns: &mut Connections,
        unread_bytes: &dyn Fn(ConnectionKey) -> Option<u32>,
    ) -> Option<u64> {
        let now = conns.env.now.monotonic;
        let has_totals = conns.has_totals();
        for key in std::mem::take(&mut self.new) {
            self.waiting.push_front(WaitingPublisher { key, due: 0, marks: SmallVec::new() });
        }
        let mut oldest = None;
        while let Some(mut publisher) = self.waiting.pop_front_if(|publisher| publisher.due <= now) {
            let Some(conn) = conns.get(publisher.key) else { continue };
            let Some(counts) = request_counts(conn) else { continue };
            let had_input = publisher.marks.iter().any(|mark| mark.input_end.is_some());
            let input = waiting_input(conn, has_totals, had_input, || unread_bytes(publisher.key));
            publisher.follow(counts, input, now);
            let Some(first) = publisher.marks.first() else {
                conn.listed.leave(List::Publishing);
                continue;
            };
            oldest = Some(first.time.min(oldest.unwrap_or(u64::MAX)));
            self.waiting.push_back(WaitingPublisher { due: now + LOOK_INTERVAL, ..publisher });
        }
        if self.waiting.is_empty() {
            // The memory of a burst is released.
            self.waiting = VecDeque::new();
        }
        oldest
    }
}

impl WaitingPublisher {
    /// Removes the marks that are answered, and adds one if anything waits.
    fn follow(&mut self, counts: RequestCounts, input: Option<WaitingInput>, now: u64) {
        // The next request comes from the input that waits.
        let requests = counts.received + u64::from(input.is_some());
        self.marks.retain_mut(|mark| {
            mark.input_end.take_if(|end| input.is_none_or(|input| !precedes(input.start, *end)));
            mark.requests =
                if mark.input_end.is_some() { requests } else { mark.requests.min(counts.received) };
            counts.answered < mark.requests
        });
        if counts.answered < requests && self.marks.len() < MARKS_MAX {
            self.marks.push(Mark { time: now, input_end: input.map(|input| input.end), requests });
        }
    }
}

/// Compares two positions that wrap. They are never further apart than the buffers of a socket.
fn precedes(position: u32, other: u32) -> bool {
    other.wrapping_sub(position).cast_signed() > 0
}

#[inline]
fn request_counts(conn: &Conn) -> Option<RequestCounts> {
    let Phase::Open(session) = &conn.phase else { return None };
    Some(session.inbound.request_counts())
}

/// The input of a connection that waits for this node. `had_input`: some did at the last look.
fn waiting_input(
    conn: &Conn,
    has_totals: bool,
    had_input: bool,
    unread_bytes: impl FnOnce() -> Option<u32>,
) -> Option<WaitingInput> {
    let Phase::Open(session) = &conn.phase else { return None };
    // Under TLS or WebSocket the true start is earlier, so the wait seems a little shorter.
    let start = conn.received.wrapping_sub(conn.input.len() as u32);
    if has_totals || session.client.limiter.is_some() {
        // What follows the paused PUBLISH may have waited for the rate limit.
        return conn.listed.has(List::Paused).then_some(WaitingInput { start, end: start.wrapping_add(1) });
    }
    let first_kind = conn.input.first().and_then(|first| PacketKind::from_first_byte(*first));
    let holds_publish = conn.input_waits && first_kind == Some(PacketKind::Publish);
    // After its turn a connection is not paused again before the worker has come to its socket.
    let is_between_turns = had_input && !conn.input_waits && !conn.awaits_rest();
    if conn.output_blocked() || !(holds_publish || is_between_turns) {
        return None;
    }
    let unread = unread_bytes()?;
    (holds_publish || unread > 0).then_some(WaitingInput { start, end: conn.received.wrapping_add(unread) })
}
