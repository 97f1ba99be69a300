//! Faults of a simulated cluster: nodes are killed, frozen and isolated, links are slow and break, disks and clocks
//! fail.

use holdfast_chaos_checkers::history::EventKind;
use holdfast_node_base::fault::Fault;

use super::isolation::Isolation;
use super::world::World;

/// Largest error of a wall clock, in milliseconds: some hours.
const JUMP_MS: u64 = 5 * 3_600_000;
/// Limits for the length of a fault, in microseconds. One of them is chosen at random.
const DURATIONS_MICROS: [u64; 4] = [50_000, 600_000, 3_000_000, 10_000_000];
/// Longest sync of a slow disk, in microseconds.
const SLOW_SYNC_MICROS: u64 = 300_000;
/// Longest time of a stalled sync: two leases and a half.
const STALL_MICROS: u64 = 15_000_000;

/// Expected number of each fault in a storm, drawn from the seed. Some storms have faults of one kind only.
pub(super) struct FaultRates {
    steps: u64,
    faults: Vec<(StormFault, u64)>,
    /// One step in this many publishes messages.
    pub(super) publish: u64,
    /// Longest step, in microseconds.
    pub(super) step_micros_max: u64,
}

/// Kind of a fault.
#[derive(Clone, Copy, Debug)]
enum StormFault {
    /// The process is killed, or the power is cut.
    Kill,
    /// All nodes are killed.
    KillAll,
    /// The disk fails after some writes.
    CutWrites,
    FailSync,
    DiskFull,
    SlowDisk,
    StalledDisk,
    /// The process is frozen.
    Freeze,
    /// The wall clock jumps.
    ClockJump,
    /// One node is isolated.
    Isolate,
    /// A minority is isolated, then another one.
    Split,
    /// A link is cut in one direction.
    OneWay,
    /// The links between two nodes are slow.
    SlowLink,
    /// The links between two nodes lose frames.
    Loss,
    /// The links between two nodes duplicate Raft frames.
    Duplicate,
    /// The links between two nodes reorder Raft frames.
    Reorder,
    /// The connection of two nodes breaks.
    Disconnect,
    /// A client disconnects.
    ClientLeaves,
}

const FAULTS: [(StormFault, u64); 18] = [
    (StormFault::Kill, 8),
    (StormFault::KillAll, 1),
    (StormFault::CutWrites, 6),
    (StormFault::FailSync, 3),
    (StormFault::DiskFull, 6),
    (StormFault::SlowDisk, 6),
    (StormFault::Freeze, 6),
    (StormFault::ClockJump, 6),
    (StormFault::Isolate, 6),
    (StormFault::Split, 3),
    (StormFault::OneWay, 6),
    (StormFault::SlowLink, 4),
    (StormFault::Loss, 4),
    (StormFault::Duplicate, 3),
    (StormFault::Reorder, 3),
    (StormFault::Disconnect, 15),
    (StormFault::ClientLeaves, 200),
    (StormFault::StalledDisk, 2),
];

impl FaultRates {
    pub(super) fn draw(world: &mut World, steps: u32) -> FaultRates {
        let full = world.conditions.may_be_full;
        let mut faults = Vec::new();
        for (fault, most) in FAULTS {
            let some = world.seed.below(2) == 0;
            let times = world.seed.below(most + 1);
            if some && times > 0 && (full || !matches!(fault, StormFault::DiskFull)) {
                faults.push((fault, times));
            }
        }
        // Bursts at the rate of single messages would keep each subscriber so far behind that timeouts excuse everything.
        let (publish, step_micros_max) = if world.conditions.has_devices() {
            ([40, 100, 250], [300, 1_000, 2_000])
        } else {
            ([2, 8, 30], [300, 2_000, 5_000])
        };
        FaultRates {
            steps: u64::from(steps),
            faults,
            publish: publish[world.seed.below(3) as usize],
            step_micros_max: step_micros_max[world.seed.below(3) as usize],
        }
    }

    /// Injects the faults of one step.
    pub(super) fn inject(&self, world: &mut World) {
        for (fault, times) in &self.faults {
            if world.seed.below(self.steps) < *times {
                fault.inject(world);
            }
        }
    }
}

impl StormFault {
    fn inject(self, world: &mut World) {
        let nodes = world.hosts.len();
        let one = world.seed.below(nodes as u64) as usize;
        let other = (one + 1 + world.seed.below(nodes as u64 - 1) as usize) % nodes;
        let longest = DURATIONS_MICROS[world.seed.below(4) as usize];
        let micros = world.seed.below(longest);
        let until = world.now() + micros;
        match self {
            StormFault::Kill => world.kill(one, until),
            StormFault::KillAll => (0..nodes).for_each(|at| world.kill(at, until)),
            StormFault::CutWrites | StormFault::FailSync | StormFault::DiskFull | StormFault::SlowDisk => {
                self.inject_disk_fault(world, one)
            }
            StormFault::StalledDisk => world.stall_disk(one),
            StormFault::Freeze => world.freeze(one, until),
            StormFault::ClockJump => world.jump_clock(),
            StormFault::Isolate => world.isolate(1 << one, until),
            StormFault::Split => world.isolate_minorities(micros),
            StormFault::OneWay
            | StormFault::SlowLink
            | StormFault::Loss
            | StormFault::Duplicate
            | StormFault::Reorder
            | StormFault::Disconnect => self.inject_link_fault(world, (one, other), until),
            StormFault::ClientLeaves => {
                let client = world.seed.below(world.clients.len() as u64) as usize;
                super::one_node::disconnect_client(world, client);
            }
        }
    }

    fn inject_disk_fault(self, world: &mut World, node: usize) {
        let disk = std::sync::Arc::clone(&world.hosts[node].environment.disk);
        let what = match self {
            StormFault::CutWrites => {
                let (writes, half) = (world.seed.below(60), world.seed.below(2) == 0);
                disk.fail_after(writes, half);
                world.counts.add("disks that failed after some writes");
                format!("power of node {} goes after {writes} writes", node + 1)
            }
            StormFault::FailSync => {
                disk.fail_sync();
                world.counts.add("failed syncs");
                format!("the next sync of node {} fails", node + 1)
            }
            StormFault::DiskFull => {
                let full = world.seed.below(2) == 0;
                world.set_full(node, full);
                format!("the disk of node {} {}", node + 1, if full { "is full" } else { "has room" })
            }
            _ => {
                let micros = world.seed.below(SLOW_SYNC_MICROS) * world.seed.below(2);
                disk.set_sync_micros(micros);
                if micros > 0 {
                    world.counts.add("slow disks");
                }
                format!("a sync of node {} takes {micros} us", node + 1)
            }
        };
        world.record_fault(what);
    }

    fn inject_link_fault(self, world: &mut World, (one, other): (usize, usize), until: u64) {
        let Some(network) = world.network.clone() else { return };
        let now = world.now();
        let between = format!("nodes {} and {}", one + 1, other + 1);
        let what = match self {
            StormFault::OneWay => {
                network.cut(one, other, until);
                world.counts.add("one-way cuts");
                format!("node {} does not reach node {}", one + 1, other + 1)
            }
            StormFault::SlowLink => {
                let (least, more) = (world.seed.below(300_000), world.seed.below(300_000));
                network.slow_down((one, other), until, (least, more));
                network.slow_down((other, one), until, (least, more));
                world.counts.add("slow links");
                format!("between {between} it takes {least} us and more")
            }
            StormFault::Loss | StormFault::Duplicate | StormFault::Reorder => {
                let often = world.seed.below(300);
                let (odds, what) = match self {
                    StormFault::Loss => ((often, 0, 0), "are lost"),
                    StormFault::Duplicate => ((0, often, 0), "come twice"),
                    _ => ((0, 0, often), "come out of order"),
                };
                network.degrade((one, other), until, odds);
                network.degrade((other, one), until, odds);
                format!("between {between} {often} frames of 1000 {what}")
            }
            _ => {
                network.disconnect(one, other, now);
                world.counts.add("broken connections between nodes");
                return world.record_fault(format!("the connection of {between} breaks"));
            }
        };
        world.counts.cuts += 1;
        let until = until / 1_000;
        world.record_fault(format!("{what}, until {}.{:03} s", until / 1_000, until % 1_000));
    }
}

impl World {
    fn record_fault(&mut self, what: String) {
        self.recorder.record(EventKind::Struck(what));
    }

    fn kill(&mut self, host: usize, until: u64) {
        if self.hosts[host].node.is_some() {
            self.record_fault(format!("node {} is killed", host + 1));
            self.counts.add("killed nodes");
            self.crash(host);
            self.hosts[host].start_at = until;
        }
    }

    pub(super) fn freeze(&mut self, host: usize, until: u64) {
        let Some(network) = self.network.clone() else { return };
        if self.hosts[host].is_running() {
            self.counts.add("frozen nodes");
            self.record_fault(format!("node {} stands still until {} us", host + 1, until));
            self.hosts[host].frozen_until = until;
            network.freeze(host, true);
            self.move_clients_away(host);
        }
    }

    /// The next sync of a node hangs, or its hub, while its workers go on.
    fn stall_disk(&mut self, host: usize) {
        if self.hosts[host].is_running() {
            // Only a hub that hangs for longer than a lease reveals this planted fault. Few seeds in a thousand would draw that.
            let needs_hung_hub = self.hosts[host].config.fault == Some(Fault::IgnoreLease);
            let micros = if needs_hung_hub { STALL_MICROS } else { self.seed.below(STALL_MICROS) };
            let disk = &self.hosts[host].environment.disk;
            if needs_hung_hub || micros.is_multiple_of(3) {
                disk.stall_hub(micros);
            } else {
                disk.stall_next_sync(micros);
            }
            self.counts.add("stalled disks");
            self.record_fault(format!("the disk of node {} hangs for {micros} us", host + 1));
            self.move_clients_away(host);
        }
    }

    /// Half of the clients of a node reconnect elsewhere. The node still receives the bytes that they had sent to it
    /// when it resumes.
    fn move_clients_away(&mut self, host: usize) {
        let there = self.sockets.values().filter(|socket| socket.host == host && !socket.abandoned);
        for client in there.map(|socket| socket.client).collect::<Vec<_>>() {
            if self.seed.below(2) == 0 {
                self.counts.takeovers += 1;
                self.disconnect(client, false, true);
                self.clients[client].reconnect_at = self.now() + self.seed.below(100_000);
            }
        }
    }

    /// Isolates some nodes (one bit each, from the lowest): they reach only each other.
    pub(super) fn isolate(&mut self, some: u64, until: u64) {
        let Some(network) = self.network.clone() else { return };
        let within = |at: usize| some & 1 << at != 0;
        let nodes = self.hosts.len();
        for (from, to) in (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to))) {
            if within(from) != within(to) {
                network.cut(from, to, until);
            }
        }
        self.counts.cuts += 1;
        self.counts.add(if some.count_ones() == 1 { "isolated nodes" } else { "isolated minorities" });
        let numbers: Vec<String> =
            (0..nodes).filter(|at| within(*at)).map(|at| (at + 1).to_string()).collect();
        let until_ms = until / 1_000;
        self.record_fault(format!(
            "of all nodes [{}] are alone, until {}.{:03} s",
            numbers.join(" "),
            until_ms / 1_000,
            until_ms % 1_000
        ));
        if some.count_ones() == 1 {
            self.recorder.record(EventKind::Isolated(some));
        } else {
            self.isolations.minorities.begin(some, &self.hosts);
        }
        self.isolations.begin(Isolation { start: self.now(), end: until, nodes: some });
    }

    /// Isolates a node and breaks its connections, so that it knows of the isolation while it still has a lease.
    pub(super) fn isolate_and_disconnect(&mut self, host: usize, until: u64) {
        self.isolate(1 << host, until);
        let Some(network) = &self.network else { return };
        for other in (0..self.hosts.len()).filter(|other| *other != host) {
            network.disconnect(host, other, self.now());
        }
    }

    /// Schedules the isolation of a minority, and then of others.
    fn isolate_minorities(&mut self, micros: u64) {
        let mut at = self.now();
        for _ in 0..1 + self.seed.below(4) {
            let most = (self.hosts.len() as u64 - 1) / 2;
            let mut some = 0_u64;
            for _ in 0..=self.seed.below(most) {
                some |= 1 << self.seed.below(self.hosts.len() as u64);
            }
            let until = at + micros;
            self.isolations.plan(Isolation { start: at, end: until, nodes: some });
            at = until;
        }
        self.counts.add("partitions that moved");
    }

    /// Fills the disk of a node, or frees it.
    pub(super) fn set_full(&mut self, node: usize, full: bool) {
        let before = self.hosts.iter().any(|host| host.full);
        self.hosts[node].full = full;
        self.hosts[node].environment.disk.set_full(full);
        let after = self.hosts.iter().any(|host| host.full);
        if before != after {
            self.recorder.record(EventKind::Room(!after));
        }
        if full {
            self.counts.add("full disks");
        }
    }

    /// Changes the wall clock of a node. It is always the same node, because most clocks must be right.
    fn jump_clock(&mut self) {
        self.counts.add("clock jumps");
        self.counts.jumps += 1;
        let ms = self.seed.below(2 * JUMP_MS) as i64 - JUMP_MS as i64;
        let host = self.conditions.skewed;
        self.hosts[host].environment.clock.jump(ms);
        self.record_fault(format!("the clock of node {} is {ms} ms off", host + 1));
    }

    /// Resumes frozen nodes and ends isolations when they are due, begins scheduled ones, and updates the network.
    pub(super) fn end_due_faults(&mut self) {
        let now = self.now();
        let Some(network) = &self.network else { return };
        for (at, host) in self.hosts.iter_mut().enumerate() {
            if host.frozen_until > 0 && now >= host.frozen_until {
                host.frozen_until = 0;
                network.freeze(at, false);
                self.owners.extend(at, now);
            }
        }
        network.update(now);
        let lease = self.hosts[0].lease_micros();
        let hosts = &self.hosts;
        self.owners.record_overdue(|at| hosts[at].is_running(), lease, &mut self.recorder);
        for isolation in self.isolations.take_ended(now) {
            self.recorder.record(EventKind::Rejoined(isolation.nodes));
        }
        for nodes in self.isolations.minorities.take_confirmed() {
            self.counts.add("minorities of several voters");
            self.recorder.record(EventKind::Isolated(nodes));
        }
        for isolation in self.isolations.take_due(now) {
            self.isolate(isolation.nodes, isolation.end);
        }
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        let now = self.now();
        if let Some(network) = &self.network {
            network.heal();
        }
        for isolation in self.isolations.end_all() {
            self.recorder.record(EventKind::Rejoined(isolation.nodes));
        }
        for at in 0..self.hosts.len() {
            self.set_full(at, false);
            let host = &mut self.hosts[at];
            if host.frozen_until > now {
                host.frozen_until = now;
            }
            host.start_at = host.start_at.min(now);
            let environment = &host.environment;
            environment.disk.set_sync_micros(0);
            environment.disk.stall_next_sync(0);
            environment.clock.heal();
            if environment.disk.may_fail() {
                // The requested failure has not happened yet.
                self.crash(at);
            }
        }
        for client in &mut self.clients {
            client.reconnect_at = 0;
        }
    }
}
