//! A clean client that reads the retained messages at each connection.

use std::time::Duration;

use holdfast_chaos_checkers::history::EventKind;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Level, Packet};

use super::payload;
use super::recorder::Recorder;

/// Filter of the retained messages.
pub(crate) const FILTER: &str = "kept/#";

/// State of the reader. `asked` is the time of its last SUBSCRIBE.
#[derive(Default)]
pub(crate) struct Reader {
    asked: Duration,
    ready: bool,
}

impl Reader {
    pub(super) fn on_connected(&mut self, level: Level, out: &mut Vec<u8>, recorder: &Recorder) {
        wire::subscribe(out, level, 1, &[(FILTER, 1)]);
        self.asked = recorder.now();
    }

    pub(super) fn on_packet(&mut self, packet: &Packet<'_>, out: &mut Vec<u8>, recorder: &mut Recorder) {
        match *packet {
            Packet::Suback { .. } if !self.ready => {
                self.ready = true;
                recorder.client_ready();
            }
            Packet::Publish { qos, retain, topic, packet_id, payload, .. } => {
                if qos == 1 {
                    wire::ack(out, Ack::Puback, packet_id);
                }
                if let Ok(message) = payload::decode(payload, topic) {
                    let asked = self.asked;
                    recorder.record(if retain {
                        EventKind::RetainedSeen { message, asked }
                    } else {
                        EventKind::LiveSeen { message, asked }
                    });
                }
            }
            _ => {}
        }
    }
}
