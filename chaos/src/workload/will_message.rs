//! The will of a client, with a new payload for each connection.

use holdfast_chaos_checkers::history::{EventKind, Message};
use holdfast_chaos_net::wire::Will;

use super::payload;
use super::recorder::Recorder;

/// The will of a client.
pub(crate) struct WillMessage {
    /// Index of the publisher in the history.
    pub(super) publisher: u16,
    /// Index of the topic in the history.
    pub(super) topic: u16,
    /// Topic Name.
    pub(super) name: String,
    /// Will Delay Interval, in seconds.
    pub(super) delay: u32,
    seq: u64,
    payload: Vec<u8>,
}

impl WillMessage {
    pub(super) fn new(publisher: u16, topic: u16, name: &str, delay: u32) -> WillMessage {
        WillMessage { publisher, topic, name: name.to_owned(), delay, seq: 0, payload: Vec::new() }
    }

    /// Creates the payload for the next connection, and records it as sent.
    pub(super) fn prepare(&mut self, recorder: &mut Recorder) {
        self.seq += 1;
        self.payload = payload::encode(self.message(), &self.name);
        recorder.record(EventKind::Sent(self.message()));
    }

    pub(super) fn will(&self) -> Will<'_> {
        Will { topic: &self.name, payload: &self.payload, delay: self.delay, retain: false }
    }

    /// Records that the will is due, after a connection that ended without DISCONNECT. `last`: the client does not
    /// return.
    pub(super) fn connection_lost(&self, last: bool, recorder: &mut Recorder) {
        // A delayed will is canceled if the client returns in time.
        if self.delay == 0 || last {
            recorder.record(EventKind::WillDue(self.message()));
        }
    }

    fn message(&self) -> Message {
        Message { publisher: self.publisher, topic: self.topic, seq: self.seq }
    }
}
