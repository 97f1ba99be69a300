//! What a device publishes: bursts over several topics and QoS levels, numbered by one sequence.

use holdfast_chaos_checkers::history::Message;
use holdfast_chaos_net::seed::Seed;

/// Messages of one burst, at most.
const BURST_MAX: u64 = 6;

/// The messages of a device with one QoS and one RETAIN flag. The history has it as a publisher.
#[derive(Clone)]
pub(super) struct Stream {
    pub(super) publisher: u16,
    pub(super) qos: u8,
    pub(super) retain: bool,
    pub(super) topics: Vec<u16>,
}

/// A message with its flags.
#[derive(Clone, Copy)]
pub(super) struct Publication {
    pub(super) message: Message,
    pub(super) qos: u8,
    pub(super) retain: bool,
}

pub(super) struct Bursts {
    seed: Seed,
    streams: Vec<Stream>,
    seq: u64,
}

impl Bursts {
    pub(super) fn new(seed: Seed, streams: Vec<Stream>) -> Self {
        Self { seed, streams, seq: 0 }
    }

    /// The next burst, of up to `room` messages. A third of the bursts stay in one stream.
    pub(super) fn draw(&mut self, room: usize) -> Vec<Publication> {
        let seed = &mut self.seed;
        let count = self.streams.len() as u64;
        let only = (seed.below(3) == 0).then(|| seed.below(count));
        let length = room.min(1 + seed.below(BURST_MAX) as usize);
        let next = |_| {
            let stream = &self.streams[only.unwrap_or_else(|| seed.below(count)) as usize];
            let topic = stream.topics[seed.below(stream.topics.len() as u64) as usize];
            self.seq += 1;
            let message = Message { publisher: stream.publisher, topic, seq: self.seq };
            Publication { message, qos: stream.qos, retain: stream.retain }
        };
        (0..length).map(next).collect()
    }
}
