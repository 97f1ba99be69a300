//! A shared subscription of `jobs/#` on three nodes, with workers that crash, hang and come back.

use std::fmt::Debug;
use std::time::Duration;

use serde_json::{Value, json};

use super::nodes::Nodes;
use crate::helpers::answers::{finding, list, text};
use crate::helpers::client::{Client, Connect};
use crate::helpers::cluster::{Node, WAIT_MAX};
use crate::helpers::packets::{Message, PUBACK, PUBREC, message};

const SETTINGS: &str = r#"
partitions = 3
session_groups = 2
mqtt.shared_strategies = ["keyed=hash_clientid"]
"#;
/// Time between two looks of the workers at their connections.
const WORK_STEP: Duration = Duration::from_millis(10);
/// Time after which a worker is back. It stays below the limit on connects of one client id.
const RESTART: Duration = Duration::from_millis(250);
const PAYLOAD_FORMAT_INVALID: u8 = 0x99;

/// A job has reached a worker.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) member: usize,
    pub(crate) job: String,
    pub(crate) at: Duration,
}

/// It crashes on a job named `crash`, and hangs on `hang`.
struct Worker {
    member: usize,
    state: WorkerState,
    connects: usize,
}

enum WorkerState {
    Working(Client),
    Hanging(Client),
    Down { until: Duration },
}

/// Its workers work only in [`Queue::until`].
pub(crate) struct Queue {
    pub(crate) nodes: Nodes,
    pub(crate) share: &'static str,
    workers: Vec<Worker>,
    attempts: Vec<Attempt>,
    /// The jobs that workers have acknowledged.
    pub(crate) done: Vec<String>,
    /// The members that crash on every job.
    pub(crate) broken: Vec<usize>,
}

impl Queue {
    pub(crate) fn new() -> Self {
        Self::named("crew")
    }

    /// The settings give this one the publisher as its key.
    pub(crate) fn keyed() -> Self {
        Self::named("keyed")
    }

    fn named(share: &'static str) -> Self {
        let nodes = Nodes::start::<3>(SETTINGS);
        Self { nodes, share, workers: Vec::new(), attempts: Vec::new(), done: Vec::new(), broken: Vec::new() }
    }

    pub(crate) fn with_policy(self, policy: Value) -> Self {
        self.nodes[0].put(&format!("shared_policies/{}", self.share), policy);
        self
    }

    pub(crate) fn filter(&self) -> String {
        format!("$share/{}/jobs/#", self.share)
    }

    /// A member with a durable session at a node. The test acknowledges its jobs.
    pub(crate) fn member(&self, member: usize, node: usize) -> Connect {
        self.nodes.nth(node).client(&format!("member-{member}")).durable().manual()
    }

    pub(crate) fn join(&self, member: usize, qos: u8) -> Client {
        self.subscribed(&self.member(member, member), qos)
    }

    pub(crate) fn join_clean(&self, member: usize, qos: u8) -> Client {
        self.subscribed(&self.nodes.nth(member).client(&format!("member-{member}")).manual(), qos)
    }

    pub(crate) fn subscribed(&self, connect: &Connect, qos: u8) -> Client {
        let mut client = connect.connect();
        client.subscribe(&self.filter(), qos);
        client
    }

    /// Lets workers join as these members.
    pub(crate) fn start(&mut self, members: impl IntoIterator<Item = usize>) {
        for member in members {
            self.employ(member, self.join(member, 1));
        }
    }

    /// Lets a worker take over the connection of a member.
    pub(crate) fn employ(&mut self, member: usize, client: Client) {
        self.workers.push(Worker { member, state: WorkerState::Working(client), connects: 0 });
    }

    /// Publishes in one burst, each job to a topic of its own.
    pub(crate) fn publish_as(&self, publisher: &str, jobs: &[impl AsRef<str>]) {
        let mut client = self.nodes[0].client(publisher).connect();
        for job in jobs.iter().map(AsRef::as_ref) {
            client.begin_publish(&message(&format!("jobs/{job}"), job));
        }
        for _ in jobs {
            assert!(client.expect(PUBACK).reason() < 0x80);
        }
        client.disconnect();
    }

    pub(crate) fn publish(&self, jobs: &[impl AsRef<str>]) {
        self.publish_as("", jobs);
    }

    /// Lets the workers work until the answer is good, and returns it.
    #[track_caller]
    pub(crate) fn until<T: Debug>(
        &mut self,
        mut ask: impl FnMut(&Self) -> T,
        is_good: impl Fn(&T) -> bool,
    ) -> T {
        let began = self.nodes[0].now();
        loop {
            let answer = ask(self);
            if is_good(&answer) {
                return answer;
            }
            let waited = self.nodes[0].now() - began;
            assert!(waited < WAIT_MAX, "the last answer was {answer:?}");
            self.work(5 * WORK_STEP + waited / 10);
        }
    }

    fn work(&mut self, time: Duration) {
        let end = self.nodes[0].now() + time;
        while self.nodes[0].now() < end {
            let workers = std::mem::take(&mut self.workers);
            self.workers = workers.into_iter().map(|worker| self.turn_of(worker)).collect();
            self.nodes[0].sleep(WORK_STEP);
        }
    }

    fn turn_of(&mut self, Worker { member, state, mut connects }: Worker) -> Worker {
        let state = match state {
            WorkerState::Working(client) | WorkerState::Hanging(client) if client.is_closed() => self.down(),
            WorkerState::Working(client) => self.serve(member, client),
            WorkerState::Down { until } if until <= self.nodes[0].now() => {
                connects += 1;
                self.member(member, connects).try_connect().map_or_else(|_| self.down(), WorkerState::Working)
            }
            waiting => waiting,
        };
        Worker { member, state, connects }
    }

    fn serve(&mut self, member: usize, mut client: Client) -> WorkerState {
        while let Some(message) = client.try_message() {
            let job = message.text();
            self.attempts.push(Attempt { member, job: job.clone(), at: self.nodes[0].now() });
            if job == "crash" || self.broken.contains(&member) {
                return self.down();
            }
            if job == "hang" {
                return WorkerState::Hanging(client);
            }
            self.done.push(job);
            client.acknowledge(PUBACK, message.packet_id, 0);
        }
        WorkerState::Working(client)
    }

    fn down(&self) -> WorkerState {
        WorkerState::Down { until: self.nodes[0].now() + RESTART }
    }

    #[track_caller]
    pub(crate) fn await_done(&mut self, jobs: &[impl AsRef<str>]) {
        let first_left = |queue: &Self| {
            let done: std::collections::HashSet<&str> = queue.done.iter().map(String::as_str).collect();
            jobs.iter().map(AsRef::as_ref).find(|job| !done.contains(job))
        };
        self.until(first_left, Option::is_none);
    }

    pub(crate) fn attempts(&self, job: &str) -> Vec<Attempt> {
        self.attempts.iter().filter(|attempt| attempt.job == job).cloned().collect()
    }

    /// Null while there is no such subscription.
    pub(crate) fn status(&self) -> Value {
        self.nodes[0].get_until("shared_subscriptions", |_| true)["items"][0].clone()
    }

    /// Waits until the status has all these fields, and returns it.
    #[track_caller]
    pub(crate) fn await_status(&mut self, fields: Value) -> Value {
        let fields = fields.as_object().expect("an object");
        self.until(Self::status, |status| fields.iter().all(|(name, value)| status[name] == *value))
    }

    pub(crate) fn dead_letters(&self) -> Vec<Value> {
        dead_letters(&self.nodes[0], self.share)
    }

    /// Waits for the first dead letter, which has to be the only one.
    #[track_caller]
    pub(crate) fn await_dead_letter(&mut self) -> Value {
        let letters = self.until(Self::dead_letters, |letters| !letters.is_empty());
        assert_eq!(letters.len(), 1, "{letters:?}");
        letters[0].clone()
    }

    /// The same while further jobs come, whose success shows that a failure is no outage. Returns them too.
    #[track_caller]
    pub(crate) fn await_dead_letter_under_load(&mut self, burst: usize) -> (Value, Vec<String>) {
        let mut jobs = Vec::new();
        let publish_and_look = |queue: &Self| {
            let more: Vec<_> =
                (jobs.len()..jobs.len() + burst).map(|number| format!("more-{number}")).collect();
            queue.publish(&more);
            jobs.extend(more);
            queue.dead_letters()
        };
        self.until(publish_and_look, |letters| !letters.is_empty());
        (self.await_dead_letter(), jobs)
    }

    pub(crate) fn retry(&self) -> Value {
        self.nodes[0].post(&format!("shared_dead_letters/{}/retry", self.share), json!({}))
    }

    #[track_caller]
    pub(crate) fn await_finding(&mut self, code: &str) -> Value {
        self.until(|queue| finding(&queue.nodes[1], code), Value::is_object)
    }

    /// Kills the node of the dispatcher, and starts it again.
    pub(crate) fn replace_dispatcher(&self) {
        let node = self.nodes.numbered(&self.status()["node"]);
        node.kill();
        node.start();
        self.nodes.settle();
    }
}

/// The User Properties of each dead letter of a share, as an object.
pub(crate) fn dead_letters(node: &Node, share: &str) -> Vec<Value> {
    let properties = |letter: &Value| {
        let whole = node.get(&format!("messages/{}/{}", letter["partition"], letter["offset"]));
        let pairs = list(&whole["properties"]["user_properties"]).iter();
        Value::Object(pairs.map(|pair| (text(&pair["name"]).to_owned(), pair["value"].clone())).collect())
    };
    node.all_items(&format!("shared_dead_letters/{share}")).iter().map(properties).collect()
}

/// Answers a message with the reason code 0x99.
pub(crate) fn refuse(client: &mut Client, job: &Message) {
    client.acknowledge(if job.qos == 1 { PUBACK } else { PUBREC }, job.packet_id, PAYLOAD_FORMAT_INVALID);
}
