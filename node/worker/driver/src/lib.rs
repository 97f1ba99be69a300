//! The thread of a worker: connects a [`Worker`], which does no I/O, to sockets, clock and mailbox.
//!
//! One poller watches all sockets, so a connection has no task. A turn writes after it has read all readable connections, so that
//! the results need only one write per receiver and one batch per thread. Begin with `turn.rs`.

mod turn;
mod reader;
mod newcomers;
mod drain;
mod output;
mod connections;
mod connect_queue;
mod hang_up;
mod input_budget;
mod revocation;
mod linger;
mod evictions;
mod sockets;
mod layered;
mod reasons;
mod tcp_probes;
mod read_pace;
mod ticks;
mod poller;
mod channels;
mod wakeup;

use std::collections::VecDeque;

use holdfast_node_base::metrics::{Latencies, listener_connections};
use holdfast_node_channel::thread_progress::{Progress, ThreadKind};
use holdfast_node_channel::{ConnectionKey, Event};
use holdfast_node_context::environment::Outgoing;
use holdfast_node_worker::worker::Worker;

use connect_queue::ConnectQueue;
use drain::Drain;
use evictions::Evictions;
use input_budget::InputBudget;
use layered::Encoder;
use linger::Lingering;
use poller::Poller;
use read_pace::ReadPace;
use revocation::RevocationCheck;
use sockets::Sockets;
use ticks::Ticks;

pub use channels::Channels;
pub use hang_up::{LEFT_AFTER_MS, has_left, which_have_hung_up};
pub use wakeup::Wakeup;

/// Bytes read from a socket at a time.
const READ_BYTES: usize = 64 * 1024;

/// A worker with its sockets and channels.
struct Driver {
    worker: Worker,
    channels: Channels,
    poller: Poller,
    sockets: Sockets,
    lingering: Lingering,
    evictions: Evictions,
    drains: Vec<Drain>,
    connect_queue: ConnectQueue,
    /// Monotonic time of the last search for clients that have given up, ms.
    swept_at: u64,
    input_budget: InputBudget,
    revocation: RevocationCheck,
    /// Connections whose socket would accept more of a shared payload.
    downloads: VecDeque<ConnectionKey>,
    buffers: Buffers,
    pace: ReadPace,
    ticks: Ticks,
    /// Whether the worker has got something since its last turn has ended, or has work left.
    is_turn_open: bool,
    /// A step is a turn.
    progress: Progress,
    deliver: metrics::Histogram,
    /// Open connections of each listener, by its number.
    listeners: Vec<metrics::Gauge>,
}

/// Memory that each turn uses again.
struct Buffers {
    /// Bytes of a socket.
    received: Vec<u8>,
    /// Decoded bytes of a connection with transport layers.
    plain: Vec<u8>,
    encoder: Encoder,
    events: Vec<Event>,
    outgoing: Outgoing,
    /// Slots of the connections with output.
    dirty: Vec<u32>,
}

/// Runs a worker until it has received [`Event::Stop`] and its connections are closed.
///
/// # Errors
/// [`std::io::Error`] if the poller fails. The thread ends.
pub fn run(worker: Worker, channels: Channels) -> std::io::Result<()> {
    let listeners = channels.transports.iter().map(|transport| listener_connections(&transport.name));
    let mut driver = Driver {
        poller: Poller::new(channels.wakeup.clone())?,
        sockets: Sockets::default(),
        lingering: Lingering::default(),
        evictions: Evictions::new(channels.wakeup.clone()),
        drains: Vec::new(),
        connect_queue: ConnectQueue::default(),
        swept_at: 0,
        input_budget: InputBudget::new(worker.settings().unfinished_bytes_max),
        revocation: RevocationCheck::default(),
        downloads: VecDeque::new(),
        buffers: Buffers {
            received: vec![0; READ_BYTES],
            plain: Vec::new(),
            encoder: Encoder::default(),
            events: Vec::new(),
            outgoing: Outgoing::new(channels.peers.len()),
            dirty: Vec::new(),
        },
        pace: ReadPace::default(),
        ticks: Ticks::default(),
        is_turn_open: false,
        progress: worker.context().shared.threads.watch(ThreadKind::Worker),
        deliver: Latencies::new().deliver,
        listeners: listeners.collect(),
        worker,
        channels,
    };
    while !driver.worker.has_ended() {
        driver.turn()?;
    }
    // The removal of the last connections may have left something for other workers.
    driver.end_turn();
    Ok(())
}

impl Driver {
    fn set_now(&mut self) {
        self.worker.now = self.channels.now();
    }

    /// The worker has got work. Its results leave at the end of the turn.
    fn note_work(&mut self) {
        self.is_turn_open = true;
        self.ticks.note_work(std::time::Duration::from_millis(self.worker.now.monotonic));
    }
}
