//! The events of a run. Each fails if a message or session is lost, a lease ends, or a client is closed without a cause.

use std::io;
use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};

use clap::ValueEnum;
use holdfast_node_cli::client::ApiClient;
use serde_json::{Value, json};

use super::command::{Command, Kind, Pattern, Status};
use super::lease_check::lost_lease;
use super::nodes::Nodes;

/// Time without progress after which an event has failed.
const PATIENCE: Duration = Duration::from_secs(300);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Members of the shared subscription on each node.
const MEMBERS: u32 = 16;
/// Milliseconds that slow devices take for a PUBACK.
const SLOW_ACK: u64 = 2_000;
/// What the console asks for, below `/api/v1/`.
const LISTS: [&str; 9] = [
    "clients",
    "clients?prefix=device-8",
    "clients?state=disconnected",
    "subscriptions",
    "shared_subscriptions",
    "topics",
    "cluster",
    "health",
    "rates",
];

/// Events, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Event {
    /// The devices publish to a shared subscription
    FanIn,
    /// Each device publishes to another device
    Pairs,
    /// The API serves the requests of the console
    Lists,
    /// One message goes to all, twice; for this each device has a second subscription
    Broadcast,
    /// A single node is killed and started, and its devices resume
    Restart,
    /// One of several nodes is killed, its devices resume at the others, and it returns
    Failover,
    /// A node joins, and installs snapshots
    Snapshot,
    /// A node is drained, and its devices resume at the others
    Drain,
    /// A node transfers leadership of its groups
    Leaders,
    /// A user is added, and its password changes; it has one client for every 100 devices
    Password,
    /// All devices leave, and their sessions expire together
    Expiry,
}

impl Event {
    pub(super) fn suits(self, nodes: u32) -> bool {
        match self {
            Self::Restart => nodes == 1,
            Self::Failover | Self::Snapshot | Self::Leaders | Self::Drain => nodes >= 3,
            _ => true,
        }
    }

    pub(super) fn name(self) -> String {
        self.to_possible_value().expect("none is skipped").get_name().to_owned()
    }
}

#[derive(Clone, Copy)]
pub(super) struct Load {
    /// Devices of each founder.
    pub(super) clients: u32,
    pub(super) rate: u32,
    pub(super) seconds: u32,
    pub(super) is_wide: bool,
}

/// The figures of one event.
pub(super) struct Row {
    pub(super) clients: u32,
    pub(super) event: &'static str,
    pub(super) seconds: f64,
    /// Of all nodes that run at its end, with their clients.
    pub(super) cpu_seconds: f64,
    pub(super) status: Status,
    /// Of the largest node at its end, bytes.
    pub(super) memory: u64,
    pub(super) note: String,
}

/// One cluster of one size.
pub(super) struct Run<'a> {
    nodes: &'a mut Nodes,
    load: Load,
    report: &'a mut dyn FnMut(Row) -> io::Result<()>,
    /// The devices of each node.
    devices: Vec<Vec<Range<u32>>>,
    round: u32,
    event: &'static str,
    /// Ready clients that the event may close.
    closed_max: u64,
}

type Note = io::Result<String>;

impl<'a> Run<'a> {
    pub(super) fn new(
        nodes: &'a mut Nodes,
        load: Load,
        report: &'a mut dyn FnMut(Row) -> io::Result<()>,
    ) -> Self {
        Self {
            devices: vec![Vec::new(); nodes.founders + 1],
            nodes,
            load,
            report,
            round: 0,
            event: "founding",
            closed_max: 0,
        }
    }

    pub(super) fn all(mut self, events: &[Event]) -> io::Result<()> {
        let result = self.found().and_then(|()| events.iter().try_for_each(|event| self.run(*event)));
        result.map_err(|error| io::Error::other(format!("{}: {error}", self.event)))
    }

    fn total(&self) -> u32 {
        self.load.clients * self.nodes.founders as u32
    }

    fn found(&mut self) -> io::Result<()> {
        (0..self.nodes.founders).try_for_each(|node| self.nodes.start(node))?;
        self.await_balance()?;
        self.measure("connect", |run| {
            let count = run.connect(
                0..run.total(),
                &run.nodes.running(),
                &Kind::NewDevice { is_wide: run.load.is_wide },
            )?;
            run.await_count("clients", count, |status| status.ready)
        })
    }

    fn run(&mut self, event: Event) -> io::Result<()> {
        let (Load { rate, seconds, .. }, last) = (self.load, self.nodes.founders - 1);
        match event {
            Event::FanIn => self.measure("fan-in", |run| {
                let count =
                    run.connect(0..MEMBERS * run.nodes.founders as u32, &run.nodes.running(), &Kind::Member)?;
                run.await_count("members", count, |status| status.ready)?;
                let count = run.publish(Pattern::FanIn, rate, seconds)?;
                run.await_messages(count, count)
            }),
            Event::Pairs => self.measure("pairs", |run| {
                let count = run.publish(Pattern::Pairs { devices: run.total() }, rate, seconds)?;
                run.await_messages(count, count)
            }),
            Event::Lists => self.measure("lists", Self::lists),
            Event::Broadcast => {
                self.measure("broadcast", |run| run.broadcast(0))?;
                self.measure("slow broadcast", |run| run.broadcast(SLOW_ACK))
            }
            Event::Restart => {
                self.measure("start", |run| {
                    run.nodes.kill(0);
                    run.start(0)
                })?;
                self.measure("sweep", |run| run.await_none("connected"))?;
                self.measure("resume", |run| run.resume(0, &[0]))
            }
            Event::Failover => {
                self.measure("death and resume", |run| {
                    run.nodes.kill(last);
                    run.resume(last, &run.nodes.running())
                })?;
                self.measure("return", |run| run.start(last))
            }
            Event::Snapshot => self.measure("snapshot", |run| {
                run.start(last + 1)?;
                Ok(format!("{} snapshots", run.nodes.log(last + 1)?.matches("installed a snapshot").count()))
            }),
            Event::Drain => self.measure("drain and resume", Self::drain),
            Event::Leaders => self.measure("leaders", |run| {
                let count =
                    run.publish(Pattern::Pairs { devices: run.total() }, rate / 10, seconds.min(5))?;
                run.nodes.request(0, "POST /api/v1/cluster/hand-over")?;
                run.await_zero("leaders", |run, _| run.cluster()["nodes"][0]["leads"].as_u64())?;
                run.await_messages(count, count)
            }),
            Event::Password => self.measure("password", Self::change_password),
            Event::Expiry => self.expire(),
        }
    }

    fn measure(&mut self, event: &'static str, act: impl FnOnce(&mut Self) -> Note) -> io::Result<()> {
        (self.round, self.event, self.closed_max) = (self.round + 1, event, 0);
        self.nodes.send_all(&Command::Begin { round: self.round })?;
        let began = Instant::now();
        let cpu_before = self.nodes.cpu_seconds();
        let mut note = act(self)?;
        let (seconds, status) = (began.elapsed().as_secs_f64(), self.status()?);
        let cpu_after = self.nodes.cpu_seconds();
        let cpu_seconds =
            cpu_after.iter().map(|(pid, after)| after - cpu_before.get(pid).unwrap_or(&0.0)).sum();
        self.check_leases()?;
        if status.retries > 0 {
            note += &format!(", {} connects repeated", status.retries);
        }
        (self.report)(Row {
            clients: self.load.clients,
            event,
            seconds,
            cpu_seconds,
            status,
            memory: self.nodes.memory(),
            note,
        })
    }

    fn check_leases(&self) -> io::Result<()> {
        for node in self.nodes.running() {
            if let Some(line) = lost_lease(&self.nodes.log(node)?) {
                return Err(io::Error::other(format!("node {} has lost its lease ({line})", node + 1)));
            }
        }
        Ok(())
    }

    fn status(&mut self) -> io::Result<Status> {
        let status = self.nodes.send_all(&Command::Status)?;
        if status.closed > self.closed_max {
            // A node without a lease closes its clients, so that is the cause to report.
            self.check_leases()?;
            let reasons = self.disconnect_reasons()?;
            return Err(io::Error::other(format!(
                "the nodes have closed {} clients instead of at most {} ({reasons})",
                status.closed, self.closed_max
            )));
        }
        Ok(status)
    }

    /// How many clients each node has disconnected in this event, with which reason code.
    fn disconnect_reasons(&mut self) -> io::Result<String> {
        let mut reasons = Vec::new();
        for node in self.nodes.running() {
            for (code, count) in self.nodes.send(node, &Command::Status)?.disconnects {
                reasons.push(format!("node {}: {count} with reason {code:#04X}", node + 1));
            }
        }
        Ok(reasons.join(", "))
    }

    /// Waits until nothing is `left`; `None`: unknown.
    fn await_zero(&mut self, what: &str, left: impl Fn(&mut Self, &Status) -> Option<u64>) -> io::Result<()> {
        let (mut least, mut progress_at, mut shown_at) = (u64::MAX, Instant::now(), Instant::now());
        loop {
            let status = self.status()?;
            let left = left(self, &status);
            match left {
                Some(0) => return Ok(()),
                Some(left) if left < least => (least, progress_at) = (left, Instant::now()),
                _ => {}
            }
            let text = left.map_or(format!("waits for {what}"), |left| format!("waits for {left} {what}"));
            if progress_at.elapsed() > PATIENCE {
                return Err(io::Error::other(format!(
                    "it {text}, without progress for {} s",
                    PATIENCE.as_secs()
                )));
            }
            if shown_at.elapsed() > PROGRESS_INTERVAL {
                shown_at = Instant::now();
                eprintln!("{}: {text}; {} MiB", self.event, self.nodes.memory() >> 20);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn await_count(&mut self, what: &str, wanted: u64, count: fn(&Status) -> u64) -> Note {
        self.await_zero(what, |_, status| Some(wanted.saturating_sub(count(status))))?;
        Ok(format!("{wanted} {what}"))
    }

    fn await_messages(&mut self, published: u64, delivered: u64) -> Note {
        self.await_count("PUBACKs", published, |status| status.acked)?;
        let note = self.await_count("deliveries", delivered, |status| status.received)?;
        // A message that came to two nodes was counted twice.
        self.await_zero("deliveries", |run, _| {
            let numbers = run.nodes.send_all(&Command::Received).ok()?.numbers;
            Some(delivered.abs_diff(numbers.iter().map(|bits| u64::from(bits.count_ones())).sum()))
        })?;
        Ok(note)
    }

    /// Waits until the cluster has no session in this state.
    fn await_none(&mut self, state: &str) -> Note {
        self.await_zero("sessions", |run, _| run.cluster()["sessions"][state].as_u64())?;
        Ok(format!("{} sessions", self.total()))
    }

    fn cluster(&self) -> Value {
        self.nodes.request(0, "GET /api/v1/cluster").unwrap_or_default()
    }

    /// Waits until all nodes serve and lead, no replica moves, and each group has the leader that it should have.
    fn await_balance(&mut self) -> io::Result<()> {
        self.await_zero("groups", |run, _| {
            run.nodes
                .running()
                .into_iter()
                .try_for_each(|node| run.nodes.request(node, "GET /readyz").ok().map(drop))?;
            let cluster = run.cluster();
            cluster["nodes"].as_array().filter(|nodes| {
                nodes.len() == run.nodes.running().len() && nodes.iter().all(|node| node["leads"] != 0)
            })?;
            let groups =
                cluster["partitions"].as_array()?.iter().chain(cluster["session_groups"].as_array()?);
            let misled = groups.filter(|group| group["leader"] != group["preferred_leader"]).count() as u64;
            Some(misled + cluster["moves"]["running"].as_u64()? + cluster["moves"]["waiting"].as_u64()?)
        })
    }

    fn start(&mut self, node: usize) -> Note {
        self.nodes.start(node)?;
        self.await_balance()?;
        Ok("until it serves and leads".to_owned())
    }

    /// Spreads clients over nodes. Returns their number.
    fn connect(&mut self, numbers: Range<u32>, nodes: &[usize], kind: &Kind) -> io::Result<u64> {
        for (node, part) in parts(&numbers, nodes) {
            self.devices[node]
                .extend(matches!(kind, Kind::NewDevice { .. } | Kind::ReturningDevice).then(|| part.clone()));
            self.nodes.send(node, &Command::Connect(part, kind.clone()))?;
        }
        Ok(numbers.len() as u64)
    }

    /// Lets the nodes with devices publish. Returns the number of messages.
    fn publish(&mut self, pattern: Pattern, rate: u32, seconds: u32) -> io::Result<u64> {
        let nodes: Vec<_> = (0..self.devices.len()).filter(|node| !self.devices[*node].is_empty()).collect();
        for (node, numbers) in parts(&(0..rate * seconds), &nodes) {
            self.nodes.send(
                node,
                &Command::Publish { pattern, numbers, rate: rate.div_ceil(nodes.len() as u32) },
            )?;
        }
        Ok((rate * seconds).into())
    }

    /// The devices of a node connect to others. Meanwhile pairs talk, so some of them have missed a message.
    fn resume(&mut self, from: usize, to: &[usize]) -> Note {
        let mut clients = 0;
        for numbers in std::mem::take(&mut self.devices[from]) {
            clients += self.connect(numbers, to, &Kind::ReturningDevice)?;
        }
        let count = self.publish(
            Pattern::Pairs { devices: self.total() },
            self.load.rate / 10,
            self.load.seconds.min(10),
        )?;
        Ok(format!(
            "{}, {}",
            self.await_count("clients", clients, |status| status.ready)?,
            self.await_messages(count, count)?
        ))
    }

    fn broadcast(&mut self, ack_delay: u64) -> Note {
        self.nodes.send_all(&Command::DelayAcks(ack_delay))?;
        self.nodes.send(0, &Command::Publish { pattern: Pattern::Broadcast, numbers: 0..1, rate: 1 })?;
        let note = self.await_messages(1, self.total().into())?;
        self.nodes.send_all(&Command::DelayAcks(0))?;
        Ok(note)
    }

    fn lists(&mut self) -> Note {
        let mut slowest = (Duration::ZERO, "");
        for list in LISTS {
            let time = |_| {
                let began = Instant::now();
                self.nodes.request(0, &format!("GET /api/v1/{list}")).map(|_| began.elapsed())
            };
            let mut times = (0..5).map(time).collect::<io::Result<Vec<_>>>()?;
            times.sort_unstable();
            slowest = slowest.max((times[2], list));
        }
        Ok(format!("slowest median of five: {} ms, {}", slowest.0.as_millis(), slowest.1))
    }

    fn drain(&mut self) -> Note {
        let devices = self.devices[1].iter().map(|numbers| numbers.len() as u64).sum();
        self.closed_max = devices + u64::from(MEMBERS);
        self.nodes.request(0, "POST /api/v1/cluster/nodes/2/drain")?;
        self.await_count("disconnects", devices, |status| status.closed)?;
        let note = self.resume(1, &self.nodes.running()[2..])?;
        // The log of the node names the drain only once the node has applied it.
        self.await_zero("node 2 to apply its drain", |run, _| {
            let cluster = run.nodes.request(1, "GET /api/v1/cluster").ok()?;
            (cluster["nodes"][1]["state"] == "draining").then_some(0)
        })?;
        Ok(note)
    }

    fn change_password(&mut self) -> Note {
        let api = ApiClient::new(&self.nodes.api(0)).map_err(io::Error::other)?;
        // The other devices are anonymous, and the first user would take their topics away.
        let rules = ["#", "$SYS/#", "$events/#"].map(|topic| json!({ "allow": "both", "topic": topic }));
        api.put("/api/v1/access/roles/anonymous", &json!({ "rules": rules })).map_err(io::Error::other)?;
        let put = |body| api.put("/api/v1/access/users/fleet", &body).map_err(io::Error::other);
        let password = put(json!({ "roles": [] }))?["password"].as_str().unwrap_or_default().to_owned();
        let count = self.connect(0..self.total() / 100, &[0], &Kind::User(password.clone()))?;
        self.await_count("clients", count, |status| status.ready)?;
        self.closed_max = count;
        put(json!({ "roles": [], "password": password + "2" }))?;
        self.await_count("disconnects", count, |status| status.closed)
    }

    fn expire(&mut self) -> io::Result<()> {
        // Enough for most of them to leave.
        let time = Duration::from_micros(15 * u64::from(self.total()) * self.nodes.founders as u64);
        let ends_at = SystemTime::now() + time;
        let millis = ends_at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        self.measure("leave", |run| {
            run.nodes.send_all(&Command::Leave(millis)).and_then(|_| run.await_none("connected"))
        })?;
        std::thread::sleep(
            ends_at.duration_since(SystemTime::now() + Duration::from_secs(1)).unwrap_or_default(),
        );
        self.measure("expiry", |run| {
            let left = run.cluster()["sessions"]["disconnected"].clone();
            run.await_none("disconnected").map(|_| format!("{left} sessions"))
        })
    }
}

/// Equal parts of some numbers, one for each node.
fn parts(numbers: &Range<u32>, nodes: &[usize]) -> impl Iterator<Item = (usize, Range<u32>)> {
    let bound = |at: usize| numbers.start + (numbers.len() * at / nodes.len()) as u32;
    nodes.iter().enumerate().map(move |(at, node)| (*node, bound(at)..bound(at + 1)))
}
