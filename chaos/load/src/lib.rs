//! The load driver: one thread, non-blocking sockets, many packets per read and write.
//!
//! It reports its own CPU time beside that of the broker. At QoS 0 it limits the messages on their way, so that a
//! healthy broker does not have to drop any.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{Args, ValueEnum};
use holdfast_chaos_net::endpoint::{ClientArgs, Endpoint};
use holdfast_chaos_net::wire::Level;

use connections::Connections;

pub use figures::Figures;
pub use forward::forward;
pub use habits::Habits;
pub use sessions::{DurableClients, store_backlog};
pub use stage::Stage;

mod devices;
mod latency;
mod steady;
mod connect;
mod idle;
mod backlog;
mod resume;
mod resumes;
mod retained;
mod forward;
mod sessions;
mod bulk;
pub mod device_fleet;
mod flow;
mod delayed_acks;
mod clients;
mod connections;
mod meter;
mod figures;
mod habits;
mod stage;
mod ack_wait;
mod shuffle;
pub mod process;

/// Kind of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// Many publishers, few subscribers that each get everything (50 to 1)
    FanIn,
    /// Few publishers, many subscribers that each get everything (1 to 200)
    FanOut,
    /// Pairs of one publisher and one subscriber (50)
    P2p,
    /// CONNECT, CONNACK, DISCONNECT, in a loop (50 at a time)
    Connect,
    /// Idle connections (10,000), with one subscription each
    Idle,
    /// Messages (100,000) for a disconnected durable subscriber, which then returns
    Backlog,
    /// A disconnected subscriber resumes; few messages (1,000) of many (1,000,000) are for it
    Resume,
    /// Durable sessions (5,000) all resume at once, again and again
    Resumes,
    /// Retained messages (10,000): set them all, then read them all
    Retained,
    /// Latency of single requests of each kind, while pairs send at --rate
    Latency,
    /// Durable devices (8,000) that send random bytes at QoS 1 to random partners; fails if a message is missing
    Devices,
}

/// Arguments of `holdfast-chaos load`.
#[derive(Clone, Debug, Args)]
pub struct LoadArgs {
    /// Workload to run
    pub workload: Workload,
    /// Broker host
    #[arg(long, default_value = "127.0.0.1")]
    pub host: String,
    /// Broker port
    #[arg(long, default_value_t = 1883)]
    pub port: u16,
    /// More nodes of the same cluster; connections are spread over all of them
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub also: Vec<SocketAddr>,
    /// How the clients connect
    #[command(flatten)]
    pub clients: ClientArgs,
    /// Number of publishers (p2p: pairs; connect: clients at a time; devices: devices)
    #[arg(long)]
    pub publishers: Option<usize>,
    /// Number of subscribers (idle: connections; resumes: sessions)
    #[arg(long)]
    pub subscribers: Option<usize>,
    /// QoS of publishes and subscriptions
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    pub qos: u8,
    /// Payload size in bytes; the first eight bytes are a timestamp
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(8..=1_000_000))]
    pub payload: u32,
    /// Fill payloads with random bytes, which the log cannot compress
    #[arg(long)]
    pub random_payload: bool,
    /// Maximum unacknowledged messages per publisher at QoS 1 and 2
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=60_000))]
    pub inflight: u32,
    /// Total messages in transit to subscribers before publishers wait (resumes: clients that connect at a time)
    #[arg(long)]
    pub window: Option<u64>,
    /// Length of the measurement, in seconds
    #[arg(long, default_value_t = 10.0)]
    pub duration: f64,
    /// Length of the warm-up before the measurement, in seconds
    #[arg(long, default_value_t = 2.0)]
    pub warmup: f64,
    /// Process ids of the broker, to measure CPU time, memory and disk writes
    #[arg(long, value_delimiter = ',')]
    pub pid: Vec<u32>,
    /// Subscribers use clean sessions (default)
    #[arg(long, conflicts_with = "durable")]
    pub clean: bool,
    /// Subscribers use durable sessions
    #[arg(long)]
    pub durable: bool,
    /// Total messages per second; 0: as many as flow control permits
    #[arg(long, default_value_t = 0)]
    pub rate: u64,
    /// With --rate: publishers send single messages in turn, as devices do, and a pair subscribes to its one topic
    #[arg(long, requires = "rate", conflicts_with = "topics")]
    pub fleet: bool,
    /// The subscribers are members of one shared subscription (fan-in, fan-out)
    #[arg(long)]
    pub shared: bool,
    /// Subscribers acknowledge after this time, as over a real network (fan-in, fan-out, p2p)
    #[arg(long, default_value_t = 0, value_name = "MS")]
    pub ack_delay: u32,
    /// Number of topics that each publisher uses in turn
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub topics: u32,
    /// With --topics: each has a wildcard filter, as a gateway has for its devices; at fan-in, the subscribers divide them
    #[arg(long, conflicts_with_all = ["fleet", "shared"])]
    pub filter_per_topic: bool,
    /// Second level of all topics, so that loads on several machines share them [default: a new one for each run]
    #[arg(long, value_name = "NAME", value_parser = topic_level)]
    pub run_name: Option<String>,
    /// Draw the subscriber of each pair at random, so that the partners of a node are on all nodes (p2p)
    #[arg(long)]
    pub scatter: bool,
    /// What the devices do: plain, real, or some of quick+reconnects+late-acks+wildcards (devices)
    #[arg(long, default_value_t)]
    pub habits: Habits,
    /// Seed of the random partners and habits
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// After --duration, continue until the standard input is closed (fan-in, fan-out, p2p, devices)
    #[arg(long)]
    pub until_eof: bool,
    /// Leave the durable sessions in the broker, which saves time if it is about to be removed
    #[arg(skip)]
    pub keeps_sessions: bool,
    /// Protocol level: 4 for MQTT 3.1.1, 5 for MQTT 5.0
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(4..=5))]
    pub mqtt: u8,
    /// Number of messages (backlog, resume, retained)
    #[arg(long)]
    pub messages: Option<u64>,
    /// Number of messages that match the disconnected subscriber (resume)
    #[arg(long, default_value_t = 1000)]
    pub matching: u64,
    /// Number of messages of the smaller log that is measured for comparison (resume); 0: none
    #[arg(long, default_value_t = 100_000)]
    pub compare: u64,
    /// First create so many offline sessions, which fill the caches of the broker, and read its memory only after --warmup (idle)
    #[arg(long, default_value_t = 0, value_name = "SESSIONS")]
    pub fill_caches: usize,
    /// Print no progress to stderr
    #[arg(long)]
    pub quiet: bool,
}

impl LoadArgs {
    /// Default arguments of a workload against this broker.
    pub fn new(workload: Workload, broker: SocketAddr, pid: u32) -> LoadArgs {
        LoadArgs {
            workload,
            host: broker.ip().to_string(),
            port: broker.port(),
            also: Vec::new(),
            clients: ClientArgs::default(),
            publishers: None,
            subscribers: None,
            qos: 0,
            payload: 100,
            random_payload: false,
            inflight: 100,
            window: None,
            duration: 10.0,
            warmup: 2.0,
            pid: vec![pid],
            clean: false,
            durable: false,
            rate: 0,
            fleet: false,
            shared: false,
            ack_delay: 0,
            topics: 1,
            filter_per_topic: false,
            run_name: None,
            scatter: false,
            habits: Habits::PLAIN,
            seed: 1,
            until_eof: false,
            keeps_sessions: false,
            mqtt: 4,
            messages: None,
            matching: 1000,
            compare: 100_000,
            fill_caches: 0,
            quiet: true,
        }
    }

    /// Runs the load and returns its figures as one JSON object.
    ///
    /// # Errors
    /// See [`LoadArgs::measure`].
    pub fn run(&self) -> io::Result<String> {
        self.measure().map(|figures| figures.json())
    }

    /// Runs the load and returns its figures.
    ///
    /// # Errors
    /// [`io::Error`] if the broker refuses or closes a connection, sends malformed packets, or makes no progress. The
    /// caller reports it; there are no figures then.
    pub fn measure(&self) -> io::Result<Figures> {
        self.measure_observed(&mut |_| Ok(()))
    }

    /// Like [`LoadArgs::measure`]. Fan-in, fan-out, pairs, devices and resumes tell `observer` their stages.
    pub fn measure_observed(&self, observer: &mut dyn FnMut(Stage) -> io::Result<()>) -> io::Result<Figures> {
        process::raise_open_files();
        let is_input_closed = self.until_eof.then(watch_input);
        let is_done = || is_input_closed.as_ref().is_none_or(|is_closed| is_closed.load(Ordering::Relaxed));
        match self.workload {
            Workload::FanIn | Workload::FanOut | Workload::P2p => steady::run(self, &is_done, observer),
            Workload::Devices => devices::run(self, &is_done, observer),
            Workload::Connect => connect::run(self),
            Workload::Idle => idle::run(self),
            Workload::Backlog => backlog::run(self),
            Workload::Resume => resume::run(self),
            Workload::Resumes => resumes::run(self, observer),
            Workload::Retained => retained::run(self),
            Workload::Latency => latency::run(self),
        }
    }

    /// Runs fan-in, fan-out or pairs for `duration`, and then until `is_done`. Errors as for [`LoadArgs::measure`].
    pub fn measure_until(&self, is_done: &dyn Fn() -> bool) -> io::Result<Figures> {
        steady::run(self, is_done, &mut |_| Ok(()))
    }

    /// All nodes. The first one is used where there is a single connection.
    fn endpoints(&self) -> io::Result<Vec<Endpoint>> {
        let access = self.clients.access()?;
        let first = Endpoint::resolve((&self.host, self.port), &access)?;
        let others = self.also.iter().map(|address| Endpoint::new(*address, &access));
        Ok([first].into_iter().chain(others).collect())
    }

    /// No connections yet. `packet_bytes_max` is the size of the largest expected packet.
    fn connections(&self, packet_bytes_max: usize) -> io::Result<Connections> {
        Connections::new(self.endpoints()?, self.level(), packet_bytes_max)
    }

    fn level(&self) -> Level {
        Level::from_byte(self.mqtt).expect("the argument parser lets only 4 and 5 through")
    }

    fn duration(&self) -> Duration {
        Duration::from_secs_f64(self.duration)
    }

    /// Text that makes topics and client identifiers of this run unique.
    fn run_id(&self) -> String {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        format!("{:x}{:x}", std::process::id(), now.map_or(0, |now| now.as_micros() as u64))
    }
}

/// Returns a flag that is set when the standard input has ended.
fn watch_input() -> Arc<AtomicBool> {
    let is_closed = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_closed);
    std::thread::spawn(move || {
        // An input that cannot be read has ended too.
        io::copy(&mut io::stdin(), &mut io::sink()).ok();
        flag.store(true, Ordering::Relaxed);
    });
    is_closed
}

fn topic_level(text: &str) -> Result<String, &'static str> {
    let is_level = !text.is_empty() && !text.contains(['/', '+', '#']);
    is_level.then(|| text.to_owned()).ok_or("expected one level of a topic, without /, + and #")
}
