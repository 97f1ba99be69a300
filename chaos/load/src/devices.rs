//! A fleet of durable devices on real sockets. It outlives restarts of nodes, and fails if a message is missing.

use std::io;
use std::time::{Duration, Instant};

use holdfast_chaos_net::wire::{Connect, Packet};

use crate::clients::{self, LoadClient};
use crate::connections::{Connections, Handler};
use crate::device_fleet::{DeviceFleet, DeviceSockets, FleetCounts, FleetPlan, Pace};
use crate::meter::{Meter, Reading};
use crate::stage::{Observer, Stage};
use crate::{Figures, LoadArgs};

const DEVICES: usize = 8_000;
/// Unfinished messages in all, if there is no rate.
const WINDOW: u64 = 5_000;
/// Devices that make their first connection to a node at a time; below the usual backlog of a listener.
const OPENING_PER_NODE_MAX: usize = 64;
/// Time without a finished message after which the rest is missing.
const DRAIN_WAIT: Duration = Duration::from_secs(60);
const POLL_TIMEOUT: Duration = Duration::from_millis(1);

/// Runs the load. The measurement lasts `args.duration`, and then until `is_done`.
pub(crate) fn run(
    args: &LoadArgs,
    is_done: &dyn Fn() -> bool,
    observer: Observer<'_>,
) -> io::Result<Figures> {
    let mut load = DeviceLoad::new(args)?;
    load.run_while(|fleet| !fleet.is_ready())?;
    observer(Stage::WarmUp)?;
    load.receiver.fleet.start_traffic(load.receiver.now());
    let warm_at = Instant::now() + Duration::from_secs_f64(args.warmup);
    load.run_while(|_| Instant::now() < warm_at)?;

    observer(Stage::Measurement)?;
    let meter = Meter::start(&args.pid)?;
    load.receiver.fleet.reset_latencies();
    let before = load.receiver.fleet.counts();
    let ends_at = Instant::now() + args.duration();
    load.run_while(|_| Instant::now() < ends_at || !is_done())?;
    let reading = meter.read()?;
    let after = load.receiver.fleet.counts();

    observer(Stage::Drain)?;
    load.drain()?;
    let figures = load.describe(&reading, before, after);
    load.remove_sessions(args)?;
    Ok(figures)
}

struct DeviceLoad {
    receiver: Receiver,
    sockets: Sockets,
    /// Time of the next progress line. `None`: there are none.
    reports_at: Option<Instant>,
}

/// Passes what arrives to the fleet.
struct Receiver {
    fleet: DeviceFleet,
    started: Instant,
}

struct Sockets {
    connections: Connections,
    /// Devices with new output.
    written: Vec<usize>,
    /// Devices whose connection could not be opened.
    failed: Vec<usize>,
}

impl DeviceLoad {
    fn new(args: &LoadArgs) -> io::Result<Self> {
        let nodes = 1 + args.also.len();
        let fleet = DeviceFleet::new(FleetPlan {
            name: format!("load/{}", args.run_id()),
            nodes,
            devices: args.publishers.or(args.subscribers).unwrap_or(DEVICES).max(1),
            pace: if args.rate > 0 {
                Pace::Rate(args.rate)
            } else {
                Pace::Window(args.window.unwrap_or(WINDOW))
            },
            habits: args.habits,
            payload_bytes: args.payload as usize,
            in_flight_max: args.inflight as usize,
            opening_max: OPENING_PER_NODE_MAX * nodes,
            level: args.level(),
            seed: args.seed,
        });
        let mut connections = args.connections(args.payload as usize)?;
        connections.add_closed(fleet.clients());
        Ok(Self {
            receiver: Receiver { fleet, started: Instant::now() },
            sockets: Sockets { connections, written: Vec::new(), failed: Vec::new() },
            reports_at: (!args.quiet).then(Instant::now),
        })
    }

    fn run_while(&mut self, mut goes_on: impl FnMut(&DeviceFleet) -> bool) -> io::Result<()> {
        while goes_on(&self.receiver.fleet) {
            let now = self.receiver.now();
            self.receiver.fleet.advance(now, &mut self.sockets).map_err(io::Error::other)?;
            let Sockets { connections, written, failed } = &mut self.sockets;
            failed.extend(written.drain(..).filter(|device| connections.flush(*device).is_err()));
            failed.drain(..).for_each(|device| self.receiver.fleet.on_closed(device, now));
            connections.poll_events(POLL_TIMEOUT, &mut self.receiver)?;
            self.report_progress();
        }
        Ok(())
    }

    fn report_progress(&mut self) {
        if !self.receiver.fleet.is_ready() || self.reports_at.is_none_or(|at| Instant::now() < at) {
            return;
        }
        self.reports_at = Some(Instant::now() + Duration::from_secs(1));
        let FleetCounts { acked, delivered, unfinished, broken_connections, .. } =
            self.receiver.fleet.counts();
        eprintln!(
            "{:7.1} s  published {acked}  delivered {delivered}  on their way {unfinished}  broken connections {broken_connections}",
            self.receiver.started.elapsed().as_secs_f64()
        );
    }

    fn drain(&mut self) -> io::Result<()> {
        self.receiver.fleet.stop_traffic();
        let mut least = u64::MAX;
        let mut progress_at = Instant::now();
        self.run_while(|fleet| {
            let unfinished = fleet.counts().unfinished;
            if unfinished < least {
                least = unfinished;
                progress_at = Instant::now();
            }
            unfinished > 0 && progress_at.elapsed() < DRAIN_WAIT
        })?;
        self.receiver.fleet.check_finished().map_err(io::Error::other)
    }

    /// The latencies include the last messages, which would otherwise be missing because they are slow.
    fn describe(&self, reading: &Reading, before: FleetCounts, after: FleetCounts) -> Figures {
        let fleet = &self.receiver.fleet;
        let mut figures = Figures::default();
        let seconds = reading.time.as_secs_f64();
        let published = after.acked - before.acked;
        let delivered = after.delivered - before.delivered;
        figures.set("published", published);
        figures.set("delivered", delivered);
        figures.set_round("published_per_second", published as f64 / seconds);
        figures.set_round("delivered_per_second", delivered as f64 / seconds);
        figures.set("reconnects", after.reconnects - before.reconnects);
        figures.set("lost_deliveries", fleet.counts().unfinished);
        figures.set("repeated_deliveries", fleet.counts().repeated);
        figures.set("broken_connections", fleet.counts().broken_connections);
        figures.set("longest_ack_wait_ms", fleet.longest_ack_wait(self.receiver.now()) / 1_000);
        let histograms = [
            ("latency", &fleet.latencies.delivery),
            ("ack_latency", &fleet.latencies.ack),
            ("quick_ack_latency", &fleet.latencies.quick_ack),
            ("connack_latency", &fleet.latencies.connack),
        ];
        for (kind, histogram) in histograms.into_iter().filter(|(_, histogram)| !histogram.is_empty()) {
            for (name, quantile) in [("p50", 0.5), ("p99", 0.99), ("max", 1.0)] {
                figures.set(&format!("{kind}_{name}_us"), histogram.value_at_quantile(quantile));
            }
        }
        reading.describe(&mut figures);
        reading.per_publish(&mut figures, published);
        reading.per_thread(&mut figures, delivered);
        figures
    }

    fn remove_sessions(mut self, args: &LoadArgs) -> io::Result<()> {
        let fleet = &self.receiver.fleet;
        (0..fleet.clients()).for_each(|device| self.sockets.connections.close(device));
        let client =
            |device| LoadClient { client_id: fleet.client_id(device), durable: true, filters: Vec::new() };
        clients::remove_sessions(args, &Vec::from_iter((0..fleet.clients()).map(client)))
    }
}

impl Receiver {
    /// Microseconds since the start.
    fn now(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }
}

impl Handler for Receiver {
    const RECONNECTS: bool = true;

    fn on_packet(&mut self, connection: usize, packet: Packet<'_>, out: &mut Vec<u8>) {
        self.fleet.on_packet(connection, packet, self.now(), out);
    }

    fn on_closed(&mut self, connection: usize) {
        self.fleet.on_closed(connection, self.now());
    }
}

impl DeviceSockets for Sockets {
    fn open(&mut self, device: usize, node: usize, connect: &Connect<'_>) {
        if self.connections.reopen_at(device, node, connect).is_err() {
            self.failed.push(device);
        }
    }

    fn close(&mut self, device: usize) {
        if self.connections.disconnect(device).is_err() {
            self.connections.close(device);
        }
    }

    fn output(&mut self, device: usize) -> &mut Vec<u8> {
        self.written.push(device);
        self.connections.output(device)
    }
}
