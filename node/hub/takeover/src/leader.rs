//! CONNECTs of all nodes, in the session groups that this node leads.
//!
//! A client may send DISCONNECT and connect again at once, so the owner reads its input before the CONNECT is
//! proposed. The answer waits until each previous owner has released the session or is fenced. It also waits for a
//! will that is due, and names its place in the log, so that "offline" never follows a later "online".

use std::collections::{BTreeMap, HashMap};
use std::hash::Hasher as _;
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_state::producer::ProducerEpoch;
use holdfast_node_state::session::op::{Attach, Configure, Detach, Forget, Kind, OwnerReleased};
use holdfast_node_state::session::record::{Core, Owner};
use holdfast_node_state::session::{Attached, Outcome, Sessions};
use prost::Message as _;
use siphasher::sip::SipHasher13;
use smallvec::SmallVec;

use super::connects::RETRY_MAX;
use super::context::{Action, Context, REPEAT_INTERVAL, Route};
use super::fences::Fences;
use super::freshness;
use super::probes::Probes;
use super::recent_wills::RecentWills;
use crate::message::{
    AttachRefused, AttachedPart, ConnectRefusal, DrainInput, MessageKind, RequestAttach, SessionLost,
};

/// Time that an owner on a running node has to read its input.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a previous owner on a running node has to release its session.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
/// Bytes of an answer that are sent at once.
pub(super) const PART_BYTES: usize = 1 << 20;

/// Requests that this node handles as leader.
#[derive(Debug, Default)]
pub(super) struct LeaderSide {
    requests: BTreeMap<u64, OpenRequest>,
    /// Numbers of the requests of each client id.
    by_client: HashMap<String, SmallVec<u64, 2>>,
    last_number: u64,
    next_check: Duration,
    pub(super) probes: Probes,
    pub(super) fences: Fences,
    wills: RecentWills,
}

#[derive(Debug)]
struct OpenRequest {
    number: u64,
    group: GroupId,
    message: Box<RequestAttach>,
    received_at: Duration,
    stage: Stage,
    /// Start of the stage.
    since: Duration,
    /// Time from which the message to the old owner is sent again.
    repeat_at: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    New,
    /// The hub checks user and session limit.
    Admitting,
    Admitted,
    /// This owner reads its input.
    Draining(Owner),
    Drained,
    Proposed,
    /// The connection is the owner, and waits for the previous ones.
    Committed,
    Refused(ConnectRefusal),
    Finished,
}

impl LeaderSide {
    /// Handles a new or repeated request.
    pub(super) fn request(&mut self, message: Box<RequestAttach>, cx: &mut Context<'_>) {
        if let Some(known) = self.find(&message.attach) {
            (known.message.attempt, known.message.received) = (message.attempt, message.received);
            known.message.has_ended = message.has_ended;
            known.received_at = cx.now;
            return;
        }
        self.last_number += 1;
        let (number, now, client_id) = (self.last_number, cx.now, &message.attach.client_id);
        let group = cx.route.session_group(client_id);
        self.by_client.entry(client_id.clone()).or_default().push(number);
        let request = OpenRequest {
            number,
            group,
            message,
            received_at: now,
            stage: Stage::New,
            since: now,
            repeat_at: now,
        };
        self.requests.insert(number, request);
        self.advance(number, cx);
    }

    fn find(&mut self, attach: &Attach) -> Option<&mut OpenRequest> {
        let number = self.by_client.get(&attach.client_id)?.iter().find(|number| {
            let known = &self.requests[*number].message.attach;
            (known.owner, known.term) == (attach.owner, attach.term)
        })?;
        self.requests.get_mut(number)
    }

    pub(super) fn admitted(
        &mut self,
        number: u64,
        result: Result<Box<Attach>, ConnectRefusal>,
        cx: &mut Context<'_>,
    ) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        match result {
            Ok(attach) => (request.message.attach, request.stage) = (*attach, Stage::Admitted),
            Err(reason) => request.stage = Stage::Refused(reason),
        }
        self.advance(number, cx);
    }

    pub(super) fn input_drained(&mut self, number: u64, cx: &mut Context<'_>) {
        if let Some(request) = self.requests.get_mut(&number)
            && matches!(request.stage, Stage::Draining(_))
        {
            request.stage = Stage::Drained;
            self.advance(number, cx);
        }
    }

    /// Continues the requests that may have waited for an operation.
    pub(super) fn applied(&mut self, group: GroupId, op: &Kind, outcome: &Outcome, cx: &mut Context<'_>) {
        let client_id = match (op, outcome) {
            (Kind::Attach(attach), _) => {
                if let Some(request) = self.find(attach) {
                    // The state shows whether it has succeeded.
                    request.stage = Stage::New;
                }
                &attach.client_id
            }
            (Kind::Forget(_), Outcome::Stale) => return,
            (Kind::Forget(Forget { client_id, .. }) | Kind::Configure(Configure { client_id, .. }), _) => {
                let Some((_, sessions)) = cx.view.led(group) else { return };
                for &previous in sessions.owners().of(client_id) {
                    let lost = SessionLost { client_id: client_id.clone(), previous };
                    cx.send(Route::direct(previous.owner.node), MessageKind::SessionLost(lost));
                }
                client_id
            }
            (
                Kind::Detach(Detach { client_id, .. }) | Kind::OwnerReleased(OwnerReleased { client_id, .. }),
                _,
            ) => client_id,
            (Kind::OutboxDone(done), Outcome::WillsPublished(client_id)) => {
                self.wills.insert(cx.view.publisher(client_id), &done.will_place, cx.now);
                client_id
            }
            (Kind::ProducerFenced(_), _) => return self.advance_group(group, cx),
            (Kind::RegisterProducer(producer), _) => return freshness::report(group, *producer, None, cx),
            _ => return,
        };
        for number in self.by_client.get(client_id).cloned().unwrap_or_default() {
            self.advance(number, cx);
        }
    }

    /// All partitions have committed a fence.
    pub(super) fn fenced(&mut self, producer: ProducerEpoch, cx: &mut Context<'_>) {
        if self.fences.completed(producer) {
            self.advance_all(cx);
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        self.wills.remove_old(cx.now);
        if self.probes.tick(cx) || cx.now >= self.next_check {
            self.next_check = cx.now + REPEAT_INTERVAL;
            self.advance_all(cx);
        }
    }

    fn advance_all(&mut self, cx: &mut Context<'_>) {
        self.advance_where(|request| request.stage != Stage::Proposed, cx);
        for group in cx.route.all_session_groups() {
            let Some((_, sessions)) = cx.view.led(group) else { continue };
            for producer in sessions.owners().unfenced_boots() {
                self.fences.require(group, producer, cx);
            }
        }
    }

    pub(super) fn advance_group(&mut self, group: GroupId, cx: &mut Context<'_>) {
        self.advance_where(|request| request.group == group, cx);
    }

    fn advance_where(&mut self, wanted: impl Fn(&&OpenRequest) -> bool, cx: &mut Context<'_>) {
        for number in self.requests.values().filter(wanted).map(|request| request.number).collect::<Vec<_>>()
        {
            self.advance(number, cx);
        }
    }

    /// Takes a request as far as the state of its group allows.
    fn advance(&mut self, number: u64, cx: &mut Context<'_>) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        while request.stage != Stage::Finished {
            let next = request.step(&mut self.probes, &mut self.fences, &self.wills, cx);
            if next == request.stage {
                return;
            }
            (request.stage, request.since, request.repeat_at) = (next, cx.now, cx.now);
        }
        let client_id = &request.message.attach.client_id;
        if let Some((client_id, mut numbers)) = self.by_client.remove_entry(client_id)
            && numbers.len() > 1
        {
            numbers.retain(|other| *other != number);
            self.by_client.insert(client_id, numbers);
        }
        self.requests.remove(&number);
    }
}

impl OpenRequest {
    /// Does the work of the stage and returns the next one, or the same one to wait.
    fn step(
        &mut self,
        probes: &mut Probes,
        fences: &mut Fences,
        wills: &RecentWills,
        cx: &mut Context<'_>,
    ) -> Stage {
        let attach = &self.message.attach;
        let is_abandoned = self.stage != Stage::Proposed && cx.now > self.received_at + 2 * RETRY_MAX;
        let sessions = match cx.view.led(self.group) {
            _ if is_abandoned => return Stage::Finished,
            Some((term, sessions)) if Some(term) == attach.term => sessions,
            // Other nodes know of a leader before it is ready.
            None if self.stage == Stage::New => return Stage::New,
            _ => return Stage::Finished,
        };
        if matches!(self.stage, Stage::Admitting | Stage::Proposed) {
            return self.stage;
        }
        let (client_id, new) = (&attach.client_id, attach.owner);
        if let Some(&previous) = sessions.owners().of(client_id).iter().find(|previous| previous.owner == new)
        {
            self.reply(MessageKind::SessionLost(SessionLost { client_id: client_id.clone(), previous }), cx);
            return Stage::Finished;
        }
        let core = sessions.get(client_id).map(|record| &record.core);
        let owner = core.and_then(|core| sessions.live_owner(core));
        let stays_with_its_user =
            |core: &Core| !attach.may_have_session_of(&core.username) && !attach.replaces(core, owner);
        match self.stage {
            Stage::Committed if owner == Some(new) => {
                self.answer_if_ready(sessions, probes, fences, wills, cx)
            }
            _ if owner == Some(new) => Stage::Committed,
            _ if sessions.owners().is_closed(new.node, new.boot) => Stage::Finished,
            Stage::New | Stage::Draining(_) if self.message.has_ended => {
                // No client gets the reason.
                Stage::Refused(ConnectRefusal::QuotaExceeded)
            }
            Stage::New if self.message.only_replaces && !owner.is_some_and(|old| old.has_boot_of(new)) => {
                Stage::Refused(ConnectRefusal::QuotaExceeded)
            }
            Stage::New => {
                cx.actions.push(Action::Admit(self.number, Box::new(attach.clone())));
                Stage::Admitting
            }
            Stage::Admitted => owner.map_or(Stage::Drained, Stage::Draining),
            Stage::Draining(old) if owner == Some(old) => {
                let producer = sessions.owners().registered(old.node, old.boot);
                let is_fenced = sessions.owners().is_fenced(producer) || fences.is_complete(producer);
                self.drain(old, is_fenced, probes, cx)
            }
            // The input of the owner comes first: it may end the session of the other user, or leave it offline.
            Stage::Draining(_) | Stage::Drained if core.is_some_and(stays_with_its_user) => {
                Stage::Refused(ConnectRefusal::NotAuthorized)
            }
            Stage::Draining(_) | Stage::Drained => {
                cx.propose(self.group, Kind::Attach(attach.clone()));
                Stage::Proposed
            }
            Stage::Refused(reason) => {
                let (client_id, attempt) = (client_id.clone(), self.message.attempt);
                let refused = AttachRefused { client_id, owner: new, attempt, reason: reason.into() };
                self.reply(MessageKind::AttachRefused(refused), cx);
                Stage::Finished
            }
            Stage::Admitting | Stage::Proposed | Stage::Committed | Stage::Finished => Stage::Finished,
        }
    }

    /// Whether the message to the old owner is due.
    fn take_repeat(&mut self, now: Duration) -> bool {
        let is_due = now >= self.repeat_at;
        if is_due {
            self.repeat_at = now + REPEAT_INTERVAL;
        }
        is_due
    }

    /// Asks the owner to read its input. An owner on the node of the new connection always answers.
    fn drain(&mut self, old: Owner, is_fenced: bool, probes: &mut Probes, cx: &mut Context<'_>) -> Stage {
        if !old.has_boot_of(self.message.attach.owner)
            && (is_fenced || probes.watch(old.node, cx).is_cut_off || cx.now >= self.since + DRAIN_TIMEOUT)
        {
            return Stage::Drained;
        }
        if self.take_repeat(cx.now) {
            cx.send(
                Route::direct(old.node),
                MessageKind::DrainInput(DrainInput { owner: old, request: self.number }),
            );
        }
        self.stage
    }

    /// Notifies or fences the previous owners, and answers when none of them can publish.
    fn answer_if_ready(
        &mut self,
        sessions: &Sessions,
        probes: &mut Probes,
        fences: &mut Fences,
        wills: &RecentWills,
        cx: &mut Context<'_>,
    ) -> Stage {
        let is_first = self.repeat_at == self.since;
        let is_due = self.take_repeat(cx.now);
        let Attach { client_id, owner: new, .. } = &self.message.attach;
        let mut waits = sessions.outbox().holds_will_of(client_id);
        for &previous in sessions.owners().of(client_id) {
            if sessions.owners().is_closed(previous.owner.node, previous.owner.boot) {
                continue;
            }
            let (producer, direct) = (previous.producer(), Route::direct(previous.owner.node));
            let route = if previous.owner.has_boot_of(*new) {
                // A node serves one connection of a client id at a time, so a fence is not enough.
                waits = true;
                Some(direct)
            } else if sessions.owners().is_fenced(producer) {
                None
            } else {
                waits = true;
                let node = probes.watch(producer.node, cx);
                if node.is_silent || cx.now >= self.since + RELEASE_TIMEOUT || fences.is_complete(producer) {
                    fences.require(self.group, producer, cx);
                }
                node.route
            };
            if let Some(route) = route.or(is_first.then_some(direct)).filter(|_| is_due) {
                cx.send(
                    route,
                    MessageKind::SessionLost(SessionLost { client_id: client_id.clone(), previous }),
                );
            }
        }
        if waits {
            return Stage::Committed;
        }
        if let Some(mut attached) = sessions.attached(client_id) {
            attached.will_place = wills.place_of(&self.message.attach, cx);
            let fits = cx.is_own(*new) || attached.encoded_len() <= PART_BYTES;
            self.reply(if fits { MessageKind::Attached(attached) } else { self.next_part(&attached) }, cx);
        }
        Stage::Finished
    }

    fn next_part(&self, attached: &Attached) -> MessageKind {
        let all = attached.encode_to_vec();
        let mut hasher = SipHasher13::new();
        hasher.write(&all);
        let start = self.message.received;
        let rest = usize::try_from(start).ok().and_then(|start| all.get(start..)).unwrap_or_default();
        MessageKind::AttachedPart(AttachedPart {
            client_id: self.message.attach.client_id.clone(),
            owner: self.message.attach.owner,
            start,
            bytes: rest[..rest.len().min(PART_BYTES)].to_vec(),
            total: all.len() as u64,
            hash: hasher.finish(),
        })
    }

    fn reply(&self, message: MessageKind, cx: &mut Context<'_>) {
        cx.send(Route::direct(self.message.attach.owner.node), message);
    }
}

/// Proposes the end of a previous owner for its node.
pub(super) fn propose_detach(detach: Detach, cx: &mut Context<'_>) {
    let group = cx.route.session_group(&detach.client_id);
    let Some((_, sessions)) = cx.view.led(group) else { return };
    if sessions.owners().of(&detach.client_id).iter().any(|previous| previous.epoch == detach.epoch) {
        cx.propose(group, Kind::Detach(detach));
    }
}
