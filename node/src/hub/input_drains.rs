//! Reading the input of old connections before a CONNECT is proposed.
//!
//! A client may send DISCONNECT and connect again at once. The DISCONNECT ends the session or removes the will,
//! although another thread or another node reads it. So the owner of the session is asked to read all input that has
//! arrived, and the CONNECT is proposed after the operations that follow from it. An owner on another node that does
//! not answer within half a second is ignored, and not waited for again.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_codec::ReasonCode;
use holdfast_log::{GroupId, NodeId};

use super::Hub;
use super::connect_checks;
use super::on_commit::OnApplied;
use super::peer_message::{DrainInput, InputDrained, PeerMessageKind};
use super::pending_connect::RELEASE_TIMEOUT;
use crate::channel::{ConnectionKey, DrainId, Event, ReplyTo};
use crate::state::session::op::{Attach, Kind};
use crate::state::session::record::Owner;

/// Time that an owner on another node has to read its input.
const DRAIN_TIMEOUT: Duration = RELEASE_TIMEOUT;

/// Requests to read the input of connections.
#[derive(Debug, Default)]
pub(super) struct InputDrains {
    /// Number of the last request of this node.
    last_number: u64,
    /// CONNECTs that wait, by the number of their request.
    connects: BTreeMap<u64, DelayedConnect>,
    /// Requests of other nodes about connections here.
    remote: Vec<RemoteDrain>,
}

/// A CONNECT that is not proposed yet.
#[derive(Debug)]
struct DelayedConnect {
    from: ReplyTo,
    group: GroupId,
    op: Kind,
    /// `None` if the owner is on this node, because it always answers.
    deadline: Option<Duration>,
}

/// A request of another node.
#[derive(Debug)]
struct RemoteDrain {
    id: DrainId,
    client_id: String,
    owner: Owner,
    /// The connection has ended. Its end has to be committed before the answer.
    connection_closed: bool,
    /// Time until which the other node waits.
    deadline: Duration,
}

impl Hub {
    /// Proposes a CONNECT, after the input of the session's owner is read.
    pub(super) fn accept_connect(&mut self, from: ReplyTo, group: GroupId, op: Kind) {
        let Kind::Attach(attach) = op else { return };
        connect_checks::check(self, attach, move |hub, checked| match checked {
            Ok(attach) => hub.drain_or_propose(from, group, Kind::Attach(attach)),
            Err(reason) => hub.workers.send(from.worker, Event::ConnectRefused(from.connection, reason)),
        });
    }

    fn drain_or_propose(&mut self, from: ReplyTo, group: GroupId, op: Kind) {
        let number = self.input_drains.last_number + 1;
        match self.drain_owner(&op, number) {
            Some(deadline) => {
                self.input_drains.last_number = number;
                self.input_drains.connects.insert(number, DelayedConnect { from, group, op, deadline });
            }
            None => self.push_op(group, op, OnApplied::Attach { from, waited: Duration::ZERO }),
        }
    }

    /// Proposes a CONNECT at a full node, if the client takes the place of its own connection to this node.
    pub(super) fn accept_reconnect(&mut self, from: ReplyTo, group: GroupId, attach: Attach) {
        if self.owner_of(&attach.client_id).is_some_and(|owner| self.is_of_this_boot(owner)) {
            return self.accept_connect(from, group, Kind::Attach(attach));
        }
        let refused = Event::ConnectRefused(from.connection, ReasonCode::QuotaExceeded);
        self.workers.send(from.worker, refused);
    }

    /// Asks the owner of the session to read its input. Returns the deadline of the answer, if it has one; `None` if
    /// there is no owner to ask.
    fn drain_owner(&mut self, op: &Kind, number: u64) -> Option<Option<Duration>> {
        let Kind::Attach(attach) = op else { return None };
        let owner = self.owner_of(&attach.client_id)?;
        if self.drain_here(owner, DrainId { node: self.node(), number }) {
            return Some(None);
        }
        if !self.may_be_on_another_node(owner) {
            return None;
        }
        let request = DrainInput { client_id: attach.client_id.clone(), owner, number };
        self.peers.send(NodeId::new(owner.node), PeerMessageKind::DrainInput(request)).ok()?;
        Some(Some(self.clock.monotonic() + DRAIN_TIMEOUT))
    }

    fn owner_of(&self, client_id: &str) -> Option<Owner> {
        self.groups.sessions(client_id).get(client_id).and_then(|record| record.core.owner)
    }

    /// Asks a connection of this boot to read its input. Returns `false` if the owner is none.
    fn drain_here(&mut self, owner: Owner, by: DrainId) -> bool {
        let here = self.is_of_this_boot(owner);
        if here {
            let connection = ConnectionKey::from_number(owner.connection);
            self.workers.send(owner.worker, Event::DrainInput { connection, by });
        }
        here
    }

    /// Handles the request of another node about an owner here.
    pub(super) fn receive_drain_request(&mut self, from: NodeId, request: DrainInput) {
        let DrainInput { client_id, owner, number } = request;
        let id = DrainId { node: from.get(), number };
        if self.owner_of(&client_id) != Some(owner) || !self.drain_here(owner, id) {
            return self.send_input_drained(id);
        }
        let deadline = self.clock.monotonic() + DRAIN_TIMEOUT;
        let drain = RemoteDrain { id, client_id, owner, connection_closed: false, deadline };
        self.input_drains.remote.push(drain);
    }

    /// Handles the answer of a worker. `open`: the connection is still open.
    pub(super) fn local_input_drained(&mut self, by: DrainId, open: bool) {
        if by.node == self.node() {
            self.remote_input_drained(by.number);
        } else if let Some(at) = self.input_drains.remote.iter().position(|drain| drain.id == by) {
            if open {
                self.input_drains.remote.swap_remove(at);
                self.send_input_drained(by);
            } else {
                self.input_drains.remote[at].connection_closed = true;
            }
        }
    }

    fn send_input_drained(&mut self, by: DrainId) {
        let answer = PeerMessageKind::InputDrained(InputDrained { number: by.number });
        // If the answer is lost, the other node continues at its timeout.
        let _ = self.peers.send(NodeId::new(by.node), answer);
    }

    /// Proposes the CONNECT that waited for the request with this number: the input is read.
    pub(super) fn remote_input_drained(&mut self, number: u64) {
        self.propose_connect(number, Duration::ZERO);
    }

    fn propose_connect(&mut self, number: u64, waited: Duration) {
        if let Some(DelayedConnect { from, group, op, .. }) = self.input_drains.connects.remove(&number) {
            self.push_op(group, op, OnApplied::Attach { from, waited });
        }
    }

    /// Proposes CONNECTs whose old owner has not answered in time.
    pub(super) fn stop_waiting_for_drains(&mut self) {
        let now = self.clock.monotonic();
        let late = |connect: &DelayedConnect| connect.deadline.is_some_and(|deadline| now > deadline);
        let late = self.input_drains.connects.iter().filter(|(_, connect)| late(connect));
        for number in late.map(|(number, _)| *number).collect::<Vec<u64>>() {
            self.propose_connect(number, DRAIN_TIMEOUT);
        }
    }

    /// Answers other nodes when the end of the connections that they asked about is committed.
    pub(super) fn answer_drain_requests(&mut self) {
        if self.input_drains.remote.is_empty() {
            return;
        }
        let now = self.clock.monotonic();
        let mut drains = std::mem::take(&mut self.input_drains.remote);
        drains.retain(|drain| {
            let done = drain.connection_closed && self.owner_of(&drain.client_id) != Some(drain.owner);
            if done {
                self.send_input_drained(drain.id);
            }
            !done && now <= drain.deadline
        });
        self.input_drains.remote = drains;
    }
}
