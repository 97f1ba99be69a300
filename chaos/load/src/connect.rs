//! Connection rate: CONNECT, CONNACK, DISCONNECT and close, repeated on a fixed number of connections.

use holdfast_chaos_net::wire::{self, Packet};

use std::io;
use std::time::{Duration, Instant};

use crate::clients::LoadClient;
use crate::connections::{Connections, Handler};
use crate::meter::Meter;
use crate::{Figures, LoadArgs};

/// Client ids that take turns. Brokers limit how often one of them connects.
const CLIENT_IDS: usize = 10_000;

#[derive(Default)]
struct ConnectCounter {
    connected: u64,
    /// Number of connects that were begun.
    begun: usize,
    closed_connections: Vec<usize>,
    fault: Option<String>,
}

impl Handler for ConnectCounter {
    fn on_packet(&mut self, _: usize, packet: Packet<'_>, out: &mut Vec<u8>) {
        match packet {
            Packet::Connack { code: 0, .. } => {
                self.connected += 1;
                wire::disconnect(out);
            }
            other => self.fault = Some(format!("received {other:?} instead of a successful CONNACK")),
        }
    }

    fn on_closed(&mut self, connection: usize) {
        self.closed_connections.push(connection);
    }
}

pub(crate) fn run(args: &LoadArgs) -> io::Result<Figures> {
    let mut connections = args.connections(0)?;
    let run = args.run_id();
    let clients: Vec<LoadClient> = (0..CLIENT_IDS)
        .map(|index| LoadClient {
            client_id: format!("load-{run}-{index}"),
            durable: args.durable,
            filters: Vec::new(),
        })
        .collect();
    let at_once = args.publishers.unwrap_or(50).min(CLIENT_IDS);
    for client in &clients[..at_once] {
        connections.open(&client.connect(args.level()))?;
    }
    let mut counter = ConnectCounter { begun: at_once, ..ConnectCounter::default() };
    run_for(args, &mut connections, &mut counter, (&clients, Duration::from_secs_f64(args.warmup)))?;
    let before = counter.connected;
    let meter = Meter::start(&args.pid)?;
    run_for(args, &mut connections, &mut counter, (&clients, args.duration()))?;
    let reading = meter.read()?;
    let connects = counter.connected - before;
    let mut figures = Figures::default();
    figures.set("connects", connects);
    figures.set_round("connects_per_second", connects as f64 / reading.time.as_secs_f64());
    reading.describe(&mut figures);
    reading.per_cpu_second(&mut figures, "connects_per_broker_cpu_second", connects);
    Ok(figures)
}

fn run_for(
    args: &LoadArgs,
    connections: &mut Connections,
    counter: &mut ConnectCounter,
    (clients, time): (&[LoadClient], Duration),
) -> io::Result<()> {
    let end = Instant::now() + time;
    while Instant::now() < end {
        connections.poll_events(Duration::from_millis(10), counter)?;
        if let Some(fault) = counter.fault.take() {
            return Err(io::Error::other(fault));
        }
        for connection in std::mem::take(&mut counter.closed_connections) {
            connections.close(connection);
            connections.reopen(connection, &clients[counter.begun % CLIENT_IDS].connect(args.level()))?;
            counter.begun += 1;
        }
    }
    Ok(())
}
