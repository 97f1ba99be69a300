//! The comparison of data directories with one peer. Each node judges its own directory by what the other has seen of it.

use std::time::Duration;

use holdfast_log::{Lineage, NodeId, WritePosition};

use super::error::RollbackError;
use super::report::{LineageReport, Verdict};

/// Least time between two offers of a position.
const OFFER_INTERVAL: Duration = Duration::from_millis(100);

/// This node at the moment of a check.
#[derive(Clone, Copy)]
pub(super) struct LocalState {
    pub(super) now: Duration,
    /// Whether its lease is valid.
    pub(super) serving: bool,
    /// Length of a lease.
    pub(super) lease: Duration,
}

/// The comparison with one peer, over all its connections.
pub(super) struct PeerCheck {
    node: NodeId,
    pub(super) exchange: Option<Exchange>,
    /// The last position that this process has announced to the peer. Each one waits until the peer has accepted it.
    /// So a resumed snapshot of this process cannot count up to what the peer has seen.
    announced: Option<WritePosition>,
    /// Since when this node has kept its lease, although it lacks what the peer has seen.
    disputed_at: Option<Duration>,
}

/// The reports on one connection.
pub(super) struct Exchange {
    nonce: u64,
    pub(super) start_number: u64,
    /// Whether the hub knows of the connection.
    pub(super) is_admitted: bool,
    received: Option<LineageReport>,
    sent: Option<LineageReport>,
    offered: Option<WritePosition>,
    offered_at: Duration,
}

impl Exchange {
    pub(super) fn new(nonce: u64, start_number: u64) -> Self {
        Self {
            nonce,
            start_number,
            is_admitted: false,
            received: None,
            sent: None,
            offered: None,
            offered_at: Duration::ZERO,
        }
    }

    /// The peer's verdict on its own directory.
    pub(super) fn peer_verdict(&self) -> Verdict {
        let current = self.received.filter(|report| report.echo == Some(self.nonce));
        current.map_or(Verdict::Unchecked, |report| report.verdict())
    }

    /// Whether the peer has been told that this node takes its frames.
    pub(super) fn has_sent_ready(&self) -> bool {
        self.sent.is_some_and(|report| report.verdict() == Verdict::Ready)
    }

    fn offer(&mut self, position: Option<WritePosition>, now: Duration) {
        let may_offer = self.offered.is_none() || now >= self.offered_at + OFFER_INTERVAL;
        if may_offer && self.offered != position {
            self.offered = position;
            self.offered_at = now;
        }
    }

    /// A new `seen` alone is not worth a report: the peer has just announced it.
    fn is_due(&self, report: LineageReport) -> bool {
        self.sent.is_none_or(|sent| LineageReport { seen: report.seen, ..sent } != report)
    }
}

impl PeerCheck {
    pub(super) fn new(node: NodeId) -> Self {
        Self { node, exchange: None, announced: None, disputed_at: None }
    }

    pub(super) fn receive(&mut self, report: LineageReport, lineage: &mut Lineage) {
        let Some(exchange) = &mut self.exchange else { return };
        exchange.received = Some(report);
        match (exchange.peer_verdict(), report.position) {
            (Verdict::Ready, Some(position)) => lineage.set_peer(self.node, position),
            (Verdict::OldCopy, _) => tracing::warn!(
                "node {} is refused: it runs on an old copy of its data directory",
                self.node.get()
            ),
            _ => {}
        }
    }

    /// Judges this node's directory by the last report of the peer.
    fn judge(&mut self, lineage: &Lineage, local: LocalState) -> Verdict {
        let has_outlasted_lease = self.disputed_at.is_some_and(|since| local.now > since + local.lease);
        if self.disputed_at.is_some() && !local.serving {
            return Verdict::OldCopy;
        }
        let Some(objection) = self.objection(lineage) else {
            self.disputed_at.take_if(|_| has_outlasted_lease);
            return if self.received().is_some() { Verdict::Passed } else { Verdict::Unchecked };
        };
        if objection.serving || !local.serving {
            return Verdict::OldCopy;
        }
        if self.disputed_at.is_none() {
            self.disputed_at = Some(local.now);
            tracing::error!(
                "node {} has seen a later state of this node's data directory: acknowledged messages may be missing here",
                self.node.get()
            );
        }
        if has_outlasted_lease { Verdict::Continued } else { Verdict::Disputed }
    }

    fn received(&self) -> Option<LineageReport> {
        self.exchange.as_ref()?.received
    }

    /// The last report of the peer, if it has seen a position that this node lacks.
    pub(super) fn objection(&self, lineage: &Lineage) -> Option<LineageReport> {
        self.received().filter(|report| report.seen.is_some_and(|seen| !self.has(seen, lineage)))
    }

    fn has(&self, seen: WritePosition, lineage: &Lineage) -> bool {
        let is_of_this_start = lineage.synced().is_some_and(|synced| synced.start_id == seen.start_id);
        let was_announced = self.announced.is_some_and(|announced| announced.writes >= seen.writes);
        lineage.contains(seen) && (was_announced || !is_of_this_start)
    }

    /// Passes a report to `send` if one is due. `send` returns whether it was queued. With `may_admit` a connection on which
    /// both directories have passed becomes ready.
    ///
    /// # Errors
    /// [`RollbackError`] if this node must not take part. The caller ends the process.
    pub(super) fn report(
        &mut self,
        lineage: &Lineage,
        local: LocalState,
        may_admit: bool,
        send: impl FnOnce(LineageReport) -> bool,
    ) -> Result<(), RollbackError> {
        let mut verdict = self.judge(lineage, local);
        if let Some(exchange) = &mut self.exchange {
            let have_both_passed = verdict == Verdict::Passed && exchange.peer_verdict().has_passed();
            if have_both_passed && (may_admit || exchange.has_sent_ready()) {
                verdict = Verdict::Ready;
                exchange.offer(lineage.synced(), local.now);
                self.announced = exchange.received.and_then(|report| report.accepted).or(self.announced);
            }
            let report = LineageReport {
                nonce: exchange.nonce,
                echo: exchange.received.map(|report| report.nonce),
                seen: lineage.of_peer(self.node),
                position: self.announced,
                verdict: verdict.into(),
                serving: local.serving,
                offered: exchange.offered,
                accepted: exchange.received.and_then(|report| report.offered),
            };
            if exchange.is_due(report) && send(report) {
                exchange.sent = Some(report);
            }
            if exchange.peer_verdict() == Verdict::Continued && !local.serving {
                return Err(RollbackError::ClusterContinued { node: self.node.get() });
            }
        }
        match verdict {
            Verdict::OldCopy => Err(RollbackError::OldCopy { witness: self.node.get() }),
            _ => Ok(()),
        }
    }
}
