//! Input of the hub: requests of the workers, queries of the admin API, and frames of other nodes.

use std::sync::atomic::Ordering;

use holdfast_cluster::founding::{JoinAnswer, JoinOutcome, JoinRequest};
use holdfast_cluster::link::{Frame, Incoming, Proposed};
use holdfast_log::{GroupId, Message, NodeId};
use holdfast_node_base::metrics::Direction;
use holdfast_node_channel::kafka::{KafkaEvent, KafkaRequest};
use holdfast_node_channel::query::backup::BackupQuery;
use holdfast_node_channel::query::{NodeAction, NodeRefusal, NodeReply, Query};
use holdfast_node_channel::{
    Event, MembersRequest, Refused, ReplyTo, Request, RetainedScan, ShareMessageKind,
};
use holdfast_node_state::meta::{MetaKind, PlacementOp};
use holdfast_node_state::session::op::Kind;
use holdfast_node_time::ClockReport;
use holdfast_node_time::millis;

use crate::access::quotas::QuotaView;
use crate::delivery::barriers::{self, Waiter};
use crate::delivery::feeds::{self, path_progress};
use crate::groups::error::HubError;
use crate::membership::leadership;
use crate::membership::lease::{LEASE_ENDED, LEASE_REVOKED};
use crate::membership::members::node_operation;
use crate::peers::peer_message::{
    self, AppFrame, ChangeConfirmed, ConfirmChange, NodeStatus, PeerMessageKind,
};
use crate::proposals::confirmations::{ChangeAnswer, Confirmed};
use crate::proposals::on_commit::{OnApplied, OnCommit};
use crate::proposals::{publishes, results};
use crate::queries::list::find_missing;
use crate::queries::{lookups, subscription_changes};
use crate::rounds::request_order::Treatment;
use crate::sessions::{role_quotas, takeover_driver as takeover};
use crate::shared::exchange::member_event;
use crate::stop_phase::StopPhase;
use crate::{Hub, access, credentials, query_kinds};

impl Hub {
    /// Handles or holds the requests of a turn, and handles the round that is due.
    pub(crate) fn handle_requests(&mut self, requests: &mut Vec<Request>) -> Result<(), HubError> {
        for request in requests.drain(..) {
            match self.workers.rounds.treatment(&request) {
                Treatment::Hold => self.workers.rounds.hold(request),
                Treatment::Pass => self.handle_request(request)?,
                Treatment::Release => {
                    if !self.workers.rounds.is_empty() {
                        let round = self.workers.rounds.release(self.clock.monotonic());
                        round.into_iter().try_for_each(|held| self.handle_request(held))?;
                    }
                    self.handle_request(request)?;
                }
            }
        }
        let is_writing = self.groups.engine.is_writing();
        let round = self.workers.rounds.release_due(self.clock.monotonic(), is_writing);
        round.into_iter().try_for_each(|held| self.handle_request(held))
    }

    /// Handles a request of a worker, of the admin API, or of the process.
    fn handle_request(&mut self, request: Request) -> Result<(), HubError> {
        self.agenda.note_request(&request);
        if self.serving.is_none() && request.needs_boot() {
            // The connection is closed already, or will be when its worker learns that this node does not serve.
            return Ok(());
        }
        match request {
            Request::Qos0(batch) => self.route_qos0(batch, None),
            Request::RouteQos0(worker, batch) => self.route_qos0(batch, Some(worker)),
            Request::Qos0Paused { worker, number } => self.feeds.paused.notice_confirmed(worker, number),
            Request::OrderedDetach(detach, paths) => self.propose_detach(*detach, paths),
            Request::AwaitPaths(worker, points) => {
                let now = self.clock.monotonic();
                path_progress::await_paths(&mut self.feeds, &mut self.workers, worker, points, now);
            }
            Request::Interest(changes) => self.feeds.change_filters(changes, self.groups.route),
            Request::Publish(batch) => publishes::accept(self, batch),
            Request::SessionOp { from, group, op } => self.propose_for_session(from, group, *op),
            Request::Reconnect(attach) => takeover::connect(self, attach, true),
            Request::UnansweredSessionOp { group, op } => self.push_op(group, *op, OnApplied::Nothing),
            Request::ShareMessage { to, message } => self.send_share_message(NodeId::new(to), *message),
            Request::MembersReported(report) => self.members_reported(report),
            Request::Delivery(progress) => crate::sessions::watermarks::worker_progressed(self, progress),
            Request::Fetch(request) => crate::delivery::fetches::handle(self, *request),
            Request::ShareWindow(flush) => {
                if let Some(serving) = &mut self.serving {
                    serving.propose_share_window(*flush, &self.groups);
                }
            }
            Request::Barrier(from, covers) => barriers::request(self, Waiter::Session(from), covers),
            Request::AwaitFeeds { worker, reader, cover } => {
                barriers::request(self, Waiter::Reader { worker, reader }, vec![cover])
            }
            Request::Retained(scan) => self.scan_retained(*scan),
            Request::FindRetained(from, topics) => find_missing(self, topics, move |hub, missing| {
                hub.workers.send(from.worker, Event::RetainedMissing(from.connection, missing.into()));
            }),
            Request::OwnedRetained { from, owner } => {
                let now = self.clock.monotonic();
                role_quotas::list_retained(&mut self.peers.queries, self.groups.route, now, owner, from);
            }
            Request::Released(released) => takeover::released(self, *released),
            Request::SessionResumed { client_id, epoch } => takeover::resumed(self, client_id, epoch),
            Request::InputDrained { by, open } => takeover::input_drained(self, by, open),
            Request::Query(query) => self.answer_query(query)?,
            Request::Kafka(request) => self.handle_kafka(*request),
            Request::AccessFiles(files) => {
                let Self { access, groups, integrations, workers, .. } = self;
                access.files_changed(files, groups.meta(), integrations, workers);
            }
            Request::AccessInForce { worker, number } => self.access.worker_follows(worker, number),
            Request::FindCredentials { from, user, client_id } => {
                credentials::look_up(self, from, user.as_deref(), &client_id);
            }
            Request::Written(write, time) => {
                self.groups.engine.written(*write)?;
                self.maintenance.log_written(time, &self.groups);
            }
            Request::Flushed(flushed) => {
                self.groups.engine.flush_end(flushed.0?);
                self.maintenance.flush_ended();
            }
            // Also if a renewal has come since: the worker has forgotten what it had sent.
            Request::LeaseEnded(boot) if self.boot() == Some(boot) => self.stop_serving(LEASE_ENDED),
            Request::LeaseEnded(_) => {}
            Request::MemoryLimitChanged(budgets) => self.follow_memory_limit(&budgets),
            Request::HandOverBeforeStop(reply) => leadership::hand_over_before_stop(self, reply),
            Request::Stop => self.stop = StopPhase::Stopping,
        }
        Ok(())
    }

    fn follow_memory_limit(&mut self, budgets: &holdfast_node_channel::MemoryBudgets) {
        self.groups.engine.set_tail_cache_bytes(budgets.tail_cache_bytes);
        self.groups.machines.retained_memory.set_cache_max(budgets.retained_cache_bytes);
        self.maintenance.limits.retained_index_bytes = budgets.retained_index_bytes;
    }

    /// A worker has reported its members of shared subscriptions. After the last one, their dispatcher is told.
    fn members_reported(&mut self, report: MembersRequest) {
        if let Some(node) = self.shares.worker_reported(&report) {
            self.send_share_message(node, ShareMessageKind::MembersReported(report));
        }
    }

    fn handle_kafka(&mut self, request: KafkaRequest) {
        if let KafkaRequest::RemovalsFound(cut, found) = request {
            return crate::storage::retention::removals_found(self, &cut, found);
        }
        let now = self.clock.monotonic();
        self.kafka.handle(request, self.serving.as_mut(), &mut self.peers, now);
    }

    fn propose_for_session(&mut self, from: ReplyTo, group: GroupId, op: Kind) {
        match op {
            Kind::Subscribe(_) if self.maintenance.space.refuses(group) => {
                self.workers.reply(from, Err(Refused::Full));
            }
            Kind::Attach(attach) => takeover::connect(self, Box::new(attach), false),
            Kind::ShareJoin(join) => crate::sessions::share_limit::propose_join(self, from, group, join),
            Kind::Subscribe(op) if op.owed.iter().any(|replay| !replay.log.is_empty()) => {
                let tag = OnApplied::Replay(from, crate::storage::log_bounds::replays_of(&op).into());
                self.push_op(group, Kind::Subscribe(op), tag);
            }
            op => self.push_op(group, op, OnApplied::Reply(from)),
        }
    }

    fn scan_retained(&mut self, scan: RetainedScan) {
        if !crate::delivery::retained::is_at_statistics(&scan) {
            return crate::delivery::retained::send_page(self, scan);
        }
        let page = self.sys_topics.page(&scan, self.clock.now(), &self.groups);
        self.workers.send(scan.from.worker, Event::Retained(Box::new(page)));
    }

    fn answer_query(&mut self, query: Query) -> Result<(), HubError> {
        // The receiver of a reply may have given up, so errors are ignored.
        match query {
            Query::Node { node, action, reply } => self.run_node_action(node, action, reply),
            Query::PauseMoves { paused, reply } => {
                let op = PlacementOp { paused: Some(paused), ..PlacementOp::default() };
                self.propose_for_operator(Ok(MetaKind::Placement(op)), reply);
            }
            Query::Reshape { plan, reply } => {
                self.propose_for_operator(crate::reshape::first_operation(plan, self.groups.meta()), reply);
            }
            Query::HandOver { reply } => {
                leadership::begin_hand_over(self);
                let _ = reply.send(());
            }
            Query::Backup(query) => {
                // Its view of the store needs both halves at rest, and no cut may delete files under it.
                if matches!(query, BackupQuery::StandStill { .. }) {
                    self.groups.engine.sync_log()?;
                }
                // During a reshape the groups do not fit together.
                let serving = self.serving.as_mut().filter(|serving| serving.stage.is_none());
                let reads = serving.map(|serving| &mut serving.reads);
                self.maintenance.backups.answer(query, reads, self.clock.monotonic(), &mut self.groups);
            }
            Query::Clients { .. }
            | Query::FurthestBehind { .. }
            | Query::Subscriptions { .. }
            | Query::SharedSubscriptions { .. }
            | Query::Retained { .. } => self.lists.push_back(query),
            // A frozen group would acknowledge the change and drop it. Without a reply the request counts as failed.
            Query::Disconnect { .. } | Query::EndSession { .. } if self.is_paused() => {}
            Query::EndSession { client_id, subject, reply } => takeover::end(self, client_id, subject, reply),
            Query::Disconnect { client_id, forget, reply } => {
                takeover::disconnect(self, client_id, forget, reply)
            }
            Query::ChangeSubscription(request) => subscription_changes::begin(self, request),
            Query::Append(append) => self.append(append),
            Query::Kafka(query) => self.workers.send_to_kafka(KafkaEvent::Query(query)),
            Query::DeadLetters(query) => crate::dead_letters::answer(self, query),
            Query::Integration(query) => crate::integrations::answer(self, query),
            Query::ResetShare { share, next, reply } => lookups::reset_share(self, share, next, reply),
            Query::GiveUpShared { share, partition, offset, reply } => {
                crate::shared::give_up::begin(self, share, partition, offset, reply)
            }
            Query::Delayed(query) => crate::delayed::answer(self, query),
            Query::Publishers { hashes, reply } => lookups::publishers(self, hashes, reply),
            Query::Status(query) => lookups::answer_status(self, query),
            Query::Nodes(query) => self.node_questions.handle(query, self.groups.meta(), &mut self.peers),
            Query::Harm(query) => crate::queries::harm::answer(self, query),
            Query::Subscribers { topics, reply } => self.workers.count_subscribers(topics, reply),
            Query::MoveClients { selection, refuse_for, reply } => {
                if !refuse_for.is_zero() {
                    let until = millis(self.clock.monotonic() + refuse_for);
                    self.shared.refuses_clients_until.store(until, Ordering::Relaxed);
                }
                self.workers.move_clients(selection, reply);
            }
            Query::Watch(watch) if self.lease.serving() => self.workers.watch(watch),
            Query::Watch(_) => {}
            Query::ChangeAccess { op, confirm, reply } => {
                self.change_access(op, ChangeAnswer { confirm, reply })
            }
            Query::ConfirmAccess { scope, reply } => self.confirm_access(scope, reply),
            Query::AccessRow { .. }
            | Query::AccessRows { .. }
            | Query::Audit { .. }
            | Query::Refusals { .. }
            | Query::Limits { .. } => access::queries::answer(query, self),
            other => self.view().answer(other),
        }
        Ok(())
    }

    /// Proposes an operator's action on a node. The reply follows when it is committed.
    fn run_node_action(&mut self, number: u64, action: NodeAction, reply: NodeReply) {
        let is_own_undrain = number == self.node() && action == (NodeAction::Drain { on: false });
        if is_own_undrain && self.groups.meta().is_draining(number) {
            return self.lease.begin_undrain(reply);
        }
        let usage = self.view().usage(number);
        self.propose_for_operator(node_operation(number, action, usage, self.groups.meta()), reply);
    }

    fn propose_for_operator(&mut self, operation: Result<MetaKind, NodeRefusal>, reply: NodeReply) {
        match (operation, &mut self.serving) {
            (_, None) => drop(reply.send(Err(NodeRefusal::NotServing))),
            (Ok(operation), Some(serving)) => {
                serving.proposals.push_meta(operation, OnCommit::NodeAction(reply));
            }
            (Err(refusal), _) => drop(reply.send(Err(refusal))),
        }
    }

    /// Handles everything that arrived from other nodes.
    pub(crate) fn receive_from_peers(&mut self) -> Result<(), HubError> {
        let mut incoming = self.peers.receive(self.clock.monotonic());
        for one in incoming.drain(..) {
            self.agenda.note_incoming(&one);
            match one {
                Incoming::Frame { from, frame } => self.receive_frame(from, frame)?,
                Incoming::Up { node, .. } => self.peer_connected(node),
                Incoming::Down { node } => self.peer_disconnected(node),
                Incoming::Ask { frame: Frame::App(question), reply, .. } => {
                    if let Some(request) = JoinRequest::decode(&question) {
                        let outcome = self.join(&request);
                        reply.send(Frame::App(JoinAnswer::new(outcome).encode()));
                    } else if let Some(answer) = self.peers.answer_non_member(question) {
                        reply.send(Frame::App(answer));
                    }
                }
                Incoming::Ask { .. } | Incoming::Answer { .. } => {}
            }
        }
        self.peers.reuse(incoming);
        Ok(())
    }

    fn join(&mut self, request: &JoinRequest) -> JoinOutcome {
        let proposals = self.serving.as_mut().filter(|_| self.lease.serving());
        let proposals = proposals.map(|serving| &mut serving.proposals);
        self.nodes.join(request, self.clock.monotonic(), &self.groups, proposals)
    }

    fn peer_connected(&mut self, node: NodeId) {
        tracing::debug!(%node, "connected");
        self.peers.connected(node);
        self.lease.renewals.peer_connected(node.get());
        self.feeds.set_connected(node, true, &self.groups);
        self.peers.send_status_soon();
        self.groups.leaders.led_by(node).into_iter().for_each(|group| takeover::leader_changed(self, group));
        let Some(serving) = &mut self.serving else { return };
        for group in self.groups.leaders.led_by(node) {
            serving.proposals.resend(group);
            self.peers.queries.sent.resend(group);
        }
        serving.proposals.paths.repeat_round(node);
        for request in serving.dispatchers.requests() {
            self.send_share_message(node, ShareMessageKind::RequestMembers(request));
        }
    }

    fn peer_disconnected(&mut self, node: NodeId) {
        tracing::debug!(%node, "not connected");
        self.peers.disconnected(node);
        self.feeds.set_connected(node, false, &self.groups);
        self.shares.node_disconnected(node);
        if let Some(serving) = &mut self.serving {
            serving.dispatchers.node_disconnected(node, &mut self.workers);
        }
        self.remove_share_members(node, u64::MAX);
        self.groups.node_disconnected(node);
        leadership::forget_absent_leaders(self);
    }

    fn receive_frame(&mut self, from: NodeId, frame: Frame) -> Result<(), HubError> {
        match frame {
            Frame::Raft(messages) => {
                for bytes in messages {
                    let size = bytes.len();
                    match Message::decode(bytes) {
                        Ok(message) => {
                            self.peers.traffic.raft(message.kind(), Direction::In, size);
                            if message.has_entries() {
                                self.workers.rounds.append_arrived(
                                    from,
                                    message.group(),
                                    self.peers.received_at,
                                );
                            }
                            self.groups.engine.step(message);
                        }
                        Err(error) => {
                            tracing::warn!(%from, %error, "dropped a Raft message that cannot be decoded")
                        }
                    }
                }
            }
            Frame::Propose(proposal) => results::receive_proposal(self, from, proposal, false),
            Frame::ProposeForResult(proposal) => results::receive_proposal(self, from, proposal, true),
            Frame::Proposed(answer) => self.receive_refusal(answer),
            Frame::App(bytes) => match peer_message::decode(bytes) {
                Ok(AppFrame::Message(message)) => self.receive_peer_message(from, message),
                Ok(AppFrame::Bulk(bulk)) => {
                    self.agenda.note_control_input();
                    self.peers.traffic.raft(bulk.kind(), Direction::In, bulk.encoded_len());
                    self.groups.engine.step_bulk(bulk)?;
                }
                Ok(AppFrame::Unknown) => {}
                Err(error) => tracing::warn!(%from, %error, "dropped a frame that cannot be decoded"),
            },
            Frame::Leaving => self.peers.leaving(from),
            Frame::ReadIndex { .. } | Frame::ReadIndexed { .. } => {}
        }
        Ok(())
    }

    /// Handles the refusal of a proposal by a leader on another node.
    fn receive_refusal(&mut self, answer: Proposed) {
        let Proposed { group, node, boot, seq, result } = answer;
        let Err(refusal) = result else { return };
        if node == self.groups.node && boot.get() == 0 {
            return self.lease.request_refused(seq, refusal);
        }
        let now = self.clock.now();
        if let Some(serving) = &mut self.serving
            && serving.proposals.belong_to(node, boot)
            && serving.proposals.refused(group, seq, refusal, now)
        {
            self.stop_serving(LEASE_REVOKED);
        }
    }

    fn receive_peer_message(&mut self, from: NodeId, message: PeerMessageKind) {
        self.agenda.note_peer_message(&message);
        match message {
            PeerMessageKind::NodeStatus(status) => self.receive_status(from, *status),
            PeerMessageKind::NodeHeartbeat(heartbeat) => {
                self.peers.count_heartbeat(Direction::In, &heartbeat);
                self.groups.engine.step_heartbeat(from, heartbeat);
            }
            PeerMessageKind::Watermark(watermark) => crate::sessions::watermarks::receive(self, watermark),
            PeerMessageKind::Announcement(led) => leadership::receive_announcement(self, from, &led),
            PeerMessageKind::LeaderQueries(queries) => {
                query_kinds::receive_queries(&mut self.peers, &self.clock, from, queries)
            }
            PeerMessageKind::LeaderAnswers(answers) => query_kinds::receive_answers(self, answers),
            PeerMessageKind::ProposalResults(committed) => results::receive(self, committed),
            PeerMessageKind::Qos0Batches(batches) => feeds::receive_qos0(self, from, batches),
            PeerMessageKind::Feed(message) => {
                let now = self.clock.monotonic();
                feeds::receive(&mut self.groups, &mut self.workers, &mut self.feeds, (from, message), now)
            }
            PeerMessageKind::Takeover(batch) => takeover::receive(self, from, batch),
            PeerMessageKind::Disconnect(owner) => takeover::close_for_operator(self, owner),
            PeerMessageKind::ConfirmChange(ConfirmChange { request, group, version }) => {
                let by = Confirmed { node: from, request };
                self.access.confirmations.wait(by, GroupId::new(group), version);
                credentials::changed(self, GroupId::new(group), version);
            }
            PeerMessageKind::ChangeConfirmed(ChangeConfirmed { request }) => {
                self.access.confirmations.confirmed(from, request);
            }
            PeerMessageKind::QuotaGrant(grant) => {
                let now = self.clock.monotonic();
                self.access.quotas.receive_grant(&grant, &self.groups, &mut self.peers, now);
            }
            PeerMessageKind::Question(question) => self.node_questions.asked(from, question, &mut self.peers),
            PeerMessageKind::Kafka(call) => self.workers.send_to_kafka(KafkaEvent::Call(from.get(), call)),
            PeerMessageKind::Answer(answer) => self.node_questions.answered(from, answer),
            PeerMessageKind::Fetch(message) => crate::delivery::fetches::receive(self, from, message),
            PeerMessageKind::ShareMessages(messages) => {
                for message in messages.messages.into_iter().filter_map(|message| message.kind) {
                    self.receive_share_message(from, message);
                }
            }
        }
    }

    fn receive_status(&mut self, from: NodeId, mut status: NodeStatus) {
        leadership::receive_announcement(self, from, &std::mem::take(&mut status.leads));
        let now = self.clock.now();
        let NodeStatus { system_time, group_time, serving: has_boot, .. } = status;
        self.clock.receive_report(from, ClockReport { system_time, group_time, has_boot });
        self.groups.receive_reports(std::mem::take(&mut status.groups));
        status.renewals.drain(..).for_each(|renewal| self.lease.renewals.insert(renewal));
        if let Some(report) = status.report.take() {
            self.sys_topics.receive(from, report, now);
        }
        let digests = std::mem::take(&mut status.verified_secrets);
        self.shared.logins.receive_digests(&digests, now.group);
        let ticket_keys = std::mem::take(&mut status.ticket_keys);
        if let Some(known) = self.shared.ticket_keys.get() {
            known.receive(&ticket_keys, now.group);
        }
        if let Some(report) = status.quota.take() {
            let view = QuotaView { groups: &self.groups, leases: &self.lease.cluster, now: now.monotonic };
            self.access.quotas.receive_report(from, &report, view, &mut self.peers);
        }
        self.peers.receive_status(from, status, now.monotonic);
    }

    /// Sends the status of this node to the others.
    pub(crate) fn send_status(&mut self) {
        let (now, boot) = (self.clock.now(), self.boot());
        let status = NodeStatus {
            renewals: self.lease.renewals.for_status(self.node(), now.group),
            system_time: self.clock.system_time(),
            group_time: self.clock.reported_time(),
            leads: self.groups.leaders.announcement(),
            full: self.maintenance.space.is_full(),
            slow: self.maintenance.syncs.is_slow(),
            memory_low: self.shared.memory.is_low_here(),
            retained_index_full: self.maintenance.is_index_full(&self.groups),
            catching_up: self.groups.catching_up(),
            serving: boot.is_some(),
            kafka: self.kafka.endpoints.clone(),
            stopping: self.stop.is_leaving(),
            has_shares: self.shares.exist_locally,
            fleet_rate: self.workers.rounds.fleet.local(),
            report: Some(self.sys_topics.report(boot, now, &mut self.groups)),
            verified_secrets: self.shared.logins.take_new_digests(),
            ticket_keys: self.shared.ticket_keys.get().map(|keys| keys.all(now.group)).unwrap_or_default(),
            groups: self.groups.make_reports(),
            figures: Some(self.view().figures()),
            quota: self.access.quotas.report(&self.groups, now.monotonic),
        };
        let quota = status.quota;
        self.peers.send_status(status, now.monotonic);
        if let Some(report) = quota {
            let view = QuotaView { groups: &self.groups, leases: &self.lease.cluster, now: now.monotonic };
            self.access.quotas.receive_report(self.groups.node, &report, view, &mut self.peers);
        }
    }

    /// Sends a message about a shared subscription to a node, which may be this one.
    pub(crate) fn send_share_message(&mut self, to: NodeId, message: ShareMessageKind) {
        if to == self.groups.node {
            self.receive_share_message(to, message);
        } else {
            self.shares.send(to, message, &mut self.peers);
        }
    }

    fn receive_share_message(&mut self, from: NodeId, message: ShareMessageKind) {
        self.agenda.note_share_message(&message);
        match message {
            ShareMessageKind::RequestMembers(request) => {
                self.shares.request_members(from, request, &self.groups)
            }
            ShareMessageKind::MembersReported(_)
            | ShareMessageKind::Member(_)
            | ShareMessageKind::Gone(_)
            | ShareMessageKind::Done(_)
            | ShareMessageKind::DoneRun(_) => {
                if let Some(serving) = &mut self.serving {
                    serving.dispatchers.receive(from, message, &self.groups, &mut self.workers);
                }
            }
            ShareMessageKind::Joined(_)
            | ShareMessageKind::Assign(_)
            | ShareMessageKind::AssignRun(_)
            | ShareMessageKind::DoneRecorded(_) => {
                if let Some((owner, event)) = member_event(message, self.groups.route)
                    && self.is_of_this_boot(owner)
                    && self.workers.numbers().contains(&owner.worker)
                {
                    self.workers.send(owner.worker, event);
                }
            }
        }
    }

    /// Informs the dispatchers here that the boots of a node up to `boot` have ended, or that it cannot be reached.
    pub(crate) fn remove_share_members(&mut self, node: NodeId, boot: u64) {
        if self.serving.as_ref().is_some_and(|serving| !serving.dispatchers.is_empty()) {
            self.workers.send_to_all(|| Event::ShareNodeLost { node: node.get(), boot });
        }
    }
}
