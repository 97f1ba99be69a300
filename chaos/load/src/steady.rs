//! Fan-in, fan-out and pairs: publishers and subscribers work in parallel for a measured time.

use std::io;
use std::time::{Duration, Instant};

use holdfast_chaos_net::seed::Seed;

use crate::clients::{self, LoadClient};
use crate::connections::Connections;
use crate::flow::{Flow, FlowGroup, Role, Sending, Source};
use crate::meter::{Meter, Reading};
use crate::shuffle::shuffled;
use crate::stage::{Observer, Stage};
use crate::{Figures, LoadArgs, Workload};

/// Messages on their way at QoS 0, in all: sockets are busy, and a healthy broker drops nothing.
const WINDOW_QOS_0: u64 = 5000;
/// Deliveries on their way when each message goes to many subscribers.
const WINDOW_DELIVERIES: u64 = 100_000;
/// Messages on their way at QoS 1 and 2. Acknowledgements limit the publishers already; this keeps subscribers from
/// falling behind.
const WINDOW_QOS_1: u64 = 50_000;
/// Deliveries of QoS 0 that are overdue by this time are given up.
const LOST_AFTER: Duration = Duration::from_secs(1);
/// Time that the last deliveries have to arrive.
const DRAIN_WAIT: Duration = Duration::from_secs(10);
/// Longest wait for the first delivery to each pair.
const FIRST_DELIVERY_WAIT: Duration = Duration::from_secs(60);

/// Interval between two checks whether a load of open length is done.
const DONE_INTERVAL: Duration = Duration::from_millis(50);

/// Clients, topics and windows of a load.
struct Participants {
    subscribers: Vec<LoadClient>,
    publishers: Vec<LoadClient>,
    /// Topics by publisher.
    topics: Vec<Vec<String>>,
    /// One group per pair of publisher and subscriber, or a single one for all.
    groups: Vec<FlowGroup>,
}

/// Runs the load. The measurement lasts `args.duration`, and then until `is_done`.
pub(crate) fn run(
    args: &LoadArgs,
    is_done: &dyn Fn() -> bool,
    observer: Observer<'_>,
) -> io::Result<Figures> {
    let participants = participants(args);
    let mut connections = args.connections(args.payload as usize)?;
    let mut flow = Flow::new(args.qos, participants.groups.clone());
    flow.acks.delay = u64::from(args.ack_delay) * 1_000_000;
    if args.fleet {
        flow.burst_max = 1;
    }
    clients::connect_all(&mut connections, &participants.subscribers)?;
    let limits = clients::connect_all(&mut connections, &participants.publishers)?;
    let group = |index: usize| if participants.groups.len() > 1 { index } else { 0 };
    flow.roles.extend((0..participants.subscribers.len()).map(|index| Role::Sink(group(index))));
    let order = match args.scatter {
        true => shuffled(limits.len(), &mut Seed::new(args.seed)),
        false => Vec::from_iter(0..limits.len()),
    };
    for (index, limit) in order.into_iter().zip(&limits) {
        let sending = Sending {
            topics: &participants.topics[index],
            first_every: 0,
            payload: args.payload as usize,
            is_random: args.random_payload,
            qos: args.qos,
            retain: false,
            inflight_max: u64::from(args.inflight.min(u32::from(*limit))),
            count: u64::MAX,
        };
        flow.roles.push(Role::Source(Source::new(group(index), args.level(), &sending)));
    }
    observer(Stage::WarmUp)?;
    let mut load =
        SteadyLoad { args, connections, flow, last_progress: Progress::new(), started: Instant::now() };
    // Live messages wait for the searches for retained ones, which take a while with thousands of filters.
    let is_waiting = |flow: &Flow| flow.groups.iter().any(|group| group.delivered == 0);
    while args.filter_per_topic && is_waiting(&load.flow) && load.started.elapsed() < FIRST_DELIVERY_WAIT {
        load.run_for(DONE_INTERVAL)?;
    }
    load.run_for(Duration::from_secs_f64(args.warmup))?;
    observer(Stage::Measurement)?;
    load.flow.ack_wait_max = 0;
    load.flow.latency.reset();
    load.flow.ack_latency.reset();
    let (published, delivered) = (load.flow.published(), load.flow.delivered);
    let meter = Meter::start(&args.pid)?;
    load.run_for(args.duration())?;
    while !is_done() {
        load.run_for(DONE_INTERVAL)?;
    }
    let reading = meter.read()?;
    let counts = (load.flow.published() - published, load.flow.delivered - delivered);
    let figures = describe(args, &load.flow, &reading, counts);
    observer(Stage::Drain)?;
    let figures = load.finish(figures)?;
    clients::remove_sessions(args, &participants.subscribers)?;
    Ok(figures)
}

fn participants(args: &LoadArgs) -> Participants {
    let id = args.run_id();
    let run = args.run_name.as_ref().unwrap_or(&id);
    let (publishers, subscribers) = match args.workload {
        Workload::FanIn => (args.publishers.unwrap_or(50), args.subscribers.unwrap_or(1)),
        Workload::FanOut => (args.publishers.unwrap_or(1), args.subscribers.unwrap_or(200)),
        _ => {
            let pairs = args.publishers.or(args.subscribers).unwrap_or(50);
            (pairs, pairs)
        }
    };
    let pairs = args.workload == Workload::P2p;
    let client = |kind: &str, index: usize| LoadClient {
        client_id: format!("load-{id}-{kind}-{index}"),
        durable: false,
        filters: Vec::new(),
    };
    let filter = |index: usize| match pairs {
        true if args.fleet => format!("load/{run}/{index}/0"),
        true => format!("load/{run}/{index}/#"),
        false if args.shared => format!("$share/load/load/{run}/#"),
        false => format!("load/{run}/#"),
    };
    // Each topic of each publisher is a device.
    let devices_each = args.topics as usize;
    let device_filter = |device: usize| {
        (format!("load/{run}/{}/{}/#", device / devices_each, device % devices_each), args.qos)
    };
    let has_gateways = args.workload == Workload::FanIn && args.filter_per_topic;
    let filters = |index: usize| {
        if has_gateways {
            (index..publishers * devices_each).step_by(subscribers).map(device_filter).collect()
        } else if pairs && args.filter_per_topic {
            (index * devices_each..(index + 1) * devices_each).map(device_filter).collect()
        } else {
            vec![(filter(index), args.qos)]
        }
    };
    let subscriber =
        |index: usize| LoadClient { durable: args.durable, filters: filters(index), ..client("sub", index) };
    let topics = |publisher: usize| (0..args.topics).map(|t| format!("load/{run}/{publisher}/{t}")).collect();
    let fan_out = if pairs || args.shared || has_gateways { subscribers.min(1) } else { subscribers } as u64;
    let window = args.window.unwrap_or(match args.qos {
        0 => WINDOW_QOS_0.min(WINDOW_DELIVERIES / fan_out.max(1)),
        _ => WINDOW_QOS_1.min(WINDOW_DELIVERIES / fan_out.max(1)),
    });
    let groups = if pairs {
        vec![FlowGroup::new(1, window.div_ceil(publishers as u64)); publishers]
    } else {
        vec![FlowGroup::new(fan_out, window)]
    };
    Participants {
        subscribers: (0..subscribers).map(subscriber).collect(),
        publishers: (0..publishers).map(|index| client("pub", index)).collect(),
        topics: (0..publishers).map(topics).collect(),
        groups,
    }
}

/// State of the running load.
struct SteadyLoad<'a> {
    args: &'a LoadArgs,
    connections: Connections,
    flow: Flow,
    last_progress: Progress,
    started: Instant,
}

/// Counters at the time of the last progress line.
struct Progress {
    at: Instant,
    sent: u64,
    delivered: u64,
    group_counts: Vec<(u64, u64)>,
}

impl Progress {
    fn new() -> Progress {
        Progress { at: Instant::now(), sent: 0, delivered: 0, group_counts: Vec::new() }
    }
}

impl SteadyLoad<'_> {
    /// Publishes and receives for `time`.
    fn run_for(&mut self, time: Duration) -> io::Result<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            if self.args.rate > 0 {
                let due = (self.started.elapsed().as_secs_f64() * self.args.rate as f64) as u64;
                self.flow.tokens = Some(due.saturating_sub(self.flow.sent));
            }
            let more = self.flow.publish_allowed(&mut self.connections)?;
            let timeout = if more { Duration::ZERO } else { Duration::from_millis(1) };
            self.poll(timeout)?;
        }
        Ok(())
    }

    fn poll(&mut self, timeout: Duration) -> io::Result<()> {
        self.flow.send_due_acks(&mut self.connections)?;
        self.connections.poll_events(timeout, &mut self.flow)?;
        if let Some(fault) = self.flow.fault.take() {
            return Err(io::Error::other(fault));
        }
        if self.last_progress.at.elapsed() >= LOST_AFTER {
            self.on_second();
        }
        Ok(())
    }

    /// Prints a progress line, and gives up the deliveries of groups without progress in the last second.
    fn on_second(&mut self) {
        let seconds = self.last_progress.at.elapsed().as_secs_f64();
        let flow = &mut self.flow;
        if !self.args.quiet {
            let rate = |now: u64, then: u64| (now - then) as f64 / seconds;
            eprintln!(
                "{:7.1} s  published {:9.0}/s  delivered {:9.0}/s  on their way {}",
                self.started.elapsed().as_secs_f64(),
                rate(flow.sent, self.last_progress.sent),
                rate(flow.delivered, self.last_progress.delivered),
                flow.pending()
            );
        }
        let now = |group: &FlowGroup| (group.sent, group.delivered);
        for (group, then) in flow.groups.iter_mut().zip(&self.last_progress.group_counts) {
            if self.args.qos == 0 && now(group) == *then {
                group.lost += group.pending();
            }
        }
        let group_counts = flow.groups.iter().map(now).collect();
        self.last_progress =
            Progress { at: Instant::now(), sent: flow.sent, delivered: flow.delivered, group_counts };
    }

    /// Waits for the last deliveries, and adds the number of lost ones.
    fn finish(mut self, mut figures: Figures) -> io::Result<Figures> {
        let deadline = Instant::now() + DRAIN_WAIT;
        while self.flow.pending() > 0 && Instant::now() < deadline {
            self.poll(Duration::from_millis(10))?;
        }
        // Deliveries that were given up and arrived later are not lost.
        let missing = |group: &FlowGroup| (group.sent * group.fan_out).saturating_sub(group.delivered);
        let lost = self.flow.groups.iter().map(missing).sum::<u64>();
        // The messages of other runs would hide a loss.
        if self.args.run_name.is_none() {
            figures.set("lost_deliveries", lost);
        }
        Ok(figures)
    }
}

fn describe(args: &LoadArgs, flow: &Flow, reading: &Reading, (published, delivered): (u64, u64)) -> Figures {
    let mut figures = Figures::default();
    let seconds = reading.time.as_secs_f64();
    figures.set("published", published);
    figures.set("delivered", delivered);
    figures.set_round("published_per_second", published as f64 / seconds);
    figures.set_round("delivered_per_second", delivered as f64 / seconds);
    figures.set_round("messages_per_second", (published + delivered) as f64 / seconds);
    // The stamps of other runs come from other clocks.
    if args.run_name.is_none() {
        for (name, quantile) in [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p999", 0.999), ("max", 1.0)] {
            figures.set(&format!("latency_{name}_us"), flow.latency.value_at_quantile(quantile));
        }
        let p99 = flow.latency.value_at_quantile(0.99) as f64;
        figures.set_round("latency_p99_to_mean", p99 / flow.latency.mean());
    }
    if !flow.ack_latency.is_empty() {
        for (name, quantile) in [("p50", 0.5), ("p99", 0.99), ("max", 1.0)] {
            figures.set(&format!("ack_latency_{name}_us"), flow.ack_latency.value_at_quantile(quantile));
        }
    }
    if args.qos > 0 {
        figures.set("longest_ack_wait_ms", flow.longest_ack_wait() / 1_000_000);
    }
    figures.set_round("payload_mb_per_second", (published * u64::from(args.payload)) as f64 / seconds / 1e6);
    reading.describe(&mut figures);
    reading.per_publish(&mut figures, published);
    reading.per_thread(&mut figures, delivered);
    reading.per_cpu_second(&mut figures, "messages_per_broker_cpu_second", published + delivered);
    reading.amplification(&mut figures, published * u64::from(args.payload));
    figures
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateways_divide_the_topics_of_all_publishers() {
        let args = LoadArgs {
            publishers: Some(2),
            subscribers: Some(3),
            topics: 2,
            filter_per_topic: true,
            run_name: Some("r".to_owned()),
            ..LoadArgs::new(Workload::FanIn, ([127, 0, 0, 1], 0).into(), 0)
        };
        let Participants { subscribers, topics, groups, .. } = participants(&args);
        assert_eq!(topics.concat(), ["load/r/0/0", "load/r/0/1", "load/r/1/0", "load/r/1/1"]);
        let filters =
            |gateway: usize| Vec::from_iter(subscribers[gateway].filters.iter().map(|(filter, _)| &**filter));
        assert_eq!(filters(0), ["load/r/0/0/#", "load/r/1/1/#"]);
        assert_eq!(filters(1), ["load/r/0/1/#"]);
        assert_eq!(filters(2), ["load/r/1/0/#"]);
        assert_eq!(groups[0].fan_out, 1);
    }
}
