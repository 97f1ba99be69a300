//! The end of an outage: a whole fleet connects at once to a broker that is short of CPU time.
//!
//! Devices that wait as long as it takes are compared with devices that give up after five seconds. A CPU quota makes a small fleet
//! as large as a real one is for a whole machine.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use holdfast_chaos_load::process;
use holdfast_chaos_net::client::{Client, clean_connect};
use holdfast_chaos_net::endpoint::{ClientArgs, Endpoint};
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::transport::Transport;
use holdfast_chaos_net::wire::{self, Connect, Level, Login, Publish};

use super::cgroup::Cgroup;
use super::{TIMEOUT, median_of, number};
use crate::broker::{Instance, Launcher, find_holdfast};

/// Time after which an impatient device gives up.
const PATIENCE: Duration = Duration::from_secs(5);
/// A device waits a random time of up to a second before its first attempt, and half a second more before each further one.
const JITTER_MS: u64 = 1_000;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Time between two publishes of the client that was connected before.
const PUBLISH_PAUSE: Duration = Duration::from_millis(500);
const PASSWORD: &str = "kelp";
/// Its hash with the 101 iterations of `mosquitto_passwd` 2.0, and with 20,000.
const FAST_HASH: &str = "$7$101$aG9sZGZhc3QtbGFi$PcdwRlfpiDgu2kZE2mHNMBrIMMaQNrfrKrMS28+GpduGMrQbEKZpxdrGA6FH+qrWsunwLoaKm7kJ/Pid5y3kvg==";
const SLOW_HASH: &str = "$7$20000$aG9sZGZhc3QtbGFi$IGiuO6+aBMVuKvuJ8r3JWFOWpK6Se89sw8XZxONsz1Din2SSwGxocZ1PKgfft4XAZ69ttlvr/M+yCty/3VZRTQ==";

/// Arguments of `holdfast-chaos outage`.
#[derive(Clone, Debug, Args)]
pub struct OutageArgs {
    /// Path of the holdfast binary, a release build [default: the one beside holdfast-chaos, else on the PATH]
    #[arg(long)]
    pub holdfast: Option<PathBuf>,
    /// Path of a mosquitto binary to compare with
    #[arg(long)]
    pub mosquitto: Option<PathBuf>,
    /// Number of devices
    #[arg(long, default_value_t = 1_500)]
    pub devices: usize,
    /// CPU quotas of the broker, in cores
    #[arg(long, value_delimiter = ',', default_value = "0.1,0.025")]
    pub cores: Vec<f64>,
    /// The cases to measure
    #[arg(long, value_enum, value_delimiter = ',', default_value = "tcp,websocket,tls,limited")]
    pub only: Vec<Case>,
    /// Pairs of runs for each row, which shows their median
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    pub rounds: u64,
    /// Seconds after which a run ends although devices are missing
    #[arg(long, default_value_t = 300)]
    pub seconds_max: u64,
}

/// How the devices connect. Each has a user and a durable session of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Case {
    /// Plain TCP
    Tcp,
    /// WebSocket
    Websocket,
    /// TLS with a key of RSA 4096
    Tls,
    /// The same with slow password hashes
    SlowHashes,
    /// Plain TCP with limits.connects.node = "50/s"; only holdfast has that
    Limited,
}

/// What one run has seen.
struct Run {
    /// Time until the last device was in, or the run was ended.
    seconds: f64,
    connected: usize,
    /// Of the client that was connected before.
    longest_puback: Duration,
}

/// The devices of one run.
struct Fleet {
    endpoint: Endpoint,
    /// `None`: a device waits until the run ends.
    patience: Option<Duration>,
    ends_at: Instant,
    /// Devices that are not in, and still try.
    trying: AtomicUsize,
}

impl OutageArgs {
    /// Writes a Markdown table, row by row.
    ///
    /// # Errors
    /// [`io::Error`] if a broker does not start, or this user may not make a cgroup. The caller prints it and exits with 1.
    pub fn run(&self, out: &mut impl Write) -> io::Result<()> {
        process::raise_open_files();
        let holdfast = Launcher::Holdfast(find_holdfast(self.holdfast.as_deref())?);
        let mosquitto = self.mosquitto.clone().map(Launcher::Mosquitto);
        writeln!(out, "| case | cores | broker | patient, s | impatient, s | ratio | longest PUBACK, s |")?;
        writeln!(out, "| --- | ---: | --- | ---: | ---: | ---: | ---: |")?;
        for case in &self.only {
            let other = mosquitto.iter().filter(|_| *case != Case::Limited).map(|other| ("mosquitto", other));
            let brokers: Vec<_> = [("holdfast", &holdfast)].into_iter().chain(other).collect();
            for cores in &self.cores {
                for (name, launcher) in &brokers {
                    writeln!(
                        out,
                        "| {case:?} | {cores} | {name} | {} |",
                        self.cells(launcher, *case, *cores)?
                    )?;
                }
            }
        }
        Ok(())
    }

    fn cells(&self, launcher: &Launcher, case: Case, cores: f64) -> io::Result<String> {
        let mut pairs = Vec::new();
        for round in 0..self.rounds {
            let run = |patience| self.measure(launcher, case, cores, patience, Seed::new(round));
            pairs.push([run(None)?, run(Some(PATIENCE))?]);
        }
        let median = |figure: &dyn Fn(&[Run; 2]) -> f64| {
            median_of(pairs.iter().map(figure).collect()).expect("there is at least one round")
        };
        let connected = [0, 1].map(|at| median(&|pair| pair[at].connected as f64));
        let is_complete = connected.map(|connected| connected == self.devices as f64);
        let [patient, impatient] = [0, 1].map(|at| match is_complete[at] {
            true => format!("{:.1}", median(&|pair| pair[at].seconds)),
            false => format!("{} are in after {}", number(connected[at]), self.seconds_max),
        });
        let ratio = match is_complete {
            [true, true] => {
                format!("{:.2}", median(&|[patient, impatient]| impatient.seconds / patient.seconds))
            }
            _ => "-".to_owned(),
        };
        let puback = median(&|[one, other]| one.longest_puback.max(other.longest_puback).as_secs_f64());
        Ok(format!("{patient} | {impatient} | {ratio} | {puback:.2}"))
    }

    fn measure(
        &self,
        launcher: &Launcher,
        case: Case,
        cores: f64,
        patience: Option<Duration>,
        mut seed: Seed,
    ) -> io::Result<Run> {
        let cgroup = Cgroup::with_quota(cores)?;
        let (instance, endpoint) = self.prepare(case)?;
        let mut broker = launcher.start(&instance)?;
        broker.wait_until_ready(&instance, TIMEOUT)?;
        let bystander = Connect { keep_alive: 0, ..clean_connect("bystander") };
        let (mut bystander, _) = Client::open(&instance.address().into(), &bystander, TIMEOUT)?;
        cgroup.add(broker.pid())?;
        let began = Instant::now();
        let ends_at = began + Duration::from_secs(self.seconds_max);
        let fleet = &Fleet { endpoint, patience, ends_at, trying: AtomicUsize::new(self.devices) };
        let run = thread::scope(|scope| {
            let spawn = |device| {
                let seed = seed.branch();
                scope.spawn(move || fleet.connect(device, seed))
            };
            let devices: Vec<_> = (0..self.devices).map(spawn).collect();
            let longest_puback = fleet.watch_pubacks(&mut bystander)?;
            // The clients stay connected until all are in.
            let connected: Vec<_> = devices.into_iter().filter_map(|device| device.join().ok()?).collect();
            let last_at = connected.iter().map(|(_, at)| *at).max().unwrap_or(ends_at);
            Ok(Run { seconds: (last_at - began).as_secs_f64(), connected: connected.len(), longest_puback })
        });
        cgroup.lift_quota()?;
        run
    }

    /// The directory of a broker, and where the devices connect.
    fn prepare(&self, case: Case) -> io::Result<(Instance, Endpoint)> {
        let mut instance = Instance::new(None)?;
        // As many as a node takes that is started under such a quota.
        instance.set_variable("HOLDFAST_WORKERS", "1");
        if case == Case::Limited {
            instance.set_variable("HOLDFAST_LIMITS_CONNECTS_NODE", "50/s");
        }
        let hash = if case == Case::SlowHashes { SLOW_HASH } else { FAST_HASH };
        let users: String = (0..self.devices).map(|device| format!("device-{device}:{hash}\n")).collect();
        instance.set_passwords(&users)?;
        instance.set_acl("topic readwrite #\n")?;
        let transport = match case {
            Case::Tcp | Case::Limited => Transport::Tcp,
            Case::Websocket => Transport::WebSocket,
            Case::Tls | Case::SlowHashes => Transport::Tls,
        };
        let address = instance.add_listener(transport)?;
        if transport == Transport::Tls {
            issue_rsa_certificate(&instance.certificates())?;
        }
        let access =
            ClientArgs { transport, ca: Some(instance.authority()), ..ClientArgs::default() }.access()?;
        Ok((instance, Endpoint::new(address, &access)))
    }
}

impl Fleet {
    /// Tries until the device is in, and returns its connection and the time. `None`: the run has ended before.
    fn connect(&self, device: usize, mut seed: Seed) -> Option<(Client, Instant)> {
        let name = format!("device-{device}");
        let connect = Connect { clean: false, keep_alive: 0, ..clean_connect(&name) };
        let mut packet = Vec::new();
        let login = Login { user: name.clone(), password: PASSWORD.to_owned() };
        wire::connect_with(&mut packet, &connect, None, Some(&login));
        let connected = loop {
            thread::sleep(Duration::from_millis(seed.below(JITTER_MS)));
            let Some(left) = self.ends_at.checked_duration_since(Instant::now()) else { break None };
            let timeout = self.patience.map_or(left, |patience| patience.min(left));
            match Client::open_encoded(&self.endpoint, connect.level, &packet, timeout) {
                Ok((client, connack)) if connack.code == 0 => break Some((client, Instant::now())),
                failed => drop(failed),
            }
            thread::sleep(RETRY_PAUSE);
        };
        self.trying.fetch_sub(1, Ordering::Relaxed);
        connected
    }

    /// Publishes at QoS 1 while devices try, and returns the longest wait for a PUBACK.
    fn watch_pubacks(&self, client: &mut Client) -> io::Result<Duration> {
        let publish =
            Publish { topic: "pulse", payload: b"1", qos: 1, dup: false, retain: false, packet_id: 1 };
        let mut packet = Vec::new();
        wire::publish(&mut packet, Level::V4, &publish);
        let mut longest = Duration::ZERO;
        while self.trying.load(Ordering::Relaxed) > 0 {
            let sent_at = Instant::now();
            client.send(&packet)?;
            let mut is_answered = false;
            while !is_answered && Instant::now() < self.ends_at {
                client.read(|_| !std::mem::replace(&mut is_answered, true))?;
            }
            longest = longest.max(sent_at.elapsed());
            thread::sleep(PUBLISH_PAUSE);
        }
        Ok(longest)
    }
}

/// Replaces the certificate of the server by one with a key of RSA 4096, whose signature costs most.
fn issue_rsa_certificate(folder: &Path) -> io::Result<()> {
    let arguments = "req -x509 -newkey rsa:4096 -nodes -CA ca.pem -CAkey ca.key -subj /CN=broker -keyout server.key -out server.pem \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1";
    let output = Command::new("openssl").args(arguments.split_whitespace()).current_dir(folder).output();
    let output = output.map_err(|error| io::Error::new(error.kind(), format!("openssl: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("openssl: {}", String::from_utf8_lossy(&output.stderr))))
}
