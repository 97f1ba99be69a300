//! The operator's commands, as `holdfast` runs them against the admin API: ask for the harm, say yes or no, make the change.
//!
//! Several run at once, each at any node that serves, and that node may be killed meanwhile. Those with one subject run in their order.
//!
//! Invariant: a change of a stored resource names the version that it replaces, so one that arrives late changes nothing.

use std::collections::BTreeSet;

use holdfast_chaos_checkers::history::EventKind;
use holdfast_chaos_net::seed::Seed;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::questions::serving_hosts;
use crate::sim::exchange::{ApiRequest, ApiResponse, Exchange};
use crate::sim::host::Presence;
use crate::sim::ledger::Condition;
use crate::sim::world::World;

/// Commands that run at once, at most.
const RUNNING_MAX: usize = 4;
/// Time after which the operator gives a request up, in microseconds.
const ANSWER_MICROS_MAX: u64 = 6_000_000;
/// Pause after a failure, in microseconds.
const PAUSE_MICROS: u64 = 50_000;
/// In a storm, the node of one change in this many is killed.
const KILL_EVERY: u64 = 12;
/// Longest time from the change to that kill, in microseconds.
const KILL_MICROS_MAX: u64 = 150_000;

/// What follows a change that has failed, and may still take effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Repeat {
    /// It is repeated with the version that the resource has then.
    #[default]
    WithVersion,
    AsItIs,
    Never,
}

/// What the operator does with the response to a change that has succeeded.
type OnSuccess = Box<dyn FnOnce(&mut World, &Value)>;

#[derive(Default)]
pub(super) struct Command {
    method: &'static str,
    path: String,
    /// A string is sent as text.
    body: Value,
    pub(super) subject: String,
    pub(super) repeat: Repeat,
    /// Whether the operator asks for its harm first.
    pub(super) asks: bool,
    /// The index of the only node that may get it.
    pub(super) host: Option<usize>,
    /// Conditions that may hold from when it is sent.
    pub(super) begins: Vec<Condition>,
    /// The receiver that loses messages by it as a side effect. That needs a yes.
    pub(super) harms: Option<String>,
    /// Conditions that have ended when all nodes have confirmed it.
    pub(super) ends: Vec<Condition>,
    pub(super) on_success: Option<OnSuccess>,
}

impl Command {
    /// Saves or removes a stored resource.
    pub(super) fn change(method: &'static str, path: String, body: Value) -> Self {
        Self { method, subject: path.clone(), path, body, asks: true, ..Self::default() }
    }

    /// A request that is sent once.
    pub(super) fn action(method: &'static str, path: String, body: Value) -> Self {
        Self { repeat: Repeat::Never, ..Self::change(method, path, body) }
    }

    /// The same, repeated until it is answered.
    pub(super) fn repeated(self) -> Self {
        Self { repeat: Repeat::AsItIs, ..self }
    }

    /// The same without a question for the harm.
    pub(super) fn unasked(self) -> Self {
        Self { asks: false, ..self }
    }

    pub(super) fn harm_request(&self) -> ApiRequest {
        let mut planned = json!({ "method": self.method, "path": self.path });
        if !self.body.is_null() {
            planned["body"] = self.body.clone();
        }
        ApiRequest::new("POST", "harm").json(&json!({ "request": planned }))
    }

    fn request(&self) -> ApiRequest {
        let request = ApiRequest::new(self.method, &self.path);
        match &self.body {
            Value::Null => request,
            Value::String(text) => request.body("application/x-ndjson", text.as_str()),
            body => request.json(body),
        }
    }
}

/// A name as a part of a path or query.
pub(super) fn encoded(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Harm,
    Version,
    Change,
}

struct Running {
    command: Command,
    step: Step,
    /// The request of the step, and the index of its node.
    open: Option<(Exchange, usize)>,
    /// When the open request is given up, or else when the next one is sent. In microseconds.
    deadline: u64,
    /// Whether the open request creates a resource.
    creates: bool,
}

pub(super) struct Commands {
    seed: Seed,
    waiting: Vec<Command>,
    running: Vec<Running>,
    /// The index of a node that is to be killed, and the time.
    kill: Option<(usize, u64)>,
    /// Whether a storm goes on, so that nodes are killed and the operator may say no.
    pub(super) is_stormy: bool,
    /// The resources whose creation may still take effect. It has no version to name, so it would undo a removal.
    created_late: BTreeSet<String>,
}

impl Commands {
    pub(super) fn new(seed: Seed) -> Self {
        let created_late = BTreeSet::new();
        Self { seed, waiting: Vec::new(), running: Vec::new(), kill: None, is_stormy: false, created_late }
    }

    pub(super) fn push(&mut self, command: Command) {
        self.waiting.push(command);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }

    /// Whether a command with this subject is not finished.
    pub(super) fn has(&self, subject: &str) -> bool {
        let mut all = self.waiting.iter().chain(self.running.iter().map(|running| &running.command));
        all.any(|command| command.subject == subject)
    }

    pub(super) fn may_be_created_late(&self, path: &str) -> bool {
        self.created_late.contains(path)
    }

    /// Takes the responses, and sends the requests that are due.
    pub(super) fn advance(&mut self, world: &mut World) {
        if let Some((host, _)) = self.kill.take_if(|(_, at)| world.now() >= *at)
            && self.is_stormy
            && world.hosts[host].node.is_some()
        {
            world.counts.add("nodes killed in a route");
            world.crash(host);
        }
        self.start_next();
        for mut running in std::mem::take(&mut self.running) {
            if self.goes_on(world, &mut running) {
                self.running.push(running);
            }
        }
    }

    fn start_next(&mut self) {
        let is_free =
            |command: &Command| self.running.iter().all(|one| one.command.subject != command.subject);
        let Some(at) = self.waiting.iter().position(is_free).filter(|_| self.running.len() < RUNNING_MAX)
        else {
            return;
        };
        let command = self.waiting.remove(at);
        let step = if command.asks { Step::Harm } else { first_step_of_change(&command) };
        self.running.push(Running { command, step, open: None, deadline: 0, creates: false });
    }

    /// Returns false when the command has ended.
    fn goes_on(&mut self, world: &mut World, running: &mut Running) -> bool {
        let is_due = world.now() >= running.deadline;
        let Some((exchange, host)) = running.open.take_if(|(exchange, _)| exchange.has_ended() || is_due)
        else {
            let has_lost_its_node =
                running.command.host.is_some_and(|host| world.hosts[host].presence == Presence::Lost);
            if has_lost_its_node {
                return false;
            }
            if is_due {
                self.begin_step(world, running);
            }
            return true;
        };
        let response = exchange.response();
        tracing::debug!(
            "{:?} of {}: {} {}",
            running.step,
            running.command.path,
            response.status,
            response.text()
        );
        running.deadline = world.now() + PAUSE_MICROS;
        match running.step {
            Step::Harm => self.harm_stated(world, running, &response),
            Step::Version => {
                self.version_read(world, running, &response, host);
                true
            }
            Step::Change => self.change_answered(world, running, &response),
        }
    }

    fn begin_step(&mut self, world: &mut World, running: &mut Running) {
        let mut hosts = serving_hosts(world);
        hosts.retain(|host| running.command.host.is_none_or(|only| only == *host));
        let Some(&host) = hosts.get(self.seed.below(hosts.len().max(1) as u64) as usize) else { return };
        let request = match running.step {
            Step::Harm => {
                if let Some(receiver) = running.command.harms.clone() {
                    let now = world.recorder.at();
                    world.recorder.ledger.begin(Condition::Asked(receiver), now);
                }
                running.command.harm_request()
            }
            Step::Version => ApiRequest::new("GET", &running.command.path),
            Step::Change => return self.send_change(world, running, running.command.request(), host),
        };
        running.send(world, request, host);
    }

    fn harm_stated(&mut self, world: &mut World, running: &mut Running, response: &ApiResponse) -> bool {
        // With 400 the change is refused too, and its own response says why.
        if !response.is_success() && response.status != 400 {
            return true;
        }
        let needs_yes = response.json()["needs_confirmation"] == true;
        let command = &mut running.command;
        if needs_yes && self.is_stormy && self.seed.below(4) == 0 {
            world.counts.add("harms that the operator has declined");
            return false;
        }
        if needs_yes {
            world.counts.add("harms that the operator has confirmed");
        }
        let condition = if needs_yes { Condition::Withdrawn } else { Condition::Slipped };
        command.begins.extend(command.harms.take().map(condition));
        running.step = first_step_of_change(command);
        running.deadline = 0;
        true
    }

    fn version_read(
        &mut self,
        world: &mut World,
        running: &mut Running,
        response: &ApiResponse,
        host: usize,
    ) {
        let request = running.command.request();
        let version = response.headers.get("etag").and_then(|version| version.to_str().ok());
        running.creates = response.status == 404 && running.command.method == "PUT";
        let request = match (response.status, version) {
            (200, Some(version)) => request.header("if-match", version),
            (404, _) => request.header("if-none-match", "*"),
            (200, None) => return world.failures.push(format!("{} has no ETag", running.command.path)),
            _ => return,
        };
        if world.hosts[host].node.is_some() {
            running.step = Step::Change;
            self.send_change(world, running, request, host);
        }
    }

    fn send_change(&mut self, world: &mut World, running: &mut Running, request: ApiRequest, host: usize) {
        let now = world.recorder.record(EventKind::Struck(format!("at node {}: {request}", host + 1)));
        for condition in &running.command.begins {
            world.recorder.ledger.begin(condition.clone(), now);
        }
        let is_changing_elsewhere = |other: &Running| {
            other.step == Step::Change && other.open.as_ref().is_some_and(|(_, at)| *at != host)
        };
        if self.is_stormy && self.running.iter().any(is_changing_elsewhere) {
            world.counts.add("changes beside one at another node");
        }
        if self.is_stormy && self.seed.below(KILL_EVERY) == 0 {
            self.kill = Some((host, world.now() + self.seed.below(KILL_MICROS_MAX)));
        }
        running.send(world, request, host);
    }

    fn change_answered(&mut self, world: &mut World, running: &mut Running, response: &ApiResponse) -> bool {
        let command = &mut running.command;
        let body = response.json();
        let is_pending = body["pending"].as_array().is_some_and(|nodes| !nodes.is_empty());
        let is_partial = body["failed"].as_u64().is_some_and(|lines| lines > 0);
        let is_removed = response.status == 404 && command.method == "DELETE";
        if response.is_success() && !is_pending && !is_partial || is_removed {
            world.counts.add("commands that have succeeded");
            let now = world.recorder.record(EventKind::Struck(format!("{} is confirmed", command.path)));
            command.ends.iter().for_each(|condition| world.recorder.ledger.end(condition, now));
            command.on_success.take().into_iter().for_each(|on_success| on_success(world, &body));
            return false;
        }
        match response.status {
            // What it concerns is missing, or is in a state that does not allow it.
            404 | 409 => return false,
            0 | 200..300 | 408 | 412 | 429 | 503 => {}
            status => world.failures.push(format!("{}: {status} {body}", command.request())),
        }
        if running.creates {
            self.created_late.insert(command.path.clone());
        }
        running.step = first_step_of_change(command);
        command.repeat != Repeat::Never
    }
}

impl Running {
    fn send(&mut self, world: &World, request: ApiRequest, host: usize) {
        self.open = world.hosts[host].node.as_ref().map(|node| (node.request(request), host));
        self.deadline = world.now() + ANSWER_MICROS_MAX;
    }
}

fn first_step_of_change(command: &Command) -> Step {
    if command.repeat == Repeat::WithVersion { Step::Version } else { Step::Change }
}
