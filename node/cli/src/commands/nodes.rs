//! Commands that change nodes and their replicas. `drain` and `remove` wait until the action is complete.

use std::time::{Duration, Instant};

use holdfast_node_api::answer::{Cluster, Drain, Node, NodeState, ReplicaState};
use holdfast_node_api::format::{counted, printable};
use ureq::http::Method;

use super::node_names::names;
use super::stop_check;
use crate::client::{ApiClient, CallError};

/// Interval between two requests for the state of the node.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time after which a node reports that another one has fallen silent.
const SILENCE_NOTICED: Duration = Duration::from_millis(2_600);

/// An action that is not complete. The command prints it and ends.
#[derive(Debug, thiserror::Error)]
pub enum NodeActionError {
    /// The action was refused, or the node does not answer.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The action has begun, and takes longer than the time limit.
    #[error("not complete after {} s, and continues in the background; see `holdfast status`. Last state: {state}", wait.as_secs())]
    Late {
        /// The time limit.
        wait: Duration,
        /// Last state of the node.
        state: String,
    },
    /// The hand-over has not begun, because groups have no majority without the node.
    #[error(
        "do not stop node {node}: without it {outage}. Nothing was changed; see `holdfast status`, or hand over anyway with --force"
    )]
    Needed {
        /// Name of the node.
        node: String,
        /// The groups, and the cause.
        outage: String,
    },
    /// Another node has failed during the hand-over.
    #[error(
        "do not stop node {node} yet: it has handed over, but now {outage}. Run the command again when `holdfast status` shows all nodes. \
         If two nodes have handed over at once, restart them one after the other"
    )]
    NeededAfterHandOver {
        /// Name of the node.
        node: String,
        /// The groups that have no majority without it, and the cause.
        outage: String,
    },
}

/// Drains `node` through the node of `api`, and waits until that is complete, for at most `wait`. `report` gets a
/// line for each change. Returns the result for the operator.
///
/// # Errors
/// [`NodeActionError`] if the drain is refused, the node does not answer, or it takes too long.
pub fn drain(
    api: &ApiClient,
    node: u64,
    wait: Duration,
    report: &mut dyn FnMut(&str),
) -> Result<String, NodeActionError> {
    api.call(Method::POST, &format!("/api/v1/cluster/nodes/{node}/drain"))?;
    watch(api, node, wait, report, |node, cluster| drain_result(node?, cluster))
}

/// Says what a drained node keeps, and whether it may be stopped. `None` until its drain is complete.
fn drain_result(node: &Node, cluster: &Cluster) -> Option<String> {
    let drain = Drain::of(node, cluster).filter(|drain| drain.complete)?;
    let Node { id, votes, .. } = *node;
    let name = cluster.name_of(id);
    if votes == 0 {
        return Some(format!("node {name} is drained: it may be stopped, and removed"));
    }
    let kept = if drain.kept_replicas > 0 {
        format!("its {votes} votes stay, as the other nodes are too few for {} replicas", cluster.replicas)
    } else {
        "its vote in the meta group stays, as the other nodes are too few to take it".to_owned()
    };
    let stop = match stop_check::outage_without(cluster, id) {
        Some(outage) => format!("Do not stop it: without it {outage}"),
        None => "It may be stopped for a while".to_owned(),
    };
    Some(format!(
        "node {name} is drained: it leads nothing and serves nobody; {kept}. {stop}; before it is removed another \
         node should join"
    ))
}

/// Names a cause that keeps the votes of a draining node from moving, and that only an operator can end.
fn drain_obstacle(cluster: &Cluster) -> Option<String> {
    let dead = cluster.nodes.iter().find(|node| node.state == NodeState::Dead && !node.placement.replaced);
    if cluster.moves.paused {
        Some("moves are paused".to_owned())
    } else if cluster.moves.unplaceable > 0 {
        Some(format!("no other node can take {}", counted(cluster.moves.unplaceable as u64, "replica")))
    } else {
        dead.map(|node| format!("node {} is down", cluster.name_of(node.id)))
    }
}

/// Checks that all groups keep a majority without the node of `api`. Then lets it give up its leaders, and waits until that is
/// complete, for at most `wait`. `report` gets a line for each change. Returns the result for the operator.
///
/// # Errors
/// [`NodeActionError`] if the cluster needs the node, the node does not answer, or it takes too long.
pub fn hand_over(
    api: &ApiClient,
    wait: Duration,
    report: &mut dyn FnMut(&str),
) -> Result<String, NodeActionError> {
    let cluster: Cluster = api.get("/api/v1/cluster")?;
    if stop_check::is_exempt(&cluster) {
        return force_hand_over(api, wait, report);
    }
    let node = cluster.name_of(cluster.node_id);
    // A node that has died just now still looks alive, and a hand-over cannot be undone.
    std::thread::sleep(SILENCE_NOTICED);
    if let Some(outage) = stop_check::outage(&api.get("/api/v1/cluster")?) {
        return Err(NodeActionError::Needed { node, outage });
    }
    match give_up_leaders(api, cluster.node_id, wait, report)? {
        None => Ok(with_start_fault(format!("node {node} may be stopped"), &cluster)),
        Some(outage) => Err(NodeActionError::NeededAfterHandOver { node, outage }),
    }
}

/// As [`hand_over`], also if groups stop without the node.
///
/// # Errors
/// [`NodeActionError`] if the node does not answer, or it takes too long.
pub(crate) fn force_hand_over(
    api: &ApiClient,
    wait: Duration,
    report: &mut dyn FnMut(&str),
) -> Result<String, NodeActionError> {
    let cluster: Cluster = api.get("/api/v1/cluster")?;
    let node = cluster.name_of(cluster.node_id);
    let result = match give_up_leaders(api, cluster.node_id, wait, report)? {
        None => format!("node {node} may be stopped"),
        Some(outage) => {
            format!("node {node} has given up the leaders that others can take, but without it {outage}")
        }
    };
    Ok(with_start_fault(result, &cluster))
}

/// Adds why the node would not start again. That is no refusal: its files may be meant for a newer version, or it may stop for
/// good, and `--force` would also skip the check of the majority.
fn with_start_fault(result: String, cluster: &Cluster) -> String {
    match cluster.start_faults.iter().find(|fault| fault.node == cluster.node_id) {
        Some(fault) => format!("{result}\nit could not start again as it is: {}", printable(&fault.cause)),
        None => result,
    }
}

/// Returns what would stop without the node afterwards.
fn give_up_leaders(
    api: &ApiClient,
    node: u64,
    wait: Duration,
    report: &mut dyn FnMut(&str),
) -> Result<Option<String>, NodeActionError> {
    let began = Instant::now();
    api.call(Method::POST, "/api/v1/cluster/hand-over")?;
    watch(api, node, wait, report, |_, cluster| (!stop_check::has_leaders_to_give(cluster)).then_some(()))?;
    wait_for_balancers(api, wait.saturating_sub(began.elapsed()), report)?;
    Ok(stop_check::outage(&api.get("/api/v1/cluster")?))
}

/// Waits until no load balancer sends clients to the node. One that checks too seldom is only mentioned.
fn wait_for_balancers(
    api: &ApiClient,
    wait: Duration,
    report: &mut dyn FnMut(&str),
) -> Result<(), CallError> {
    let has_balancers = || {
        let cluster: serde_json::Value = api.get("/api/v1/cluster")?;
        Ok::<_, CallError>(cluster["balancers"].as_u64().is_some_and(|count| count > 0))
    };
    let end = Instant::now() + wait;
    if has_balancers()? {
        report("waiting until the load balancers have seen that the node is not ready");
    }
    while has_balancers()? {
        if Instant::now() > end {
            report("a load balancer may still send clients to the node; a longer --wait would cover it");
            break;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Makes a drained node a full member again. Returns the result for the operator.
///
/// # Errors
/// [`NodeActionError`] if it is refused, or the node does not answer.
pub fn undrain(api: &ApiClient, node: u64) -> Result<String, NodeActionError> {
    api.call(Method::DELETE, &format!("/api/v1/cluster/nodes/{node}/drain"))?;
    Ok(format!("node {} is a full member again", names(api).of(node)))
}

/// Lets other nodes take the replicas of the dead `node`. Returns the result for the operator.
///
/// # Errors
/// [`NodeActionError`] if it is refused, or the node of `api` does not answer. The same for the next two functions.
pub fn replace(api: &ApiClient, node: u64) -> Result<String, NodeActionError> {
    api.call(Method::POST, &format!("/api/v1/cluster/nodes/{node}/replace"))?;
    let name = names(api).of(node);
    Ok(format!("other nodes take the replicas of node {name}, as far as they can; see `holdfast status`"))
}

/// Begins the maintenance of `node`, or ends it without `length`. Returns the result for the operator.
pub(crate) fn maintain(
    api: &ApiClient,
    node: u64,
    length: Option<Duration>,
) -> Result<String, NodeActionError> {
    let path = format!("/api/v1/cluster/nodes/{node}/maintenance");
    let name = names(api).of(node);
    let Some(seconds) = length.map(|length| length.as_secs()) else {
        api.call(Method::DELETE, &path)?;
        return Ok(format!("the maintenance of node {name} has ended"));
    };
    api.call(Method::POST, &format!("{path}?seconds={seconds}"))?;
    Ok(format!(
        "node {name} may be stopped for {}: it is not replaced meanwhile",
        holdfast_node_api::format::duration(seconds)
    ))
}

/// Pauses the moves of replicas, or resumes them. Returns the result for the operator.
pub fn pause_moves(api: &ApiClient, paused: bool) -> Result<String, NodeActionError> {
    api.call(
        Method::POST,
        if paused { "/api/v1/cluster/moves/pause" } else { "/api/v1/cluster/moves/resume" },
    )?;
    Ok(if paused {
        "moves are paused: running moves finish, and no new ones start"
    } else {
        "moves are resumed"
    }
    .to_owned())
}

/// Removes `node`, and waits until no group has a replica on it and other nodes vote in its place. Parameters and result are as
/// for [`drain`]. `force`: also if the node is alive or still votes.
///
/// # Errors
/// [`NodeActionError`] if the removal is refused, the node does not answer, or it takes too long.
pub fn remove(
    api: &ApiClient,
    node: u64,
    force: bool,
    wait: Duration,
    report: &mut dyn FnMut(&str),
) -> Result<String, NodeActionError> {
    // Afterwards the cluster no longer shows its address.
    let name = names(api).of(node);
    api.call(Method::DELETE, &format!("/api/v1/cluster/nodes/{node}?force={force}"))?;
    let began = Instant::now();
    let removed = watch(api, node, wait, report, |seen, cluster| {
        seen.is_none().then(|| removal_result(&name, cluster))
    })?;
    let mut reported = 0;
    loop {
        let cluster: Cluster = api.get("/api/v1/cluster")?;
        let lacking = groups_lacking_votes(&cluster);
        let state =
            format!("a vote is missing in {}, so no other node may stop", counted(lacking as u64, "group"));
        if lacking == 0 {
            return Ok(removed);
        }
        if cluster.moves.paused || cluster.moves.unplaceable >= lacking {
            return Ok(format!("{removed}\n{state}; see `holdfast status`"));
        }
        if began.elapsed() > wait {
            return Err(NodeActionError::Late { wait, state });
        }
        if std::mem::replace(&mut reported, lacking) != lacking {
            report(&state);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn removal_result(node: &str, cluster: &Cluster) -> String {
    let removed = format!("node {node} is removed; its number and its directory are never used again");
    if cluster.link_trust.iter().all(|trust| trust.keys.is_empty()) {
        return removed;
    }
    format!(
        "{removed}\nits machine still has the link key, and can join as a new node until you replace that key"
    )
}

/// Number of groups that would survive more failures with the votes that the running nodes can give them.
fn groups_lacking_votes(cluster: &Cluster) -> usize {
    let runs = |node: &&Node| {
        matches!(node.state, NodeState::Alive | NodeState::Joining) && !node.placement.unreachable
    };
    let possible = cluster.nodes.iter().filter(runs).count().min(cluster.replicas as usize);
    let failures_survived = |voters: usize| voters.saturating_sub(1) / 2;
    let groups = cluster.session_groups.iter().chain(&cluster.meta_group).map(|group| &group.replicas);
    groups
        .chain(cluster.partitions.iter().map(|partition| &partition.replicas))
        .map(|replicas| replicas.iter().filter(|replica| replica.state != ReplicaState::Learner).count())
        .filter(|voters| failures_survived(*voters) < failures_survived(possible))
        .count()
}

/// Waits until `done` returns a result. It gets the node and the cluster.
fn watch<T>(
    api: &ApiClient,
    number: u64,
    wait: Duration,
    report: &mut dyn FnMut(&str),
    done: impl Fn(Option<&Node>, &Cluster) -> Option<T>,
) -> Result<T, NodeActionError> {
    let end = Instant::now() + wait;
    let mut state = String::new();
    loop {
        let seen: Cluster = api.get("/api/v1/cluster")?;
        let node = seen.nodes.iter().find(|node| node.id == number);
        if let Some(result) = done(node, &seen) {
            return Ok(result);
        }
        if let Some(node) = node {
            let mut now = format!(
                "node {} is {}: leads {}, votes in {}, keeps {} replicas",
                seen.name_of(number),
                super::status::name(node.state),
                node.leads,
                node.votes,
                node.replicas
            );
            if let Some(obstacle) = drain_obstacle(&seen).filter(|_| node.state == NodeState::Draining) {
                now = format!("{now}; {obstacle}");
            }
            if now != state {
                report(&now);
                state = now;
            }
        }
        if Instant::now() > end {
            return Err(NodeActionError::Late { wait, state });
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
