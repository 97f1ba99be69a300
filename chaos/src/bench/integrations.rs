//! Integrations of a running `holdfast`: their throughput, and their cost for clients that do not use them.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use holdfast_chaos_load::{self as load, Figures, LoadArgs};
use holdfast_node_cli::client::ApiClient;
use holdfast_node_cli::commands::integrations::IntegrationCommand;
use serde_json::{Value, json};

use super::table::{IntegrationSetup, Workload};
use super::{BenchArgs, TIMEOUT};
use crate::broker::{Broker, Instance, Launcher};
use crate::http;
use crate::http_sink::HttpSink;
use crate::wait::wait_until;

/// Name of the measured integration, and of its Kafka topic.
const NAME: &str = "bench";
/// Pairs of runs in a comparison. Runs are short, so that other load on the machine affects both sides. The ratios of
/// single pairs scatter by 15 %, so a difference of 3 % needs hundreds of them.
const PAIRS: usize = 64;
/// Time between two requests for the status.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// A process with its directory. Both end when this is dropped.
struct Server {
    process: Broker,
    instance: Instance,
}

impl Server {
    /// Starts `holdfast` with these variables. It may call targets on this machine.
    fn holdfast(args: &BenchArgs, launcher: &Launcher, variables: &[(&str, &str)]) -> io::Result<Self> {
        let mut instance = Instance::new(args.dir.as_deref())?;
        instance.set_variable("HOLDFAST_INTEGRATIONS_TARGETS_ALLOWED", "127.0.0.1");
        variables.iter().for_each(|(name, value)| instance.set_variable(name, value));
        let mut process = launcher.start(&instance)?;
        process.wait_until_ready(&instance, TIMEOUT)?;
        Ok(Self { process, instance })
    }

    /// Starts the Kafka server Tansu with a topic of four partitions, in memory.
    fn tansu(args: &BenchArgs, program: &Path) -> io::Result<Self> {
        let instance = Instance::new(args.dir.as_deref())?;
        let url = format!("tcp://{}", instance.address());
        let words = [
            &*program.to_string_lossy(),
            "broker",
            "--listener-url",
            &url,
            "--advertised-listener-url",
            &url,
        ]
        .map(String::from);
        let process = Launcher::Command(words.into()).start(&instance)?;
        let create = || {
            Command::new(program)
                .args(["topic", "create", NAME, "--partitions", "4", "--broker", &url])
                .output()
        };
        if !wait_until(TIMEOUT, || create().is_ok_and(|output| output.status.success())) {
            return Err(io::Error::other(format!("Tansu created no topic: {}", instance.log_tail())));
        }
        Ok(Self { process, instance })
    }

    fn run(&self, command: &IntegrationCommand) -> io::Result<()> {
        let api = ApiClient::new(&self.instance.api()).map_err(io::Error::other)?;
        command.run(&api).map(drop).map_err(io::Error::other)
    }

    fn save(&self, name: &str, settings: &Value) -> io::Result<()> {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, settings.to_string())?;
        self.run(&IntegrationCommand::Set { name: name.to_owned(), file: file.path().to_owned() })?;
        self.wait_delivered(name, 0)
    }

    /// Waits until an integration runs, and its target has confirmed this number of messages.
    fn wait_delivered(&self, name: &str, count: u64) -> io::Result<()> {
        let (mut seen, mut seen_at) = (None, Instant::now());
        loop {
            let (_, text) =
                http::get(&self.instance.api(), &format!("/api/v1/integrations/{name}/status"), TIMEOUT)?;
            let status: Value = serde_json::from_str(&text)?;
            let delivered = status["messages"]["delivered"].as_u64();
            if status["state"] == "running" && delivered >= Some(count) {
                return Ok(());
            }
            if delivered != seen {
                (seen, seen_at) = (delivered, Instant::now());
            } else if seen_at.elapsed() > TIMEOUT {
                return Err(io::Error::other(format!("the integration makes no progress: {text}")));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn load(&self, args: &BenchArgs, workload: &Workload) -> LoadArgs {
        LoadArgs { pid: vec![self.process.pid()], ..args.load(workload, self.instance.address()) }
    }
}

/// Runs one round of a workload with integrations.
pub(super) fn measure(
    args: &BenchArgs,
    workload: &Workload,
    setup: IntegrationSetup,
    launcher: &Launcher,
) -> io::Result<Figures> {
    let node = Server::holdfast(args, launcher, &[])?;
    let load = node.load(args, workload);
    let forward = |settings: Value| {
        node.save(NAME, &settings)?;
        load::forward(&load, false, |count| node.wait_delivered(NAME, count))
    };
    match setup {
        IntegrationSetup::Http { messages_max } => {
            let sink = HttpSink::start()?;
            let (url, batch) = (format!("http://{}", sink.address), json!({ "messages_max": messages_max }));
            forward(
                json!({ "kind": "http", "topics": ["load/#"], "url": url, "batch": batch, "concurrency": 16 }),
            )
        }
        IntegrationSetup::Kafka { is_backlog } => {
            let kafka = Server::tansu(args, args.tansu.as_deref().ok_or(io::ErrorKind::NotFound)?)?;
            let servers = [kafka.instance.address().to_string()];
            let settings =
                json!({ "kind": "kafka", "topics": ["load/#"], "servers": servers, "topic": NAME });
            if !is_backlog {
                return forward(settings);
            }
            node.save(NAME, &settings)?;
            node.run(&IntegrationCommand::Pause { name: NAME.to_owned() })?;
            load::forward(&load, true, |count| {
                node.run(&IntegrationCommand::Resume { name: Some(NAME.to_owned()), all: false })?;
                node.wait_delivered(NAME, count)
            })
        }
        IntegrationSetup::Mqtt => {
            let remote = Server::holdfast(args, launcher, &[])?;
            let (server, out) =
                (format!("mqtt://{}", remote.instance.address()), json!([{ "filter": "load/#" }]));
            forward(json!({ "kind": "mqtt", "server": server, "client_id": NAME, "out": out }))
        }
        IntegrationSetup::NotMatching => {
            let with = Server::holdfast(args, launcher, &[])?;
            for (name, filter) in [("a", "other/#"), ("b", "+/alarm"), ("c", "load/+/alarm/#")] {
                with.save(name, &json!({ "kind": "http", "topics": [filter], "url": "http://127.0.0.1:1" }))?;
            }
            compare([load.clone(), with.load(args, workload)], "messages_per_second")
        }
        IntegrationSetup::Events => {
            let with =
                Server::holdfast(args, launcher, &[("HOLDFAST_EVENTS_PUBLISH", "connected,disconnected")])?;
            compare([load.clone(), with.load(args, workload)], "connects_per_second")
        }
    }
}

/// Runs a load without and with a feature in turns, and reports the medians of a rate and of the pairs' ratios.
fn compare(loads: [LoadArgs; 2], rate: &str) -> io::Result<Figures> {
    let loads = loads.map(|load| LoadArgs {
        duration: load.duration / PAIRS as f64,
        warmup: load.duration / (4 * PAIRS) as f64,
        ..load
    });
    let mut pairs = [[0.0; 2]; PAIRS];
    for (number, pair) in pairs.iter_mut().enumerate() {
        for side in [number % 2, 1 - number % 2] {
            pair[side] = loads[side].measure()?.get(rate).unwrap_or_default();
        }
    }
    let median = |of: fn([f64; 2]) -> f64| {
        let mut values = pairs.map(of);
        values.sort_by(f64::total_cmp);
        values[PAIRS / 2 - 1].midpoint(values[PAIRS / 2])
    };
    let mut figures = Figures::default();
    figures.set_round("without_per_second", median(|[without, _]| without));
    figures.set_round("with_per_second", median(|[_, with]| with));
    figures.set_round("with_percent", median(|[without, with]| 100.0 * with / without));
    Ok(figures)
}
