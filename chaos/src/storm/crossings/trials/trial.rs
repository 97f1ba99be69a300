//! The course of one trial.
//!
//! ```text
//! create the receiver -> publish -> (it takes some and holds others) -> trace -> harm -> change -> it returns -> publish -> trace
//! ```
//! Invariant: up to the change, no request is repeated. One that a frozen node carries out late could undo a later one, so the
//! trial is abandoned instead.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::books::Answer;
use holdfast_chaos_net::client::Client;
use holdfast_chaos_net::endpoint::{ClientAccess, Endpoint};
use holdfast_chaos_net::seed::Seed;
use serde::Deserialize;
use serde_json::{Value, json};

use super::super::super::api::{self, escaped};
use super::super::super::context::StormContext;
use super::super::super::nemesis::FILL_DISK;
use super::super::super::side_client::{connect_clean, is_running, publish_once};
use super::super::world::lock;
use super::changes::{Change, Receiver, Request, share_filter};
use super::session::{Connection, PACKET_BYTES_MAX};
use super::target::{MESSAGES_MAX, Response, SharedBooks, Target, TrialBooks};

/// The last level of the topic of a message that a topic rule lets expire after a second.
pub(super) const EXPIRING: &str = "expiring";
const PASSWORD: &str = "the password of a trial";
/// The size of a backlog.
const BACKLOG_MIN: u64 = 12;
const BACKLOG_MAX: u64 = 40;
/// Time in which an idle receiver commits its position, and in which that message expires.
const SETTLE: Duration = Duration::from_millis(1_500);
/// Time for which a trial watches for messages that were announced as given up.
const LINGER: Duration = Duration::from_millis(300);
/// Longest wait for an event after the faults. During them a trial waits without a limit.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The same for the rest of a backlog, once a later message has arrived.
const STRAGGLERS_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Requests for the harm, at most.
const HARM_REQUESTS_MAX: usize = 8;
/// One of this many ordinary messages is traced.
const TRACED: u64 = 4;

/// The result of a trial that was not abandoned.
#[derive(Default)]
pub(super) struct Verdict {
    pub(super) announced: usize,
    /// Traces that were answered.
    pub(super) traces: usize,
    pub(super) violations: Vec<String>,
}

/// The response of `/api/v1/harm`.
#[derive(Default, Deserialize, PartialEq, Eq)]
struct Harm {
    unknown: Vec<String>,
    sessions: u64,
    messages: usize,
    dead_letters: usize,
    messages_are_more: bool,
    needs_confirmation: bool,
}

pub(super) struct Trial<'a> {
    context: &'a StormContext<'a>,
    target: &'a Target,
    calm_since: &'a OnceLock<Instant>,
    /// Whether it has begun after the faults.
    is_calm: bool,
    change: Change,
    number: u64,
    /// The name of its user, client id, share and integration.
    name: String,
    /// The start of its topics.
    topics: String,
    /// The node that gets its changes.
    node: usize,
    books: SharedBooks,
    /// Each message has a topic of its own, so that it can be traced.
    published: BTreeMap<u64, String>,
    /// The messages that never reach the client.
    undeliverable: Vec<u64>,
    /// The sentence of the last trace.
    last_trace: String,
    seed: Seed,
    verdict: Verdict,
}

impl<'a> Trial<'a> {
    pub(super) fn new(
        context: &'a StormContext<'a>,
        target: &'a Target,
        calm_since: &'a OnceLock<Instant>,
        change: Change,
        number: u64,
        mut seed: Seed,
    ) -> Self {
        Self {
            context,
            target,
            calm_since,
            is_calm: calm_since.get().is_some(),
            change,
            number,
            name: format!("trial-{number}"),
            topics: format!("$cross/trial/{number}"),
            node: running_node(context, &mut seed),
            books: target.open_books(number),
            published: BTreeMap::new(),
            undeliverable: Vec::new(),
            last_trace: String::new(),
            seed,
            verdict: Verdict::default(),
        }
    }

    /// Fails with the reason for which the trial is abandoned.
    pub(super) fn run(mut self) -> io::Result<Verdict> {
        let result = self.give_backlog_and_change().map(|harm| {
            let error = self.bring_back(&harm).err();
            self.verdict.violations.extend(error.map(|error| error.to_string()));
        });
        let violations = self.books().account.violations();
        self.verdict.violations.extend(violations);
        self.remove_receiver();
        self.target.close_books(self.number);
        // A storm that ends early has another failure to report.
        if !self.is_running() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        result.map(|()| self.verdict)
    }

    fn give_backlog_and_change(&mut self) -> io::Result<Harm> {
        let began = self.context.now();
        self.create_receiver()?;
        self.publish_backlog()?;
        let Some(request) = self.change.request(&self.name, &self.topics, self.integration()) else {
            self.wait_for("the end of the faults", |trial| trial.calm_since.get().is_some())?;
            return Ok(Harm::default());
        };
        if self.is_calm {
            self.leave_messages_unfinished()?;
        }
        // The messages in flight are among the oldest.
        self.trace_some(if self.is_calm { BACKLOG_MIN } else { 0 });
        let harm = self.harm(&request)?;
        self.send(&format!("{} {}", request.method, request.path), &request.body)?;
        let was_resumed = self.context.times_of(FILL_DISK).iter().any(|time| time.end > began);
        if was_resumed && self.change.receiver() == Receiver::Integration {
            return Err(io::Error::other("another fault has resumed the integration"));
        }
        self.enter(&harm);
        Ok(harm)
    }

    fn create_receiver(&mut self) -> io::Result<()> {
        let name = &self.name;
        if self.change.receiver() == Receiver::Integration {
            if self.change.has_dead_letters() {
                self.books().response = Response::Refuse;
            }
            self.send(&format!("PUT integrations/{name}"), &self.integration())?;
            if !self.is_calm && !self.change.has_dead_letters() {
                self.send(&format!("POST integrations/{name}/pause"), &Value::Null)?;
            }
            return Ok(());
        }
        if self.change == Change::RemoveUser {
            self.send(&format!("PUT access/users/{name}"), &user())?;
        }
        let mut connection = self.connect()?;
        connection.subscribe(&self.filters())?;
        self.leave(connection)
    }

    fn publish_backlog(&mut self) -> io::Result<()> {
        let mut source = self.connect_source()?;
        for _ in 0..BACKLOG_MIN + self.seed.below(BACKLOG_MAX - BACKLOG_MIN + 1) {
            let branch = ['a', 'b'][self.seed.below(2) as usize];
            self.publish(&mut source, &format!("{branch}/{}", self.published.len()), 0)?;
        }
        if self.change == Change::Disconnect {
            for (topic, padding) in [(EXPIRING, 0), ("large", PACKET_BYTES_MAX as usize)] {
                let message = self.publish(&mut source, &format!("b/{topic}"), padding)?;
                self.books().account.excuse(message);
                self.undeliverable.push(message);
            }
            self.context.sleep(SETTLE);
        }
        Ok(())
    }

    /// Lets the client acknowledge some messages and leave with others in flight, or the integration fail.
    fn leave_messages_unfinished(&mut self) -> io::Result<()> {
        if self.change.receiver() == Receiver::Integration {
            let requests = if self.change.has_dead_letters() { self.published.len() } else { 1 };
            return self.wait_for("the requests", |trial| trial.books().failed_requests >= requests);
        }
        let mut connection = self.connect()?;
        connection.accepts = self.seed.below(BACKLOG_MIN / 2) as usize;
        connection.read_until(|connection| connection.held > 0)?;
        self.leave(connection)?;
        let published = self.published.keys().copied();
        let taken: Vec<u64> =
            published.filter(|message| self.books().account.has_received(*message)).collect();
        self.await_traces(taken);
        Ok(())
    }

    /// Asks any node for the harm, until that is known. Unfinished messages may still move, so then two answers have to agree.
    fn harm(&mut self, Request { method, path, body }: &Request) -> io::Result<Harm> {
        let question = json!({ "request": { "method": method, "path": path, "body": body } });
        let mut last = None;
        let mut why = String::new();
        for _ in 0..HARM_REQUESTS_MAX {
            let node = running_node(self.context, &mut self.seed);
            let (status, text) = api::send(self.context, node, "POST harm", &question)?;
            let harm = serde_json::from_str::<Harm>(&text).ok();
            match harm.filter(|harm| harm.unknown.is_empty() && !harm.messages_are_more) {
                Some(harm) if !self.is_calm || last.as_ref() == Some(&harm) => return Ok(harm),
                harm => last = harm,
            }
            why = format!("{status} {text}");
            self.context.sleep(SETTLE);
        }
        Err(io::Error::other(format!("the harm stays unknown: {why}")))
    }

    /// Enters what the change has announced into the books.
    fn enter(&mut self, harm: &Harm) {
        let is_at_stake = |topic: &str| topic.starts_with(self.change.branches_at_stake());
        let at_stake =
            self.published.iter().filter(|(_, topic)| is_at_stake(topic)).map(|(message, _)| *message);
        let count = harm.messages + harm.dead_letters;
        self.books().account.announce(count, at_stake);
        self.verdict.announced = count;
        if count > 0 && self.change.harms_as_side_effect() && !harm.needs_confirmation {
            self.verdict.violations.push(format!("it gives up {count} messages without a question"));
        }
    }

    /// Lets the receiver read again, until it has a new message and all that is still owed. Fails with a violation.
    fn bring_back(&mut self, harm: &Harm) -> io::Result<()> {
        self.await_effect(harm)?;
        let name = &self.name;
        if self.change == Change::RemoveUser {
            api::change(self.context, &format!("PUT access/users/{name}"), &user())?;
        }
        if self.change.removes_integration() {
            api::change(self.context, &format!("PUT integrations/{name}"), &self.integration())?;
        }
        if self.change.receiver() == Receiver::Integration {
            // A request that was under way during the change still fails.
            self.context.sleep(LINGER);
            self.books().response = Response::Accept;
            api::change(self.context, &format!("POST integrations/{name}/resume"), &Value::Null)?;
        }
        let mut later = None;
        let mut caught_up_at = None;
        self.wait_for("a message that is published after the change", |trial| {
            let is_settled = trial.receive(harm, &mut later).unwrap_or(false);
            let has_later = later.is_some_and(|message| trial.books().account.has_received(message));
            let may_be_all = has_later && trial.calm_since.get().is_some();
            // The books will say what is missing.
            is_settled || may_be_all && caught_up_at.get_or_insert(Instant::now()).elapsed() > STRAGGLERS_MAX
        })?;
        if self.is_calm {
            self.await_traces(later.into_iter().collect());
        }
        self.trace_some(0);
        Ok(())
    }

    /// Waits until the session has ended if the harm has said so, and otherwise sees that it has not.
    fn await_effect(&mut self, harm: &Harm) -> io::Result<()> {
        if self.change.receiver() == Receiver::Integration {
            return Ok(());
        }
        let (what, status) = match harm.sessions {
            0 => ("the session, whose end was not announced", 200),
            _ => ("the announced end of the session", 404),
        };
        let session = format!("clients/{}", self.name);
        self.wait_for(what, |trial| trial.get(&session).is_some_and(|(found, _)| found == status))?;
        if self.change != Change::ForgetLastMember {
            return Ok(());
        }
        // A member that joins before the former one has left keeps the subscription alive.
        self.wait_for("the end of the shared subscription", |trial| {
            let Some((200, list)) = trial.get("shared_subscriptions") else { return false };
            list["items"].as_array().is_some_and(|shares| shares.iter().all(|one| one["share"] != trial.name))
        })
    }

    /// One attempt to get all that is owed, with a message that is published now. Returns whether all has arrived.
    fn receive(&mut self, harm: &Harm, later: &mut Option<u64>) -> io::Result<bool> {
        let has_client = self.change.receiver() != Receiver::Integration;
        if self.change == Change::RetryDeadLetters {
            // A retry leaves out those that were retried before.
            api::change(
                self.context,
                &format!("POST integrations/{}/dead_letters/retry", self.name),
                &json!({}),
            )?;
        }
        let mut connection = has_client.then(|| self.connect()).transpose()?;
        if let Some(connection) = &mut connection
            && harm.sessions > 0
        {
            connection.subscribe(&self.filters())?;
        }
        if later.is_none() {
            let mut source = self.connect_source()?;
            *later = Some(self.publish(&mut source, &format!("b/{}", self.published.len()), 0)?);
        }
        let is_settled = || self.books().account.is_settled_below(u64::MAX);
        let Some(mut connection) = connection else {
            let is_settled = is_settled();
            self.context.sleep(LINGER);
            return Ok(is_settled);
        };
        connection.read_until(|_| is_settled())?;
        let until = Instant::now() + LINGER;
        connection.read_until(|_| Instant::now() > until)?;
        connection.disconnect();
        Ok(true)
    }

    fn remove_receiver(&self) {
        let name = &self.name;
        let mut requests = vec![match self.change.receiver() {
            Receiver::Integration => format!("DELETE integrations/{name}"),
            Receiver::Session | Receiver::Share => format!("DELETE clients/{name}?forget=true"),
        }];
        requests.extend((self.change == Change::RemoveUser).then(|| format!("DELETE access/users/{name}")));
        for request in requests.iter().filter(|_| self.is_running()) {
            // What stays only holds its own few messages.
            api::change(self.context, request, &Value::Null).ok();
        }
    }

    /// Traces the undeliverable messages, a part of the others, and the `oldest` ones.
    fn trace_some(&mut self, oldest: u64) {
        let remainder = self.seed.below(TRACED);
        let is_traced = |message: &u64| {
            message % MESSAGES_MAX < oldest
                || message % TRACED == remainder
                || self.undeliverable.contains(message)
        };
        let messages: Vec<u64> = self.published.keys().copied().filter(is_traced).collect();
        for message in messages {
            self.is_traced_as_delivered(message);
        }
    }

    /// Without faults, the trace of a message that a session has acknowledged has to say so soon.
    fn await_traces(&mut self, messages: Vec<u64>) {
        if self.change.receiver() != Receiver::Session {
            return;
        }
        for message in messages {
            let what = format!("a trace that says that message {message} is delivered");
            if let Err(error) = self.wait_for(&what, |trial| trial.is_traced_as_delivered(message)) {
                return self
                    .verdict
                    .violations
                    .push(format!("{error}; the last one said: {}", self.last_trace));
            }
        }
    }

    /// Traces a message, and enters the answer into the books.
    fn is_traced_as_delivered(&mut self, message: u64) -> bool {
        if self.change.receiver() == Receiver::Integration {
            return false;
        }
        let topic = escaped(&format!("{}/{}", self.topics, self.published[&message]));
        let Some((200, trace)) = self.get(&format!("clients/{}/trace?topic={topic}", self.name)) else {
            return false;
        };
        self.verdict.traces += 1;
        self.last_trace = trace["sentence"].to_string();
        let mut steps = trace["steps"].as_array().into_iter().flatten();
        let is_delivered = steps.any(|step| step["step"] == "delivered" && step["passed"] == true);
        if is_delivered {
            self.books().account.trace_as_delivered(message);
        }
        is_delivered
    }

    /// Publishes to a topic below those of the trial, and returns the number of the message.
    fn publish(&mut self, source: &mut Client, topic: &str, padding: usize) -> io::Result<u64> {
        let message = self.number * MESSAGES_MAX + self.published.len() as u64;
        self.published.insert(message, topic.to_owned());
        self.books().account.open(message);
        let payload = message.to_string() + &" ".repeat(padding);
        let is_accepted = publish_once(source, &format!("{}/{topic}", self.topics), payload.as_bytes())?;
        self.books()
            .account
            .answer(message, if is_accepted { Answer::Acknowledged } else { Answer::Refused });
        if is_accepted { Ok(message) } else { Err(io::Error::other("a message is refused")) }
    }

    fn any_endpoint(&mut self) -> Endpoint {
        self.context.node(running_node(self.context, &mut self.seed)).mqtt().clone()
    }

    fn connect_source(&mut self) -> io::Result<Client> {
        let endpoint = self.any_endpoint();
        connect_clean(&endpoint, &format!("{}-source", self.name))
            .ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    fn connect(&mut self) -> io::Result<Connection> {
        let mut endpoint = self.any_endpoint();
        if self.change == Change::RemoveUser {
            endpoint =
                Endpoint::new(endpoint.address, &Arc::new(ClientAccess::of_user(&self.name, PASSWORD)));
        }
        Connection::open(&endpoint, &self.name, &self.books)
    }

    /// Disconnects, and waits until the cluster knows it.
    fn leave(&mut self, connection: Connection) -> io::Result<()> {
        connection.disconnect();
        let session = format!("clients/{}", self.name);
        self.wait_for("the end of the connection", |trial| {
            trial.get(&session).is_some_and(|(_, client)| client["state"] == "disconnected")
        })
    }

    fn filters(&self) -> Vec<String> {
        match self.change.receiver() {
            Receiver::Share => vec![share_filter(&self.name, &self.topics)],
            _ => ['a', 'b'].map(|branch| format!("{}/{branch}/#", self.topics)).into(),
        }
    }

    fn integration(&self) -> Value {
        let retry = json!({ "delay": "200ms", "delay_max": "500ms" });
        json!({ "kind": "http", "topics": self.filters(), "url": self.target.url(), "format": "raw", "retry": retry })
    }

    /// Sends a change once. Fails unless it is in effect on all nodes.
    fn send(&self, request: &str, body: &Value) -> io::Result<()> {
        match api::send(self.context, self.node, request, body)? {
            (200 | 201 | 204, _) => Ok(()),
            // That is the response to a reset which is committed.
            (202, _) if self.change == Change::ResetShare => Ok(()),
            (status, text) => Err(io::Error::other(format!("{request}: {status} {}", text.trim()))),
        }
    }

    /// Status and body of the response of any node.
    fn get(&mut self, path: &str) -> Option<(u16, Value)> {
        let node = running_node(self.context, &mut self.seed);
        let (status, text) = api::send(self.context, node, &format!("GET {path}"), &Value::Null).ok()?;
        Some((status, serde_json::from_str(&text).ok()?))
    }

    fn wait_for(&mut self, what: &str, mut has_happened: impl FnMut(&mut Self) -> bool) -> io::Result<()> {
        let began = Instant::now();
        while !has_happened(self) {
            let is_late = self.calm_since.get().is_some_and(|calm| began.max(*calm).elapsed() > WAIT_MAX);
            if is_late || !self.is_running() {
                return Err(io::Error::other(format!("waited in vain for {what}")));
            }
            self.context.sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn is_running(&self) -> bool {
        is_running(self.context) && !self.context.is_aborted()
    }

    fn books(&self) -> MutexGuard<'_, TrialBooks> {
        lock(&self.books)
    }
}

/// A random member that runs, if there is one. A request to another one would only end the trial.
fn running_node(context: &StormContext<'_>, seed: &mut Seed) -> usize {
    let mut members = context.cluster.members();
    members.retain(|node| context.node(*node).is_up());
    if members.is_empty() {
        return context.random_node(seed);
    }
    members[seed.below(members.len() as u64) as usize]
}

fn user() -> Value {
    json!({ "roles": ["consumer"], "password": PASSWORD })
}
