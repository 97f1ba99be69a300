//! A cluster, its time, and the admin API of its nodes.

use std::cell::{RefCell, RefMut};
use std::fmt::Debug;
use std::rc::{Rc, Weak};
use std::time::Duration;

use holdfast_chaos::sim::{ApiRequest, ApiResponse, Exchange, STOP_PHASE, Testbed};
use serde_json::Value;

/// Virtual time after which a wait has failed.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(90);
/// Pause between two questions of a wait.
const POLL: Duration = Duration::from_millis(100);
/// A cluster starts sooner with few groups.
const FEW_GROUPS: &str = "partitions = 4\nsession_groups = 2\n";

pub(crate) const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Something beside the nodes that works in each step, as long as the test keeps it.
pub(crate) trait Actor {
    fn turn(&mut self, testbed: &mut Testbed);
}

type WeakActor = Weak<RefCell<dyn Actor>>;

#[derive(Clone)]
pub(crate) struct Cluster {
    testbed: Rc<RefCell<Testbed>>,
    actors: Rc<RefCell<Vec<WeakActor>>>,
}

/// One node of a cluster. It has the methods of its cluster too.
#[derive(Clone)]
pub(crate) struct Node {
    cluster: Cluster,
    /// Its index in the testbed. Its number is one more.
    pub(crate) at: usize,
}

/// Starts a single node with these settings, which are TOML with dotted keys.
pub(crate) fn node(settings: &str) -> Node {
    let [node] = nodes_with([settings]);
    node
}

/// Starts a cluster whose nodes have the same settings. It has few groups, unless they name `partitions`.
pub(crate) fn nodes<const COUNT: usize>(settings: &str) -> [Node; COUNT] {
    let shape = if settings.contains("partitions") { "" } else { FEW_GROUPS };
    nodes_with([format!("{shape}{settings}").as_str(); COUNT])
}

/// Starts one node for each of these settings.
pub(crate) fn nodes_with<const COUNT: usize>(settings: [&str; COUNT]) -> [Node; COUNT] {
    ready_nodes(Testbed::start(&settings))
}

/// Starts three nodes with few groups. The last one acts as a node without replicas.
pub(crate) fn nodes_and_one_without_replicas(settings: &str) -> [Node; 3] {
    let mut testbed = Testbed::start(&[format!("{FEW_GROUPS}{settings}").as_str(); 3]);
    testbed.kill(2);
    testbed.ignore_local_replicas(2);
    testbed.restart(2);
    ready_nodes(testbed)
}

/// The nodes of a testbed, when all serve.
pub(crate) fn ready_nodes<const COUNT: usize>(testbed: Testbed) -> [Node; COUNT] {
    let cluster = Cluster { testbed: Rc::new(RefCell::new(testbed)), actors: Rc::default() };
    let nodes = std::array::from_fn(|at| Node { cluster: cluster.clone(), at });
    nodes.iter().for_each(Node::wait_until_ready);
    nodes
}

impl Cluster {
    /// For faults of links, clocks and disks. Drop the guard before anything waits.
    pub(crate) fn testbed(&self) -> RefMut<'_, Testbed> {
        self.testbed.borrow_mut()
    }

    /// Lets `actor` work in each step from now on.
    pub(crate) fn add<T: Actor + 'static>(&self, actor: T) -> Rc<RefCell<T>> {
        let actor = Rc::new(RefCell::new(actor));
        self.actors.borrow_mut().push(Rc::downgrade(&actor) as _);
        actor
    }

    /// Time since the start.
    pub(crate) fn now(&self) -> Duration {
        self.testbed().now()
    }

    fn step(&self) {
        let testbed = &mut *self.testbed();
        testbed.step();
        let mut actors = self.actors.borrow_mut();
        actors.retain(|actor| actor.upgrade().map(|actor| actor.borrow_mut().turn(testbed)).is_some());
    }

    /// Lets the time pass.
    pub(crate) fn sleep(&self, time: Duration) {
        let end = self.now() + time;
        while self.now() < end {
            self.step();
        }
    }

    /// Runs until `find` has a result, and asks it after each step. So it must be cheap, and must not wait itself.
    #[track_caller]
    pub(crate) fn wait_for<T>(&self, what: &str, mut find: impl FnMut() -> Option<T>) -> T {
        let end = self.now() + WAIT_MAX;
        loop {
            if let Some(found) = find() {
                return found;
            }
            assert!(self.now() < end, "waited in vain for {what}");
            self.step();
        }
    }

    /// Asks until the answer is good, and returns it.
    #[track_caller]
    pub(crate) fn until<T: Debug>(&self, mut ask: impl FnMut() -> T, is_good: impl Fn(&T) -> bool) -> T {
        let began = self.now();
        loop {
            let answer = ask();
            if is_good(&answer) {
                return answer;
            }
            let waited = self.now() - began;
            assert!(waited < WAIT_MAX, "the last answer was {answer:?}");
            self.sleep(POLL + waited / 10);
        }
    }

    /// Waits for the end of a response.
    #[track_caller]
    pub(crate) fn finish(&self, exchange: &Exchange) -> ApiResponse {
        self.wait_for("a response", || exchange.has_ended().then(|| exchange.response()))
    }
}

impl std::ops::Deref for Node {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl Node {
    /// Sends a request, and does not wait for its response.
    pub(crate) fn begin(&self, request: ApiRequest) -> Exchange {
        self.testbed().request(self.at, request)
    }

    /// The response to a request. It is repeated after 429, because a node takes only some changes in a second.
    #[track_caller]
    pub(crate) fn send(&self, request: &ApiRequest) -> ApiResponse {
        self.until(|| self.finish(&self.begin(request.clone())), |response| response.status != 429)
    }

    /// Status and body of a request. A `body` of null is not sent.
    #[track_caller]
    pub(crate) fn call(&self, method: &'static str, path: &str, body: Value) -> (u16, Value) {
        let request = ApiRequest::new(method, path);
        let response = self.send(&if body.is_null() { request } else { request.json(&body) });
        (response.status, response.json())
    }

    /// The body of a request that has to succeed.
    #[track_caller]
    pub(crate) fn ok(&self, method: &'static str, path: &str, body: Value) -> Value {
        let (status, answer) = self.call(method, path, body);
        assert!((200..300).contains(&status), "{method} {path}: {status} {answer}");
        answer
    }

    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Value {
        self.ok("GET", path, Value::Null)
    }

    #[track_caller]
    pub(crate) fn put(&self, path: &str, body: Value) -> Value {
        self.ok("PUT", path, body)
    }

    #[track_caller]
    pub(crate) fn post(&self, path: &str, body: Value) -> Value {
        self.ok("POST", path, body)
    }

    #[track_caller]
    pub(crate) fn delete(&self, path: &str) -> Value {
        self.ok("DELETE", path, Value::Null)
    }

    /// Gets a path until it succeeds with a good body, and returns that.
    #[track_caller]
    pub(crate) fn get_until(&self, path: &str, is_good: impl Fn(&Value) -> bool) -> Value {
        self.until(|| self.call("GET", path, Value::Null), |(status, body)| *status == 200 && is_good(body)).1
    }

    /// The items of all pages of a list.
    #[track_caller]
    pub(crate) fn all_items(&self, path: &str) -> Vec<Value> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let mut page = self.get(path);
        let mut items = Vec::new();
        loop {
            items.extend(page["items"].as_array().expect("a list").iter().cloned());
            let Some(cursor) = page["next_cursor"].as_str() else { return items };
            page = self.get(&format!("{path}{separator}cursor={cursor}"));
        }
    }

    #[track_caller]
    pub(crate) fn wait_until_ready(&self) {
        self.wait_for("a lease", || self.testbed().is_serving(self.at).then_some(()));
        self.get_until("/readyz", |_| true);
    }

    pub(crate) fn kill(&self) {
        self.testbed().kill(self.at);
    }

    /// Stops it as SIGTERM does.
    pub(crate) fn stop(&self) {
        self.wait_for("the end of the integrations", || {
            self.testbed().stop_integrations(self.at).then_some(())
        });
        self.testbed().hand_over(self.at);
        self.sleep(STOP_PHASE);
        self.testbed().stop_workers(self.at);
        self.sleep(STOP_PHASE);
        self.testbed().exit(self.at);
    }

    /// Starts it after its end, and waits until it serves.
    #[track_caller]
    pub(crate) fn start(&self) {
        self.testbed().restart(self.at);
        self.wait_until_ready();
    }
}
