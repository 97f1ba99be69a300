//! Session takeover: the leader of a session group decides which connection owns a session.
//!
//! ```text
//! new node                  leader                        old node
//!    |--- RequestAttach ----->|--- DrainInput --------------->|  reads what the client has sent
//!    |                        |  commits Attach               |
//!    |                        |--- SessionLost -------------->|  closes the connection, settles its publishes
//!    |<------ Attached -------|<-- Detach, through the log ---|
//! ```
//!
//! If the old node is silent, its producer epoch is fenced in all partitions instead, once for all its sessions. The
//! progress of a takeover is in the log of the group, and every message is repeated, so any new leader continues it.
//!
//! [`Takeovers`] is pure: events and a view of the cluster in, actions out. The hub's `takeover_driver` connects it.

mod leader;
mod connects;
mod connect_window;
mod lost_sessions;
mod freshness;
mod fences;
mod probes;
mod recent_wills;
mod context;
pub mod producer_gate;
pub mod message;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::DrainId;
use holdfast_node_state::producer::ProducerEpoch;

use connects::PendingConnects;
use context::{Context, Outgoing, Route};
use freshness::Freshness;
use leader::LeaderSide;
use lost_sessions::LostSessions;
use message::{Batch, GroupReport, MessageKind};
use producer_gate::ProducerGate;

pub use context::{Action, Event, View};

/// The part of one boot of a node in all takeovers: as leader, as node of new connections, and as node of old ones.
#[derive(Debug)]
pub struct Takeovers {
    route: Routing,
    leader: LeaderSide,
    connects: PendingConnects,
    lost: LostSessions,
    freshness: Freshness,
    outgoing: Outgoing,
    /// Boot and number of the newest batch of each node.
    newest: BTreeMap<u64, (u64, u64)>,
}

impl Takeovers {
    /// Begins a boot of `node`. `lease` is the length of a lease.
    pub fn new(node: u64, boot: u64, route: Routing, lease: Duration) -> Self {
        Self {
            route,
            leader: LeaderSide::default(),
            connects: PendingConnects::default(),
            lost: LostSessions::default(),
            freshness: Freshness::new(ProducerEpoch::first(node, boot), lease),
            outgoing: Outgoing::default(),
            newest: BTreeMap::new(),
        }
    }

    /// Whether the leader of a session group has not answered for nine tenths of a lease.
    pub(crate) fn is_stale(&self, group: GroupId) -> bool {
        self.freshness.is_stale(group)
    }

    /// The records that this node may propose now.
    pub fn gate(&self) -> ProducerGate<'_> {
        ProducerGate { number: self.freshness.usable_number(), dropped: self.lost.dropped() }
    }

    /// Handles one event. Reads the cluster through `view`; appends what the hub has to do to `actions`.
    pub fn handle(&mut self, event: Event<'_>, view: &dyn View, actions: &mut Vec<Action>) {
        let (own, outgoing) = (self.freshness.producer(), std::mem::take(&mut self.outgoing));
        let mut cx = Context { view, now: view.now(), own, route: self.route, actions, outgoing };
        self.dispatch(event, &mut cx);
        while let Some(message) = cx.outgoing.next_local() {
            self.receive(Route::direct(own.node), message, &mut cx);
        }
        self.outgoing = cx.outgoing;
    }

    fn dispatch(&mut self, event: Event<'_>, cx: &mut Context<'_>) {
        match event {
            Event::Connect { attach, only_replaces } => self.connects.add(*attach, only_replaces, cx),
            Event::Admitted(request, result) => self.leader.admitted(request, result, cx),
            Event::Resumed(resumed) => {
                // It is not repeated: without it the event only comes later.
                if let Some((leader, _)) = cx.view.leader(self.route.session_group(&resumed.client_id)) {
                    cx.send(Route::direct(leader), MessageKind::Resumed(resumed));
                }
            }
            Event::InputDrained(id) => cx.send(Route::direct(id.node), MessageKind::InputDrained(id.number)),
            Event::Released(owner, window) => {
                self.connects.connection_ended(owner);
                self.lost.released(owner, window, cx);
            }
            Event::Applied(group, op, outcome) => self.leader.applied(group, op, outcome, cx),
            Event::GroupChanged(group) => self.leader.advance_group(group, cx),
            Event::LeaderChanged(group) => {
                self.freshness.leader_changed(group, cx);
                self.connects.repeat_group(group, cx);
            }
            Event::PartitionFenced(producer) => self.leader.fences.committed(producer, cx),
            Event::RecordsRefused(producer) => {
                cx.send(Route::direct(producer.node), MessageKind::EpochRefused(producer));
            }
            Event::Received(sender, batch) => self.receive_batch(sender, batch, cx),
            Event::Tick => {
                self.leader.tick(cx);
                self.connects.tick(cx);
                self.lost.tick(cx.now);
                self.freshness.tick(cx);
            }
            Event::Flush => cx.outgoing.flush(cx.own, cx.actions),
        }
    }

    fn receive_batch(&mut self, sender: u64, batch: Batch, cx: &mut Context<'_>) {
        if batch.to != cx.own.node {
            if batch.from == sender {
                cx.actions.push(Action::Send(batch.to, batch));
            }
            return;
        }
        let back = Route { to: batch.from, via: sender };
        let newest = self.newest.entry(batch.from).or_default();
        let is_overtaken = (batch.boot, batch.number) <= *newest;
        *newest = (batch.boot, batch.number).max(*newest);
        for message in batch.messages.into_iter().filter_map(|message| message.kind) {
            // The connection of an overtaken request may have released its session since.
            if !(is_overtaken && matches!(message, MessageKind::RequestAttach(_))) {
                self.receive(back, message, cx);
            }
        }
    }

    /// Handles a message. `back` is the way to its sender.
    fn receive(&mut self, back: Route, message: MessageKind, cx: &mut Context<'_>) {
        match message {
            MessageKind::RequestAttach(request) => self.leader.request(request, cx),
            MessageKind::Attached(attached) => self.connects.attached(attached, &self.freshness, cx),
            MessageKind::AttachedPart(part) => self.connects.receive_part(&part, &self.freshness, cx),
            MessageKind::AttachRefused(refused) => self.connects.refused(&refused, cx),
            MessageKind::DrainInput(drain) if cx.is_own(drain.owner) => {
                cx.actions
                    .push(Action::DrainInput(drain.owner, DrainId { node: back.to, number: drain.request }));
            }
            MessageKind::SessionLost(lost) if cx.is_own(lost.previous.owner) => {
                self.connects.remove(&lost.client_id, lost.previous.owner, cx);
                self.lost.notified(lost, back, cx);
            }
            MessageKind::DrainInput(_) | MessageKind::SessionLost(_) => {}
            MessageKind::InputDrained(request) => self.leader.input_drained(request, cx),
            MessageKind::Released(detach) => leader::propose_detach(*detach, cx),
            MessageKind::Resumed(resumed) => cx.actions.push(Action::PublishConnected(resumed)),
            MessageKind::Probe(()) => cx.send(back, MessageKind::Alive(())),
            MessageKind::Alive(()) => self.leader.probes.answered(back),
            MessageKind::FenceProducer(producer) => self.leader.fences.coordinate(producer, back.to, cx),
            MessageKind::ProducerFenced(producer) => self.leader.fenced(producer, cx),
            MessageKind::EpochRefused(producer) => self.freshness.fenced(producer, cx),
            MessageKind::FreshnessQuery(query) => freshness::answer(query, cx),
            MessageKind::GroupReport(report) => self.receive_report(back, report, cx),
        }
    }

    fn receive_report(&mut self, back: Route, mut report: GroupReport, cx: &mut Context<'_>) {
        for lost in std::mem::take(&mut report.lost) {
            self.receive(back, MessageKind::SessionLost(lost), cx);
        }
        if !self.freshness.add_page(report.group, back.to, report.page) {
            return;
        }
        let group = GroupId::new(report.group);
        let was_stale = self.is_stale(group);
        self.freshness.reported(&report, cx);
        if was_stale && !self.is_stale(group) {
            self.connects.repeat_group(group, cx);
        }
    }
}
