//! A cluster of several processes on loopback addresses.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use super::{Home, Node, PATIENCE, ask, eventually, get};

/// Addresses for the cluster links of the nodes. Their ports were free a moment ago.
///
/// Each test process has a loopback address of its own, so no other test takes the port of a node that is not running.
pub(crate) fn link_addresses(number: usize) -> Vec<String> {
    // A process id has at most 22 bits.
    let host = Ipv4Addr::from_bits(Ipv4Addr::new(127, 64, 0, 0).to_bits() + std::process::id());
    let sockets: Vec<_> = (0..number).map(|_| UdpSocket::bind((host, 0)).expect("a port")).collect();
    let mut addresses: Vec<_> = sockets.iter().map(|socket| socket.local_addr().expect("bound")).collect();
    addresses.sort();
    addresses.iter().map(ToString::to_string).collect()
}

/// A cluster: directories of its nodes, and the running processes.
pub(crate) struct Cluster {
    homes: Vec<Home>,
    pub(crate) links: Vec<String>,
    /// Cluster addresses of the founding nodes.
    seeds: String,
    nodes: Vec<Option<Node>>,
    args: Vec<String>,
}

impl Cluster {
    /// Creates directories and addresses without starting nodes. All nodes get `args`.
    pub(crate) fn new(number: usize, args: &[&str]) -> Self {
        let links = link_addresses(number);
        Self {
            homes: (0..number).map(|_| Home::new()).collect(),
            seeds: links.join(","),
            links,
            nodes: (0..number).map(|_| None).collect(),
            args: args.iter().map(ToString::to_string).collect(),
        }
    }

    /// Starts three nodes with few groups, so that a busy machine is fast enough.
    pub(crate) fn three() -> Self {
        Self::three_with(|_| {})
    }

    /// Like [`Cluster::three`], but prepares the directories first.
    pub(crate) fn three_with(prepare: impl Fn(&Self)) -> Self {
        Self::start_new(3, prepare)
    }

    /// Starts a number of nodes with few groups. `prepare` may change their directories.
    pub(crate) fn start_new(number: usize, prepare: impl Fn(&Self)) -> Self {
        let mut cluster = Self::new(number, &["--partitions", "4"]);
        for home in &cluster.homes {
            home.configure("session_groups = 2\nworkers = 1\n");
        }
        prepare(&cluster);
        cluster.start_all();
        cluster
    }

    pub(crate) fn home(&self, number: usize) -> &Home {
        &self.homes[number]
    }

    pub(crate) fn node(&mut self, number: usize) -> &mut Node {
        self.nodes[number].as_mut().expect("it runs")
    }

    /// The arguments of a node, without its addresses for clients.
    pub(crate) fn args(&self, number: usize) -> Vec<String> {
        let own = ["--seeds", &self.seeds, "--cluster", &self.links[number]].map(str::to_owned);
        own.into_iter().chain(self.args.iter().cloned()).collect()
    }

    /// Adds a node with the same command line, and waits until it serves.
    pub(crate) fn join(&mut self) -> usize {
        let number = self.add();
        self.start(number);
        number
    }

    /// Adds a node without starting it.
    pub(crate) fn add(&mut self) -> usize {
        let number = self.homes.len();
        self.homes.push(Home::new());
        self.homes[number].configure("session_groups = 2\nworkers = 1\n");
        self.links.extend(link_addresses(1));
        self.nodes.push(None);
        number
    }

    /// Gives stopped nodes other addresses. Later starts have the addresses of all nodes as seeds.
    pub(crate) fn change_addresses(&mut self, numbers: &[usize]) {
        for (number, address) in numbers.iter().zip(link_addresses(numbers.len())) {
            self.links[*number] = address;
        }
        self.seeds = self.links.join(",");
    }

    /// Restarts a node with an empty directory.
    pub(crate) fn wipe(&mut self, number: usize) {
        self.homes[number] = Home::new();
        self.homes[number].configure("session_groups = 2\nworkers = 1\n");
        self.start(number);
    }

    /// Waits until a node has ended by itself, and returns its output.
    pub(crate) fn ended(&mut self, number: usize) -> String {
        let mut node = self.nodes[number].take().expect("it runs");
        node.exit();
        node.trace.text()
    }

    pub(crate) fn spawn(&mut self, number: usize) -> &mut Node {
        let args = self.args(number);
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        self.nodes[number] = Some(self.homes[number].spawn(&args));
        self.node(number)
    }

    /// Starts all nodes, and waits until all of them serve.
    pub(crate) fn start_all(&mut self) {
        for number in 0..self.nodes.len() {
            self.spawn(number);
        }
        for number in 0..self.nodes.len() {
            self.wait_ready(number);
        }
    }

    pub(crate) fn wait_ready(&mut self, number: usize) {
        self.node(number).wait_ready();
    }

    pub(crate) fn start(&mut self, number: usize) {
        self.spawn(number);
        self.wait_ready(number);
    }

    /// Kills a node.
    pub(crate) fn kill(&mut self, number: usize) {
        self.nodes[number].take().expect("it runs").kill();
    }

    /// Stops a node gracefully.
    pub(crate) fn stop(&mut self, number: usize) {
        self.nodes[number].take().expect("it runs").stop();
    }

    /// The numbers of the nodes that run.
    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|number| self.nodes[*number].is_some()).collect()
    }

    /// Waits until all nodes agree that each group has its preferred leader, and each node leads its share of the partitions.
    /// Leaders that are spread by chance still move. That drops QoS 0, and leaves a group without a leader for a moment.
    pub(crate) fn wait_preferred_leaders(&mut self) {
        let running = self.running();
        for number in &running {
            eventually("each group has its preferred leader", || {
                let (_, view) = super::request(self.node(*number), "GET", "/api/v1/cluster", "");
                let mut all = ["partitions", "session_groups"]
                    .iter()
                    .flat_map(|kind| view[kind].as_array().expect("groups"));
                all.all(|one| one["leader"].is_u64() && one["leader"] == one["preferred_leader"])
            });
        }
        eventually("leaders are spread", || {
            let views: Vec<Vec<u64>> = running.iter().map(|number| leaders(self.node(*number))).collect();
            let count = |node: u64| views[0].iter().filter(|leader| **leader == node).count();
            let nodes: BTreeSet<u64> = views[0].iter().copied().collect();
            views.iter().all(|view| *view == views[0])
                && !nodes.contains(&0)
                && nodes.len() == running.len()
                && nodes.iter().all(|node| count(*node) >= views[0].len() / running.len())
        });
    }

    /// Waits until no replica has to move, and each group has three, as all running nodes see it.
    pub(crate) fn wait_placed(&mut self) {
        let running = self.running();
        eventually("the replicas are placed", || {
            let views: Vec<_> = running.iter().map(|number| replicas(self.node(*number))).collect();
            let (_, view) = super::request(self.node(running[0]), "GET", "/api/v1/cluster", "");
            let has_share = |node: &serde_json::Value| {
                node["state"] != "alive" || node["disk_low"] == true || node["replicas"].as_u64() > Some(2)
            };
            let nodes = view["nodes"].as_array().expect("nodes");
            // A node that has just joined or returned may be missing or dead in the view.
            nodes.iter().filter(|node| node["state"] == "alive").count() == running.len()
                && nodes.iter().all(has_share)
                && views.iter().all(|view| *view == views[0] && view.iter().all(|nodes| nodes.len() == 3))
                && (view["moves"]["running"] == 0 && view["moves"]["waiting"] == 0)
        });
    }

    /// Waits until all running nodes serve, and all groups have a leader.
    pub(crate) fn wait_well(&mut self) {
        let until = Instant::now() + PATIENCE;
        for number in self.running() {
            loop {
                let text = ask(self.node(number), "/readyz");
                // A node is ready as soon as some groups have a leader.
                if text.starts_with("HTTP/1.1 200")
                    && !ask(self.node(number), "/api/v1/cluster").contains(r#""leader":null"#)
                {
                    break;
                }
                assert!(Instant::now() < until, "node {number} is not well: {text}");
                std::thread::sleep(Duration::from_millis(20));
            }
        }
    }
}

/// Leader of each partition, as a node sees it; 0: none.
pub(crate) fn leaders(node: &Node) -> Vec<u64> {
    let (_, cluster) = super::request(node, "GET", "/api/v1/cluster", "");
    let partitions = cluster["partitions"].as_array().expect("partitions");
    partitions.iter().map(|partition| partition["leader"].as_u64().unwrap_or(0)).collect()
}

/// State of each node as one node sees it: number, state, and the number of groups that it leads, votes in and stores.
pub(crate) fn nodes(node: &Node) -> Vec<(u64, String, [u64; 3])> {
    let text = get(node, "/api/v1/cluster");
    let at = text.find('{').expect("a body");
    let cluster: serde_json::Value = serde_json::from_str(text[at..].trim()).expect("json");
    let number = |value: &serde_json::Value| value.as_u64().expect("a number");
    let nodes = cluster["nodes"].as_array().expect("nodes").iter().map(|node| {
        let counts = ["leads", "votes", "replicas"].map(|field| number(&node[field]));
        (number(&node["id"]), node["state"].as_str().expect("a state").to_owned(), counts)
    });
    nodes.collect()
}

/// The nodes with a replica of each session group and partition, as one node sees it.
pub(crate) fn replicas(node: &Node) -> Vec<BTreeSet<u64>> {
    let (_, cluster) = super::request(node, "GET", "/api/v1/cluster", "");
    let list = |value: &serde_json::Value| value.as_array().expect("a list").clone();
    let groups = [list(&cluster["session_groups"]), list(&cluster["partitions"])].concat();
    let nodes = |group: &serde_json::Value| {
        list(&group["replicas"]).iter().filter_map(|one| one["node"].as_u64()).collect()
    };
    groups.iter().map(nodes).collect()
}
