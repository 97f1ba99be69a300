//! What `thin-link` and `lossy-link` share: clients of their own, and the events by which progress is judged.
//!
//! A cluster has to carry these faults without a setback. So a round with only one of them is judged, and a pair is not.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::super::context::StormContext;
use crate::cluster::{Moves, Node, Terms, wait_for_preferred_leaders};
use crate::wait::wait_until;
use crate::workload::link_load::{ClientReport, LinkClient, LinkLoad, Messages};
use holdfast_chaos_checkers::history::{EventKind, ProgressEvent};

/// First level of the topics. Its `$` keeps them from the subscribers of `#`, who know only the storm's own payloads.
pub(super) const ROOT: &str = "$link";
/// The messages of the client beside the load.
pub(super) const SMALL: Messages = Messages {
    root: ROOT,
    topics: 16,
    payload_bytes: 100,
    interval: Some(Duration::from_millis(100)),
    count: None,
};
/// Shortest fault that is judged. It is longer than a lease.
const JUDGED_DURATION_MIN: Duration = Duration::from_secs(8);

/// A fault of links, and its load.
pub(super) struct LinkFault<'a> {
    pub(super) nemesis: &'static str,
    pub(super) words: String,
    /// Nodes whose links are affected.
    pub(super) nodes: &'a [usize],
    /// Node of the client with the load.
    pub(super) publisher: usize,
    pub(super) load: Messages,
}

/// Runs the clients of a fault. `degrade` begins the fault, calls its argument, which waits, and ends the fault.
pub(super) fn inject(
    context: &StormContext<'_>,
    fault: &LinkFault<'_>,
    duration: Duration,
    degrade: impl FnOnce(&dyn Fn()),
) -> io::Result<()> {
    let is_judged = context.is_single_fault.load(Ordering::Relaxed) && settles(context);
    let baseline = is_judged.then(|| Baseline::take(context)).transpose()?;
    let duration = if is_judged { duration.max(JUDGED_DURATION_MIN) } else { duration };
    let words = format!("{}; progress is {}", fault.words, if is_judged { "judged" } else { "not judged" });
    let clients = clients(context, fault);
    let span = context.begin_fault(fault.nemesis, (fault.nodes, &[]), words);
    let (reports, ()) = LinkLoad::during(&clients, |_| degrade(&|| context.sleep(duration)));
    context.end_fault(span);
    match baseline.filter(|_| !context.is_aborted()) {
        Some(baseline) => baseline.record_changes(context, clients.iter().zip(reports)),
        None => Ok(()),
    }
}

fn members<'a>(context: &'a StormContext<'_>) -> Vec<&'a Node> {
    context.cluster.members().into_iter().map(|node| context.node(node)).collect()
}

/// Waits until replicas and leaders no longer move because of earlier faults. Returns false if they still do.
fn settles(context: &StormContext<'_>) -> bool {
    let nodes = members(context);
    let is_placed = || nodes.iter().all(|node| node.view().is_ok_and(|view| view.moves == Moves::default()));
    wait_until(context.recovery_timeout, is_placed)
        && wait_for_preferred_leaders(&nodes, context.recovery_timeout).is_ok()
}

/// The load, a publisher of small messages beside it, and a bystander on each node.
fn clients(context: &StormContext<'_>, fault: &LinkFault<'_>) -> Vec<LinkClient> {
    let client = |role: &str, node: usize, messages| LinkClient {
        name: format!("chaos-{}-{role}-{}", fault.nemesis, node + 1),
        endpoint: context.node(node).mqtt().clone(),
        messages,
    };
    let publishers =
        [client("load", fault.publisher, Some(fault.load)), client("small", fault.publisher, Some(SMALL))];
    let bystanders = context.cluster.members().into_iter().map(|node| client("bystander", node, None));
    publishers.into_iter().chain(bystanders).collect()
}

/// State of the cluster before the fault.
struct Baseline {
    terms: Terms,
    /// By the index of the node.
    lease_ends: Vec<usize>,
}

impl Baseline {
    fn take(context: &StormContext<'_>) -> io::Result<Baseline> {
        let lease_ends = context.cluster.nodes().iter().map(Node::lease_ends).collect();
        Ok(Baseline { terms: Terms::fetch(&members(context))?, lease_ends })
    }

    /// Records what has happened since, for the checker.
    fn record_changes<'a>(
        &self,
        context: &StormContext<'_>,
        reports: impl Iterator<Item = (&'a LinkClient, ClientReport)>,
    ) -> io::Result<()> {
        let after = Baseline::take(context)?;
        let record = |event| context.record(EventKind::Progress(event));
        record(ProgressEvent::Judged(true));
        for (group, _) in after.terms.elections_since(&self.terms) {
            record(ProgressEvent::Elected { group: group.to_owned() });
        }
        for node in (0..self.lease_ends.len()).filter(|node| after.lease_ends[*node] > self.lease_ends[*node])
        {
            record(ProgressEvent::LeaseEnded { node: node as u16 });
        }
        for (client, report) in reports {
            for why in report.closed {
                record(ProgressEvent::Disconnected { client: client.name.clone(), why });
            }
            if client.messages.is_some() {
                // Any amount counts, because the speed depends on the machine.
                record(ProgressEvent::Acknowledged {
                    client: client.name.clone(),
                    bytes: report.acked_bytes,
                    bytes_min: 1,
                });
            }
        }
        record(ProgressEvent::Judged(false));
        Ok(())
    }
}
