//! The faults of a storm, one file each. Each fault begins, lasts for a given time, and reverts what it did.

mod clock;
mod disk_full;
mod disk_slow;
mod disk_stall;
mod fill_disk;
mod join_leave;
mod kill;
mod leader_hunt;
mod loaded_links;
mod loss;
mod lossy_link;
mod new_address;
mod old_copy;
mod one_way;
mod partition;
mod pause;
mod pause_all;
mod rolling_restart;
mod slow_link;
mod stampede;
mod thin_link;
mod two_down;

use std::io;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;

use super::context::StormContext;
use crate::cluster::Cluster;

/// Injects the fault for about this long.
type Inject = fn(&StormContext<'_>, &mut Seed, Duration) -> io::Result<()>;

/// Kind of a fault.
#[derive(Clone, Copy)]
pub(super) struct Nemesis {
    /// Name on the command line.
    pub(super) name: &'static str,
    /// Short description for `--help` texts and errors.
    pub(super) description: &'static str,
    /// Reason why the fault cannot be injected into this cluster, if so.
    pub(super) unavailable: fn(&Cluster) -> Option<String>,
    pub(super) inject: Inject,
}

/// All kinds of faults.
pub(super) const ALL: [Nemesis; 20] = [
    Nemesis {
        name: "kill",
        description: "a node is killed with SIGKILL and restarted",
        unavailable: needs_restart,
        inject: kill::inject,
    },
    Nemesis {
        name: "pause",
        description: "a node is frozen and resumed",
        unavailable: needs_pause,
        inject: pause::inject,
    },
    Nemesis {
        name: "partition",
        description: "nodes cannot reach others",
        unavailable: needs_links,
        inject: partition::inject,
    },
    Nemesis {
        name: "one-way",
        description: "links are cut in one direction",
        unavailable: needs_links,
        inject: one_way::inject,
    },
    Nemesis {
        name: "slow-link",
        description: "links have delay, jitter or a low rate",
        unavailable: needs_links,
        inject: slow_link::inject,
    },
    Nemesis {
        name: "loss",
        description: "links lose, duplicate and reorder datagrams",
        unavailable: needs_links,
        inject: loss::inject,
    },
    Nemesis {
        name: "disk-full",
        description: "a disk is full",
        unavailable: needs_injection,
        inject: disk_full::inject,
    },
    Nemesis {
        name: "disk-slow",
        description: "disk syncs are slow",
        unavailable: needs_injection,
        inject: disk_slow::inject,
    },
    Nemesis {
        name: "disk-stall",
        description: "a disk sync hangs for longer than a lease",
        unavailable: needs_injection,
        inject: disk_stall::inject,
    },
    Nemesis {
        name: "clock",
        description: "one wall clock jumps, or all do",
        unavailable: needs_injection,
        inject: clock::inject,
    },
    Nemesis {
        name: "rolling-restart",
        description: "the nodes are restarted one after the other",
        unavailable: needs_restart,
        inject: rolling_restart::inject,
    },
    Nemesis {
        name: "join-leave",
        description: "a node joins, and a node is drained and removed",
        unavailable: join_leave::unavailable,
        inject: join_leave::inject,
    },
    Nemesis {
        name: "leader-hunt",
        description: "the leader of a partition is killed or frozen, then the next one",
        unavailable: needs_leaders,
        inject: leader_hunt::inject,
    },
    Nemesis {
        name: "stampede",
        description: "all clients reconnect at once",
        unavailable: |_| None,
        inject: stampede::inject,
    },
    Nemesis {
        name: "pause-all",
        description: "all nodes are frozen together and resumed",
        unavailable: needs_pause,
        inject: pause_all::inject,
    },
    Nemesis {
        name: "two-down",
        description: "two nodes of at least five are killed together and restarted",
        unavailable: needs_five_nodes,
        inject: two_down::inject,
    },
    Nemesis {
        name: "old-copy",
        description: "a node is started from an old copy of its data directory",
        unavailable: needs_links,
        inject: old_copy::inject,
    },
    Nemesis {
        name: "new-address",
        description: "one node or all return at other addresses",
        unavailable: needs_links,
        inject: new_address::inject,
    },
    Nemesis {
        name: "thin-link",
        description: "nodes have little bandwidth, and a client publishes more",
        unavailable: needs_links,
        inject: thin_link::inject,
    },
    Nemesis {
        name: "lossy-link",
        description: "links have a long round trip and lose up to 5 %",
        unavailable: needs_links,
        inject: lossy_link::inject,
    },
];

/// What an operator does to the nodes in the scenario `crossings`.
const OF_OPERATOR: [Nemesis; 2] = [
    Nemesis {
        name: FILL_DISK,
        description: "paused integrations hold the log until the disks are full",
        unavailable: |_| None,
        inject: fill_disk::inject,
    },
    Nemesis {
        name: "replace",
        description: "a node joins, and a node is killed and removed",
        unavailable: join_leave::unavailable,
        inject: join_leave::replace,
    },
];

/// The faults of the scenario `crossings`. The flood of `thin-link` would fill its small disks.
pub(super) fn of_crossings() -> Vec<Nemesis> {
    ALL.into_iter().filter(|nemesis| nemesis.name != "thin-link").chain(OF_OPERATOR).collect()
}

/// The fault that pauses and resumes all integrations, and needs a small disk.
pub(super) const FILL_DISK: &str = "fill-disk";

/// Faults that need packets of a real size. A storm with one of them has the MTU of Ethernet from its start.
pub(super) const NEED_ETHERNET_MTU: [&str; 2] = ["thin-link", "lossy-link"];

/// Faults that are never paired. Another fault could start their nodes halfway, or hide a node's later state from all others.
/// `replace` needs the one free slot, and `fill-disk` waits for all nodes, which are started only at the end of a round.
pub(super) const UNPAIRED: [&str; 4] = ["old-copy", "new-address", "replace", FILL_DISK];

fn needs_restart(cluster: &Cluster) -> Option<String> {
    let can_all = cluster.nodes().iter().all(|node| node.can_restart());
    (!can_all).then(|| "requires --hook-kill, --hook-start and --hook-stop".to_owned())
}

fn needs_pause(cluster: &Cluster) -> Option<String> {
    let can_all = cluster.nodes().iter().all(|node| node.can_pause());
    (!can_all).then(|| "requires --hook-pause and --hook-resume".to_owned())
}

fn needs_five_nodes(cluster: &Cluster) -> Option<String> {
    if cluster.founders() < 5 { Some("requires five nodes".to_owned()) } else { needs_restart(cluster) }
}

fn needs_leaders(cluster: &Cluster) -> Option<String> {
    if cluster.founders() < 2 {
        return Some("a single node is always the leader".to_owned());
    }
    let blind = cluster.nodes().iter().any(|node| node.api().is_none());
    if blind { Some("requires --http, to find the leader".to_owned()) } else { needs_restart(cluster) }
}

fn needs_links(cluster: &Cluster) -> Option<String> {
    match (cluster.proxy(), cluster.founders()) {
        (Some(_), _) => None,
        (None, 1) => Some("a single node has no links".to_owned()),
        (None, _) => Some("the links do not go through a proxy".to_owned()),
    }
}

fn needs_injection(cluster: &Cluster) -> Option<String> {
    cluster.why_no_injection().map(str::to_owned)
}
