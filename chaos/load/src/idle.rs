//! Idle connections: the memory that the broker needs for each.
//!
//! The first connections also fill caches, which have bounds. With `--fill-caches`, offline sessions have done that before, so the
//! growth is what each further connection takes for as long as it lasts.

use std::io;
use std::time::{Duration, Instant};

use crate::clients::{self, LoadClient};
use crate::connections::Connections;
use crate::flow::{Flow, FlowGroup, Role};
use crate::meter::Meter;
use crate::process::anonymous_bytes;
use crate::{Figures, LoadArgs};

/// Clients of offline sessions that are connected at a time. They are few, so that they leave little memory for others to reuse.
const OFFLINE_AT_A_TIME: usize = 250;

pub(crate) fn run(args: &LoadArgs) -> io::Result<Figures> {
    let run = args.run_id();
    let count = args.subscribers.unwrap_or(10_000);
    let client = |index: usize, durable| LoadClient {
        client_id: format!("load-{run}-{index}"),
        durable,
        filters: vec![(format!("load/{run}/{index}"), args.qos)],
    };
    let clients = Vec::from_iter((0..count).map(|index| client(index, args.durable)));
    let offline = Vec::from_iter((count..count + args.fill_caches).map(|index| client(index, true)));
    offline.chunks(OFFLINE_AT_A_TIME).try_for_each(|some| connect_and_leave(args, some))?;
    let mut connections = args.connections(0)?;
    // What the first connections need once does not count.
    let (first, rest) = clients.split_at(count / 10);
    clients::connect_all(&mut connections, first)?;
    if !offline.is_empty() {
        stay_idle(args, &mut connections, Duration::from_secs_f64(args.warmup))?;
    }
    let bytes_before = anonymous_bytes(&args.pid)?;
    let meter = Meter::start(&args.pid)?;
    clients::connect_all(&mut connections, rest)?;
    let opening = meter.read()?;
    let still = Meter::start(&args.pid)?;
    stay_idle(args, &mut connections, args.duration())?;
    let idle = still.read()?;
    let mut figures = Figures::default();
    figures.set("connections", count);
    figures.set_round("opened_per_second", rest.len() as f64 / opening.time.as_secs_f64());
    figures.set_round("opening_broker_cpu_seconds", opening.cpu_seconds);
    let growth = anonymous_bytes(&args.pid)? as f64 - bytes_before as f64;
    figures.set_round("rss_growth_bytes_per_connection", growth / rest.len().max(1) as f64);
    idle.describe(&mut figures);
    drop(connections);
    clients::remove_sessions(args, &clients)?;
    offline.chunks(OFFLINE_AT_A_TIME).try_for_each(|some| clients::remove_sessions(args, some))?;
    Ok(figures)
}

fn connect_and_leave(args: &LoadArgs, clients: &[LoadClient]) -> io::Result<()> {
    let mut connections = args.connections(0)?;
    clients::connect_all(&mut connections, clients)?;
    (0..connections.len()).for_each(|connection| connections.close(connection));
    Ok(())
}

/// Waits, and fails if the broker closes a connection meanwhile.
fn stay_idle(args: &LoadArgs, connections: &mut Connections, time: Duration) -> io::Result<()> {
    let mut flow = Flow::new(args.qos, vec![FlowGroup::new(0, 1)]);
    flow.roles.extend((0..connections.len()).map(|_| Role::Sink(0)));
    let end = Instant::now() + time;
    while Instant::now() < end {
        connections.poll_events(Duration::from_millis(100), &mut flow)?;
        if let Some(fault) = flow.fault.take() {
            return Err(io::Error::other(fault));
        }
    }
    Ok(())
}
