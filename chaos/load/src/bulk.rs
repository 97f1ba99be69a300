//! Transfers of a fixed number of messages: publish until all are acknowledged, or receive until all are delivered.

use std::io;
use std::time::{Duration, Instant};

use crate::LoadArgs;
use crate::clients::{self, LoadClient};
use crate::connections::Connections;
use crate::flow::{Flow, FlowGroup, Role, Sending, Source};

/// Longest time without progress, after which the load fails.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Publishers, their topics, and the number of their messages.
pub(crate) struct BulkPublish {
    pub(crate) run: String,
    pub(crate) publishers: usize,
    /// Topics by publisher, used in turn unless `first_every` is set.
    pub(crate) topics: Vec<Vec<String>>,
    pub(crate) first_every: u64,
    /// Number of messages of each publisher.
    pub(crate) each: u64,
    pub(crate) retain: bool,
}

impl BulkPublish {
    /// Publishes all messages at QoS 1, or at QoS 2 if `args` says so.
    pub(crate) fn run(&self, args: &LoadArgs) -> io::Result<()> {
        let qos = args.qos.max(1);
        let clients: Vec<LoadClient> = (0..self.publishers)
            .map(|index| LoadClient {
                client_id: format!("load-{}-pub-{index}", self.run),
                durable: false,
                filters: Vec::new(),
            })
            .collect();
        let mut connections = args.connections(0)?;
        let limits = clients::connect_all(&mut connections, &clients)?;
        let mut flow = Flow::new(qos, vec![FlowGroup::new(0, 1)]);
        for (index, limit) in limits.iter().enumerate() {
            let sending = Sending {
                topics: &self.topics[index % self.topics.len()],
                first_every: self.first_every,
                payload: args.payload as usize,
                is_random: args.random_payload,
                qos,
                retain: self.retain,
                inflight_max: u64::from(args.inflight.min(u32::from(*limit))),
                count: self.each,
            };
            flow.roles.push(Role::Source(Source::new(0, args.level(), &sending)));
        }
        let total = self.each * self.publishers as u64;
        run_until(args, &mut connections, &mut flow, |flow| (flow.acked, total))?;
        for connection in 0..connections.len() {
            connections.disconnect(connection)?;
        }
        Ok(())
    }
}

/// Connects a durable subscriber, subscribes and disconnects.
pub(crate) fn subscribe_and_disconnect(args: &LoadArgs, client: &LoadClient) -> io::Result<()> {
    let mut connections = args.connections(0)?;
    clients::connect_all(&mut connections, std::slice::from_ref(client))?;
    connections.disconnect(0)
}

/// Connects a subscriber until it has received `count` messages. Returns the time to the first one.
pub(crate) fn receive(args: &LoadArgs, client: &LoadClient, count: u64) -> io::Result<Duration> {
    let mut connections = args.connections(args.payload as usize)?;
    let mut flow = Flow::new(args.qos.max(1), vec![FlowGroup::new(0, 1)]);
    flow.roles.push(Role::Sink(0));
    let start = Instant::now();
    connections.open(&client.connect(args.level()))?;
    run_until(args, &mut connections, &mut flow, |flow| (flow.delivered, 1))?;
    let first = start.elapsed();
    run_until(args, &mut connections, &mut flow, |flow| (flow.delivered, count))?;
    connections.disconnect(0)?;
    Ok(first)
}

/// Publishes and receives until `progress` (current value, target) has reached its target.
pub(crate) fn run_until(
    args: &LoadArgs,
    connections: &mut Connections,
    flow: &mut Flow,
    progress: impl Fn(&Flow) -> (u64, u64),
) -> io::Result<()> {
    let mut seen = (0, Instant::now());
    let mut printed = (0, Instant::now());
    loop {
        let (now, wanted) = progress(flow);
        if now >= wanted {
            return Ok(());
        }
        if now != seen.0 {
            seen = (now, Instant::now());
        }
        if seen.1.elapsed() > TIMEOUT {
            return Err(io::Error::other(format!(
                "{now} of {wanted} messages, and no progress for {TIMEOUT:?}"
            )));
        }
        if !args.quiet && printed.1.elapsed() >= Duration::from_secs(1) {
            let rate = (now - printed.0) as f64 / printed.1.elapsed().as_secs_f64();
            eprintln!("{now} of {wanted}, {rate:.0}/s");
            printed = (now, Instant::now());
        }
        let more = flow.publish_allowed(connections)?;
        connections.poll_events(if more { Duration::ZERO } else { Duration::from_millis(10) }, flow)?;
        if let Some(fault) = flow.fault.take() {
            return Err(io::Error::other(fault));
        }
    }
}
