//! Idle connections: the memory that the broker needs for each.

use std::io;
use std::time::{Duration, Instant};

use crate::clients::{self, LoadClient};
use crate::flow::{Flow, FlowGroup, Role};
use crate::meter::Meter;
use crate::process::anonymous_bytes;
use crate::{Figures, LoadArgs};

pub(crate) fn run(args: &LoadArgs) -> io::Result<Figures> {
    let run = args.run_id();
    let count = args.subscribers.unwrap_or(10_000);
    let clients: Vec<LoadClient> = (0..count)
        .map(|index| LoadClient {
            client_id: format!("load-{run}-{index}"),
            durable: args.durable,
            filters: vec![(format!("load/{run}/{index}"), args.qos)],
        })
        .collect();
    let mut connections = args.connections(0)?;
    // What the first connections need once does not count.
    let (first, rest) = clients.split_at(count / 10);
    clients::connect_all(&mut connections, first)?;
    let bytes_before = anonymous_bytes(&args.pid)?;
    let meter = Meter::start(&args.pid)?;
    clients::connect_all(&mut connections, rest)?;
    let opening = meter.read()?;
    let still = Meter::start(&args.pid)?;
    let mut flow = Flow::new(args.qos, vec![FlowGroup::new(0, 1)]);
    flow.roles.extend((0..count).map(|_| Role::Sink(0)));
    let end = Instant::now() + args.duration();
    while Instant::now() < end {
        connections.poll_events(Duration::from_millis(100), &mut flow)?;
        if let Some(fault) = flow.fault.take() {
            return Err(io::Error::other(fault));
        }
    }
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
    Ok(figures)
}
