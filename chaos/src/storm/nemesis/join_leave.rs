//! A blank node joins through the seeds. Later a random member, old or new, is drained, removed and stopped.
//!
//! The next node joins in the slot of the one that left. Clients use a node from the time it serves until it is
//! drained.

use std::io;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use holdfast_chaos_net::seed::Seed;

use super::super::context::StormContext;
use crate::cluster::{Cluster, View};

/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a request is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Time that a removed node has to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn unavailable(cluster: &Cluster) -> Option<String> {
    let Some(binary) = cluster.nodes()[0].binary() else {
        return Some("the nodes are not local processes".to_owned());
    };
    if cluster.nodes().len() == cluster.founders() {
        return Some("a single node cannot be joined".to_owned());
    }
    let mut drain = Command::new(binary);
    drain.args(["drain", "--help"]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let knows = drain.status().is_ok_and(|status| status.success());
    (!knows).then(|| "this version of holdfast has no command `drain`".to_owned())
}

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    join(context, duration)?;
    context.sleep(duration / 2);
    let leaver = context.random_node(seed);
    leave(context, leaver, duration)
}

/// As [`inject`], but the node that leaves is killed and not drained.
pub(super) fn replace(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    join(context, duration)?;
    let index = context.random_node(seed);
    let span = context.begin_fault("replace", (&[index], &[]), format!("node {} is lost", index + 1));
    wait(context, duration, || context.node(index).id().is_some())?;
    context.kill(index)?;
    let removed = remove(context, index, duration);
    context.end_fault(span);
    removed.map_err(|error| io::Error::other(format!("node {} is replaced: {error}", index + 1)))
}

/// Starts a node in the free slot and waits until it serves. Other faults may last as long as `duration`, so the recovery time is
/// added to it.
fn join(context: &StormContext<'_>, duration: Duration) -> io::Result<()> {
    let indexes = 0..context.cluster.nodes().len();
    let Some(index) = indexes.into_iter().find(|index| !context.node(*index).is_member()) else {
        return Err(io::Error::other("all nodes are members already"));
    };
    let node = context.node(index);
    let span = context.begin_fault("join-leave", (&[index], &[]), format!("node {} joins", index + 1));
    node.prepare_join()?;
    node.start()?;
    let joined = wait(context, duration, || node.is_serving());
    context.end_fault(span);
    joined.map_err(|error| {
        let (why, log) = (node.why_not_serving(), node.log_tail());
        io::Error::other(format!("node {} joins: {error}: {why}; end of its log:\n{log}", index + 1))
    })?;
    node.finish_join();
    context.addresses.add(index as u16, node.mqtt().clone());
    Ok(())
}

/// Drains, removes and stops a node.
fn leave(context: &StormContext<'_>, index: usize, duration: Duration) -> io::Result<()> {
    let node = context.node(index);
    let span = context.begin_fault("join-leave", (&[index], &[]), format!("node {} leaves", index + 1));
    let left = wait(context, duration, || node.id().is_some()).and_then(|()| {
        let id = node.id().ok_or(io::ErrorKind::NotFound)?;
        request(context, (index, duration), &format!("POST /api/v1/cluster/nodes/{id}/drain"))?;
        wait(context, duration, || context.view_of_other(index).is_some_and(|view| is_drained(&view, id)))
            .map_err(|error| io::Error::other(format!("drain: {error}")))?;
        remove(context, index, duration)?;
        node.stop(STOP_TIMEOUT)
    });
    context.end_fault(span);
    left.map_err(|error| io::Error::other(format!("node {} leaves: {error}", index + 1)))
}

/// Removes a node from the cluster, and waits until the others no longer list it.
fn remove(context: &StormContext<'_>, index: usize, duration: Duration) -> io::Result<()> {
    let node = context.node(index);
    let id = node.id().ok_or(io::ErrorKind::NotFound)?;
    context.addresses.remove(index as u16);
    // From now on the node may end by itself, and is not started again.
    node.begin_leave();
    request(context, (index, duration), &format!("DELETE /api/v1/cluster/nodes/{id}"))?;
    wait(context, duration, || context.view_of_other(index).is_some_and(|view| !is_listed(&view, id)))
        .map_err(|error| io::Error::other(format!("remove: {error}")))
}

/// Sends a request to the other nodes until one of them accepts it.
fn request(context: &StormContext<'_>, (index, duration): (usize, Duration), what: &str) -> io::Result<()> {
    let mut last = "no node was asked".to_owned();
    let granted = wait(context, duration, || {
        for other in context.other_members(&[index]) {
            match context.node(other).request(what, REQUEST_TIMEOUT) {
                // 404: an earlier request succeeded, but its response was lost.
                Ok((status, _)) if (200..300).contains(&status) || status == 404 => return true,
                Ok((status, body)) => last = format!("node {} returned {status} {}", other + 1, body.trim()),
                Err(error) => last = format!("node {}: {error}", other + 1),
            }
        }
        false
    });
    granted.map_err(|error| io::Error::other(format!("{what}: {error}; {last}")))
}

/// Whether the node has neither votes nor leaders. The remaining nodes are always enough to take its votes.
fn is_drained(view: &View, id: u64) -> bool {
    let mut nodes = view.nodes.iter();
    nodes.any(|node| node.id == id && node.state == "draining" && (node.leads, node.votes) == (0, 0))
}

fn is_listed(view: &View, id: u64) -> bool {
    view.nodes.iter().any(|node| node.id == id)
}

/// Waits until `done` holds: as long as other faults may last, and the recovery time after that. Ends when the storm is
/// aborted.
fn wait(context: &StormContext<'_>, duration: Duration, mut done: impl FnMut() -> bool) -> io::Result<()> {
    let limit = duration + context.recovery_timeout;
    let until = Instant::now() + limit;
    while !done() {
        if context.is_aborted() {
            return Err(io::Error::other("the storm was aborted"));
        }
        if Instant::now() > until {
            return Err(io::Error::other(format!("not within {limit:?}")));
        }
        context.sleep(RETRY_INTERVAL);
    }
    Ok(())
}
