//! CONNECTs of this node that the leader of their session group has not answered.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_state::session::Attached;
use holdfast_node_state::session::op::Attach;
use holdfast_node_state::session::record::Owner;
use prost::Message as _;

use super::connect_window::ConnectWindow;
use super::context::{Action, Context, REPEAT_INTERVAL, Route};
use super::freshness::Freshness;
use crate::message::{AttachRefused, AttachedPart, MessageKind, RequestAttach};

/// Time after which a request is sent again. It grows by as much with each repetition.
const RETRY: Duration = Duration::from_millis(250);
/// Longest time between two repetitions.
pub(super) const RETRY_MAX: Duration = Duration::from_secs(2);

/// CONNECTs without an answer.
#[derive(Debug, Default)]
pub(super) struct PendingConnects {
    /// Only the first CONNECT of a client id is sent, so that they take effect in their order.
    clients: BTreeMap<String, VecDeque<PendingConnect>>,
    /// Connections that have ended since the last check.
    ended: BTreeSet<Owner>,
    window: ConnectWindow,
    next_check: Duration,
}

#[derive(Debug)]
struct PendingConnect {
    group: GroupId,
    request: Box<RequestAttach>,
    retry_at: Duration,
    /// Time between the last two sends to this leader.
    retry: Duration,
    /// The first bytes of a large answer.
    answer: Vec<u8>,
    answer_hash: u64,
}

impl PendingConnects {
    pub(super) fn add(&mut self, attach: Attach, only_replaces: bool, cx: &mut Context<'_>) {
        if !cx.is_own(attach.owner) {
            return;
        }
        let group = cx.route.session_group(&attach.client_id);
        self.window
            .push(group, Box::new(RequestAttach { attach, only_replaces, ..RequestAttach::default() }));
        self.fill_window(group, cx);
    }

    fn fill_window(&mut self, group: GroupId, cx: &mut Context<'_>) {
        while let Some(request) = self.window.pop(group, cx.route.session_groups()) {
            let queue = self.clients.entry(request.attach.client_id.clone()).or_default();
            let mut pending = PendingConnect {
                group,
                request,
                retry_at: cx.now,
                retry: Duration::ZERO,
                answer: Vec::new(),
                answer_hash: 0,
            };
            if queue.is_empty() {
                self.window.opened(group);
                pending.send(cx);
            }
            queue.push_back(pending);
        }
    }

    fn get(&mut self, client_id: &str, owner: Owner) -> Option<&mut PendingConnect> {
        self.clients.get_mut(client_id)?.front_mut().filter(|first| first.request.attach.owner == owner)
    }

    /// Removes a CONNECT, and sends the next one of its client id. Returns whether it was pending.
    pub(super) fn remove(&mut self, client_id: &str, owner: Owner, cx: &mut Context<'_>) -> bool {
        let Some(queue) = self.clients.get_mut(client_id) else { return false };
        let Some(PendingConnect { group, .. }) =
            queue.pop_front_if(|first| first.request.attach.owner == owner)
        else {
            return false;
        };
        match queue.front_mut() {
            Some(next) => next.send(cx),
            None => {
                self.clients.remove(client_id);
                self.window.closed(group);
                self.fill_window(group, cx);
            }
        }
        true
    }

    /// Handles an answer. That of a stale group is requested again later: nothing would close its connection.
    pub(super) fn attached(
        &mut self,
        mut attached: Box<Attached>,
        freshness: &Freshness,
        cx: &mut Context<'_>,
    ) {
        let core = &attached.record.core;
        if let Some(owner) = core.owner
            && !freshness.is_stale(cx.route.session_group(&core.client_id))
            && self.remove(&core.client_id, owner, cx)
        {
            attached.publisher = cx.view.publisher(&core.client_id);
            cx.actions.push(Action::Accept(owner, attached));
        }
    }

    /// Handles a part of a large answer, and requests the next one.
    pub(super) fn receive_part(&mut self, part: &AttachedPart, freshness: &Freshness, cx: &mut Context<'_>) {
        let Some(pending) = self.get(&part.client_id, part.owner) else { return };
        if std::mem::replace(&mut pending.answer_hash, part.hash) != part.hash {
            pending.answer.clear();
        }
        if part.start != pending.answer.len() as u64 {
            return;
        }
        pending.answer.extend_from_slice(&part.bytes);
        if (pending.answer.len() as u64) < part.total {
            pending.send(cx);
        } else if let Ok(attached) = Attached::decode(&*std::mem::take(&mut pending.answer)) {
            self.attached(Box::new(attached), freshness, cx);
        }
    }

    pub(super) fn refused(&mut self, refused: &AttachRefused, cx: &mut Context<'_>) {
        let pending = self.get(&refused.client_id, refused.owner);
        if pending.is_some_and(|pending| pending.request.attempt == refused.attempt) {
            self.remove(&refused.client_id, refused.owner, cx);
            cx.actions.push(Action::Refuse(refused.owner, refused.reason()));
        }
    }

    /// A connection has ended. Its CONNECT must not take the session from a later connection.
    pub(super) fn connection_ended(&mut self, owner: Owner) {
        if !self.window.withdraw(owner) {
            self.ended.insert(owner);
        }
    }

    /// Removes the CONNECTs of ended connections. One that was sent may be committed, so it still needs an answer.
    fn withdraw_ended(&mut self, cx: &mut Context<'_>) {
        let ended = std::mem::take(&mut self.ended);
        if ended.is_empty() {
            return;
        }
        self.clients.retain(|client_id, queue| {
            queue.retain_mut(|pending| {
                let request = &mut *pending.request;
                request.has_ended |= ended.contains(&request.attach.owner);
                !request.has_ended || request.attempt > 0
            });
            if queue.is_empty() {
                self.window.closed(cx.route.session_group(client_id));
            }
            !queue.is_empty()
        });
        cx.route.all_session_groups().for_each(|group| self.fill_window(group, cx));
    }

    /// Sends the requests of a group again.
    pub(super) fn repeat_group(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let sent = self.clients.values_mut().filter_map(VecDeque::front_mut);
        for pending in sent.filter(|pending| pending.group == group) {
            pending.retry = Duration::ZERO;
            pending.send(cx);
        }
    }

    /// Sends the requests again whose answer is late.
    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        if now >= self.next_check {
            self.next_check = now + REPEAT_INTERVAL;
            self.withdraw_ended(cx);
            let sent = self.clients.values_mut().filter_map(VecDeque::front_mut);
            sent.filter(|pending| now >= pending.retry_at).for_each(|pending| pending.send(cx));
        }
    }
}

impl PendingConnect {
    fn send(&mut self, cx: &mut Context<'_>) {
        let Some((leader, term)) = cx.view.leader(self.group) else { return };
        self.retry = RETRY_MAX.min(self.retry + RETRY);
        self.retry_at = cx.now + self.retry;
        self.request.attach.term = Some(term);
        self.request.attempt += 1;
        self.request.received = self.answer.len() as u64;
        cx.send(Route::direct(leader), MessageKind::RequestAttach(self.request.clone()));
    }
}
