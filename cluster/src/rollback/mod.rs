//! Keeps a node with an old copy of its data directory out of the cluster. Such a node has forgotten votes and entries.
//!
//! Invariant: the hub learns of a connection, and frames cross it, only after each node has found in its own lineage what
//! the other has seen of it.

mod check;
mod report;
mod error;
pub mod refusal;

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::{Lineage, NodeId};

use self::check::{Exchange, LocalState, PeerCheck};
use self::report::{LineageReport, Verdict};
use crate::link::{Frame, Incoming, Lane, Net, Peer, PeerFigures, SendError, TrustReport};

pub use error::RollbackError;

/// Time for which a starting node waits for all peers before it admits any. Otherwise an old copy could vote with a peer that
/// knows nothing, a moment before another one refuses it. A peer that is known to run is awaited for the length of a lease.
const START_WAIT: Duration = Duration::from_millis(500);

/// A network that shows only the connections on which both data directories have passed the check.
pub struct CheckedNet {
    net: Box<dyn Net + Send>,
    checks: BTreeMap<NodeId, PeerCheck>,
    /// Number of the last connection. It begins at random, so that another start uses others.
    nonce: u64,
    lease: Duration,
    first_check_at: Option<Duration>,
    /// What has arrived and is not checked yet. Kept for its memory.
    arrived: Vec<Incoming>,
    admitted: Vec<Incoming>,
}

impl CheckedNet {
    /// `seed` differs for each process. `lease` is the length of a lease.
    pub fn new(net: Box<dyn Net + Send>, seed: u64, lease: Duration) -> Self {
        Self {
            net,
            checks: BTreeMap::new(),
            nonce: seed,
            lease,
            first_check_at: None,
            arrived: Vec::new(),
            admitted: Vec::new(),
        }
    }

    /// Reads the network and exchanges reports. [`Net::take`] then returns what came from admitted peers.
    ///
    /// # Errors
    /// [`RollbackError`] if this node must not take part. The caller ends the process.
    pub fn check(
        &mut self,
        lineage: &mut Lineage,
        now: Duration,
        serving: bool,
    ) -> Result<(), RollbackError> {
        let mut arrived = std::mem::take(&mut self.arrived);
        self.net.take(&mut arrived);
        for incoming in arrived.drain(..) {
            if self.receive(&incoming, lineage) {
                self.admitted.push(incoming);
            }
        }
        self.arrived = arrived;
        let local = LocalState { now, serving, lease: self.lease };
        let may_admit = serving || !self.awaits_verdicts(lineage, now);
        for (node, check) in &mut self.checks {
            let reported = check.report(lineage, local, may_admit, |report| {
                self.net.send(*node, Lane::Control, &report.into_frame()).is_ok()
            });
            // The turn ends here, and the peer should learn why.
            reported.inspect_err(|_| self.net.flush())?;
            if let Some(exchange) = &mut check.exchange
                && exchange.peer_verdict() == Verdict::Ready
            {
                admit(*node, exchange, &mut self.admitted);
            }
        }
        Ok(())
    }

    /// Whether a verdict is open that may stop this node. Until then its directory stays as it is.
    fn awaits_verdicts(&mut self, lineage: &Lineage, now: Duration) -> bool {
        let waited = now.saturating_sub(*self.first_check_at.get_or_insert(now));
        self.checks.iter().any(|(node, check)| match check.exchange.as_ref().map(Exchange::peer_verdict) {
            _ if check.objection(lineage).is_some() => true,
            // A peer's link answers while the peer still opens its log.
            None | Some(Verdict::Unchecked) => {
                waited < START_WAIT || (waited < self.lease && self.net.checks_lineage(*node))
            }
            Some(Verdict::Disputed | Verdict::Continued) => true,
            Some(Verdict::Passed | Verdict::Ready | Verdict::OldCopy) => false,
        })
    }

    /// Handles an event of the network. Returns whether the hub gets it.
    fn receive(&mut self, incoming: &Incoming, lineage: &mut Lineage) -> bool {
        match incoming {
            Incoming::Up { node, start_number } if self.net.checks_lineage(*node) => {
                self.nonce = self.nonce.wrapping_add(1);
                let check = self.checks.entry(*node).or_insert_with(|| PeerCheck::new(*node));
                check.exchange = Some(Exchange::new(self.nonce, *start_number));
                false
            }
            Incoming::Down { node } => {
                let ended = self.checks.get_mut(node).and_then(|check| check.exchange.take());
                ended.is_none_or(|exchange| exchange.is_admitted)
            }
            Incoming::Frame { from, frame } => {
                let Some(check) = self.checks.get_mut(from) else { return true };
                if let Some(report) = LineageReport::from_frame(frame) {
                    check.receive(report, lineage);
                    return false;
                }
                // A frame of another lane may overtake the report by which the peer became ready.
                check.exchange.as_mut().is_none_or(|exchange| admit(*from, exchange, &mut self.admitted))
            }
            Incoming::Up { .. } | Incoming::Ask { .. } | Incoming::Answer { .. } => true,
        }
    }
}

/// Shows the hub a connection, if this node is ready for it. Returns whether it is.
fn admit(node: NodeId, exchange: &mut Exchange, admitted: &mut Vec<Incoming>) -> bool {
    let is_ready = exchange.has_sent_ready();
    if is_ready && !std::mem::replace(&mut exchange.is_admitted, true) {
        admitted.push(Incoming::Up { node, start_number: exchange.start_number });
    }
    is_ready
}

impl Net for CheckedNet {
    fn send(&mut self, to: NodeId, lane: Lane, frame: &Frame) -> Result<(), SendError> {
        match self.checks.get(&to).and_then(|check| check.exchange.as_ref()) {
            Some(exchange) if !exchange.is_admitted => Err(SendError::NotConnected),
            _ => self.net.send(to, lane, frame),
        }
    }

    fn flush(&mut self) {
        self.net.flush();
    }

    fn busy_time(&self) -> Option<Duration> {
        self.net.busy_time()
    }

    fn take(&mut self, out: &mut Vec<Incoming>) {
        out.append(&mut self.admitted);
    }

    fn set_peers(&mut self, peers: Vec<Peer>) {
        // A check outlasts its peer: a replay of the meta group may list the peer again, and it knows what was announced.
        for peer in &peers {
            self.checks.entry(peer.node).or_insert_with(|| PeerCheck::new(peer.node));
        }
        self.net.set_peers(peers);
    }

    fn set_protocol_min(&mut self, version: u32) {
        self.net.set_protocol_min(version);
    }

    fn moved_to(&self) -> Option<String> {
        self.net.moved_to()
    }

    fn bulk_senders(&self) -> Vec<NodeId> {
        self.net.bulk_senders()
    }

    fn trust(&self) -> TrustReport {
        self.net.trust()
    }

    fn figures(&self) -> Vec<PeerFigures> {
        self.net.figures()
    }
}

#[cfg(test)]
mod tests;
