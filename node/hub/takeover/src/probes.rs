//! Probes of the nodes that a takeover waits for.
//!
//! Silence is counted in probes and not in time, so a leader that was stalled itself regards nobody as silent.

use std::collections::BTreeMap;
use std::time::Duration;

use super::context::{Context, REPEAT_INTERVAL, Route};
use crate::message::MessageKind;

/// Intervals without an answer after which a node is silent: half a second.
const SILENT_INTERVALS: u32 = 5;
/// Intervals for which a way is used after its last answer. A node that is not connected is silent after as many.
const RECENT_INTERVALS: u32 = 2;
/// Other nodes through which a node is probed.
const RELAYS: usize = 2;

/// Nodes that are probed.
#[derive(Debug, Default)]
pub(super) struct Probes {
    nodes: BTreeMap<u64, ProbedNode>,
}

#[derive(Debug)]
struct ProbedNode {
    next_at: Duration,
    /// Intervals since a takeover has last waited for the node.
    unused: u32,
    /// Intervals since the last answer on the direct way.
    direct_silence: u32,
    /// Intervals since the last answer on any way.
    silence: u32,
    /// The last way through another node on which it has answered.
    relay: Option<Route>,
    acknowledgements: u64,
}

/// Result of the probes of a node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reachability {
    /// A way on which it has answered lately.
    pub(super) route: Option<Route>,
    /// It does not answer on the direct way.
    pub(super) is_cut_off: bool,
    /// It answers on no way.
    pub(super) is_silent: bool,
}

impl Probes {
    /// Begins or continues to probe a node.
    pub(super) fn watch(&mut self, node: u64, cx: &mut Context<'_>) -> Reachability {
        let probed = self.nodes.entry(node).or_insert_with(|| {
            let is_connected = node == cx.own.node || cx.view.connected().contains(&node);
            probe(node, !is_connected, cx);
            ProbedNode {
                next_at: cx.now + REPEAT_INTERVAL,
                unused: 0,
                direct_silence: if is_connected { 0 } else { SILENT_INTERVALS },
                silence: if is_connected { 0 } else { SILENT_INTERVALS - RECENT_INTERVALS },
                relay: None,
                acknowledgements: cx.view.acknowledgements(node),
            }
        });
        probed.unused = 0;
        let direct = (probed.direct_silence <= RECENT_INTERVALS).then_some(Route::direct(node));
        Reachability {
            route: direct.or(probed.relay.filter(|_| probed.silence <= RECENT_INTERVALS)),
            is_cut_off: probed.direct_silence >= SILENT_INTERVALS,
            is_silent: probed.silence >= SILENT_INTERVALS,
        }
    }

    /// A node has answered on this way.
    pub(super) fn answered(&mut self, route: Route) {
        let Some(probed) = self.nodes.get_mut(&route.to) else { return };
        probed.silence = 0;
        if route.is_direct() {
            probed.direct_silence = 0;
        } else {
            probed.relay = Some(route);
        }
    }

    /// Sends the probes that are due. Returns whether a node has become silent on some way.
    pub(super) fn tick(&mut self, cx: &mut Context<'_>) -> bool {
        let mut any_silent = false;
        self.nodes.retain(|node, probed| {
            if cx.now < probed.next_at {
                return true;
            }
            // A late turn does not delay the following probes, unless it is very late.
            probed.next_at = (probed.next_at + REPEAT_INTERVAL).max(cx.now + REPEAT_INTERVAL / 2);
            let acknowledgements = cx.view.acknowledgements(*node);
            if std::mem::replace(&mut probed.acknowledgements, acknowledgements) < acknowledgements {
                (probed.direct_silence, probed.silence) = (0, 0);
            }
            probe(*node, probed.direct_silence > 0, cx);
            probed.direct_silence += 1;
            probed.silence += 1;
            probed.unused += 1;
            any_silent |= [probed.direct_silence, probed.silence].contains(&SILENT_INTERVALS);
            probed.unused <= SILENT_INTERVALS
        });
        any_silent
    }
}

fn probe(node: u64, through_others: bool, cx: &mut Context<'_>) {
    cx.send(Route::direct(node), MessageKind::Probe(()));
    if through_others {
        for via in cx.serving_except(node).into_iter().take(RELAYS) {
            cx.send(Route { to: node, via }, MessageKind::Probe(()));
        }
    }
}
