//! Events from the hub, the log reader, other workers and the clock: each one is passed to the part that it concerns.

use std::sync::Arc;

use holdfast_codec::{ReasonCode, Version};
use holdfast_log::GroupId;
use holdfast_node_access::RefusalCode;
use holdfast_node_access::logins::ProviderReason;
use holdfast_node_base::metrics::{Connect, count_ack_timeouts};
use holdfast_node_base::routing::Partition;
use holdfast_node_base::share_shard::subscription_of;
use holdfast_node_channel::arrivals::{Arrivals, Piece};
use holdfast_node_channel::{
    ConnectionKey, Departure, Event, FeedEvent, Qos0Pause, ReadAnswer, Refused, ReplayPage, Request,
};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_sieve::Place;
use holdfast_node_state::partition::OwnedRetained;
use holdfast_node_state::session::op::{Detach, Kind};
use holdfast_node_state::session::{Attached, Outcome};

use super::connect::{handshake, held_connacks};
use super::connection::retained_will::RetainedWill;
use super::delivery::arrivals;
use super::delivery::broadcasts;
use super::delivery::check_holds;
use super::delivery::event_backlog::{EVENT_WORK, is_answer};
use super::publish::ended_publishers::intents_stale;
use super::publish::paused_results::PublishResult;
use super::publish::publisher::SettleAction;
use super::publish::{qos2_inbound, retained_limits};
use super::reports::{client_events, client_log, refusals};
use super::requests::{RequestKey, change_subscription};
use super::shared::MemberFinished;
use super::walks;
use super::{Close, Conn, Phase, UnreadInput, Worker, cursors, delivery, status};

impl Worker {
    /// Handles one event.
    pub fn event(&mut self, event: Event) {
        self.follow_clock();
        if let Some(change) = &mut self.walks.boot_change {
            return change.deferred.push(event);
        }
        if matches!(event, Event::Boot(_) | Event::Stop) {
            // No later answer may pass these two, so nothing waits behind them.
            while self.handle_waiting_event() {
                // In a spent turn each step would deliver a single record of its batch.
                self.delivery.events.work = 0;
            }
            self.handle(self.now.monotonic, event);
        } else if let Some(event) = self.delivery.events.admit(event, &self.conns.env) {
            self.handle(self.now.monotonic, event);
        }
    }

    /// End of turn: handles one event that has waited, and more as far as the turn has work left.
    pub(super) fn continue_events(&mut self) {
        while self.handle_waiting_event() && !self.delivery.events.is_turn_spent(&self.conns.env) {}
    }

    /// Returns whether there was one.
    fn handle_waiting_event(&mut self) -> bool {
        let Some((since, event)) = self.delivery.events.pop() else { return false };
        self.handle(since, event);
        true
    }

    /// Handles an event that came at the monotonic time `since`.
    fn handle(&mut self, since: u64, event: Event) {
        if !is_answer(&event) {
            self.delivery.events.work += EVENT_WORK;
        }
        match event {
            Event::BarrierPassed { .. } | Event::BarrierDelayed { .. } | Event::BarrierFailed { .. } => {
                self.delivery.order.push_barrier(event)
            }
            Event::Qos0(batch) => {
                let (_, conns, mut qos0) = self.publishing();
                if let Some(rest) = qos0.receive(conns, &batch) {
                    self.delivery.events.put_back(since, rest);
                }
            }
            event => self.dispatch(event),
        }
        self.release_ordered();
    }

    /// Delivers the records whose turn has come, and answers the barriers behind them.
    fn release_ordered(&mut self) {
        if self.walks.boot_change.is_some() {
            return;
        }
        arrivals::release(&mut self.conns, &mut self.delivery, &mut self.dispatcher);
        while let Some(answer) = self.delivery.order.next_barrier() {
            self.dispatch(answer);
        }
    }

    fn dispatch(&mut self, event: Event) {
        if !self.delivery.broadcasts.is_empty()
            && let Some(key) = broadcasts::session_of(&event)
        {
            broadcasts::deliver_pending(&mut self.conns, &mut self.delivery, key.slot);
        }
        let (conns, delivery) = (&mut self.conns, &mut self.delivery);
        let (env, tails, subscriptions) = (&mut conns.env, &delivery.tails, &mut delivery.subscriptions);
        match event {
            Event::Entry(partition, entry) => self.receive_piece(&Piece::Entry(partition, entry), None),
            Event::Selected(records) => self.receive_piece(&Piece::Selected(records), None),
            Event::Arrivals(arrivals) => self.receive_arrivals(&arrivals),
            Event::FeedStarted(next) => delivery.tails.start(&next),
            Event::Settled { partition, count, refused } => {
                self.publishes_settled(PublishResult { partition, count, refused })
            }
            Event::Attached(key, attached) => self.connect_committed(key, &attached),
            Event::ConnectRefused(key, reason) => self.refuse_connecting(key, reason),
            event @ (Event::SecretChecked { .. }
            | Event::ServiceAnswered { .. }
            | Event::CredentialsFound { .. }) => self.continue_authentication(event),
            Event::AccessChanged(change) => {
                self.dispatcher.follow_policies(env);
                walks::change_access(self, change.into());
            }
            Event::OpCommitted { connection, tag, outcome } => self.op_committed(connection, tag, outcome),
            event @ (Event::BarrierPassed { .. }
            | Event::BarrierDelayed { .. }
            | Event::BarrierFailed { .. }) => self.barrier_event(event),
            Event::ReportDelivery { boot } => self.cursors.report_requested(conns, delivery, boot),
            Event::Boot(boot) => self.boot_changed(boot),
            Event::GroupStale(group) => self.group_stale(group),
            Event::Retained(page) => self.catch_up.retained_page(conns, delivery, *page),
            Event::CloseConnection { connection, taken_over } => self.close_by_hub(connection, taken_over),
            Event::DrainInput { connection, by } => self.closing.drain_input(conns, connection, by),
            Event::Read(answer) => self.log_read(&answer),
            Event::Replay(answer) => self.receive_replay(*answer),
            Event::Qos0Routed(bytes) => self.qos0.routed(bytes),
            Event::Qos0Pause(pause) => self.follow_pause(pause),
            Event::PathsReached(points) => {
                points.iter().for_each(|(path, point)| delivery.order.reached(*path, *point))
            }
            Event::RoutersReplaced => self.qos0.barrier_passed(env),
            Event::SysTopics(values) => {
                self.integrations.send_statistics(&mut self.conns, &values);
                let (_, conns, mut qos0) = self.publishing();
                qos0.deliver_sys_topics(conns, &values);
            }
            Event::Subscriptions(question) => status::read_subscriptions(conns, &question),
            Event::Connections(question) => status::read_connections(conns, delivery, &question),
            Event::SlowConsumers(search) => status::find_slow_consumers(conns, tails, &search),
            Event::MoveClients(question) => walks::move_clients(self, question),
            Event::CountClosed(question) => walks::count_closed(self, question),
            Event::OwnedRetained { connection, tag, found } => self.retained_listed(connection, tag, found),
            Event::RetainedMissing(key, topics) => retained_limits::found_missing(conns, key, &topics),
            Event::CountSubscribers(question) => status::count_subscribers(subscriptions, &question),
            Event::ChangeSubscription(key, change) => {
                change_subscription(conns, delivery, &mut self.requests, key, *change)
            }
            Event::Feed(request) => self.integrations.handle(conns, request, self.walks.stopping),
            Event::Watch(watch) => delivery.watchers.add(env, subscriptions, *watch),
            Event::MemoryLimitChanged(budgets) => {
                Arc::make_mut(&mut env.settings).set_budgets(&budgets);
                delivery.tails.set_bytes_max(budgets.worker_tail_bytes);
            }
            Event::Kafka(_) => unreachable!("only the Kafka thread gets them"),
            Event::Accepted(..) => unreachable!("the driver handles accepted connections"),
            Event::Stop => walks::stop(self),
            event => self.share_event(event),
        }
    }

    /// Lets publishes and their results continue, unless the new notice still pauses them.
    fn follow_pause(&mut self, pause: Arc<Qos0Pause>) {
        self.delivery.order.note_pause();
        self.dispatcher.follow_closing(&pause.closing);
        self.publisher.deferring.extend(self.qos0.set_pause(pause));
        self.publisher.paused_results.take().for_each(|result| self.publishes_settled(result));
    }

    fn retained_listed(&mut self, key: ConnectionKey, asked_at: u64, found: Option<Arc<OwnedRetained>>) {
        if let Err(close) = retained_limits::listed(&mut self.conns, key, asked_at, found.as_deref()) {
            self.close(key, close);
        }
    }

    /// Handles an event about shared subscriptions.
    fn share_event(&mut self, event: Event) {
        let (conns, delivery, dispatcher) = (&mut self.conns, &mut self.delivery, &mut self.dispatcher);
        let (env, tails, subscriptions) = (&mut conns.env, &delivery.tails, &mut delivery.subscriptions);
        match event {
            Event::DispatcherTerm(group, term) => dispatcher.term_changed(env, subscriptions, group, term),
            Event::ShareGroupReady(group, term) => dispatcher.group_ready(group, term),
            Event::MembersRequested(requests) => delivery.members.members_requested(conns, &requests),
            Event::ShareStarted(window) => dispatcher.start(env, tails, subscriptions, &window),
            Event::ShareFed(number) => dispatcher.feeds_complete(env, tails, number, &[]),
            Event::ShareFedExcept(number, open) => dispatcher.feeds_complete(env, tails, number, &open),
            Event::ShareRouted(number) => dispatcher.routers_informed(env, number),
            Event::ShareMember(member) => dispatcher.member_joined(env, tails, &member),
            Event::ShareMemberGone(gone) => dispatcher.member_gone(env, &gone),
            // Its dead letters would prolong the stop, and the majority may be gone. The next dispatcher is told again.
            Event::ShareMemberLeft { .. } if self.walks.stopping => {}
            Event::ShareMemberLeft { share, client_id } => dispatcher.member_left(env, &share, &client_id),
            Event::ShareNodeLost { node, boot } => dispatcher.node_lost(env, node, boot),
            Event::ShareRemoved(share) => dispatcher.remove(env, subscriptions, &share),
            Event::ShareReset(reset) => dispatcher.reset(env, tails, &reset),
            Event::ShareGiveUp { share, position } => dispatcher.give_up(&share, position),
            Event::ShareWindowCommitted(tag) => dispatcher.window_committed(env, tag),
            Event::Assign(assign) => self.catch_up.receive_assignment(conns, delivery, assign),
            Event::AssignRun(run) => {
                for assign in run.into_assignments(conns.env.context.route) {
                    self.catch_up.receive_assignment(conns, delivery, assign);
                }
            }
            Event::ShareDoneRun(run) => dispatcher.member_acknowledged(env, &run),
            Event::ShareMessageDone { share, client_id, done, notify, outcome } => {
                let notify = notify.map(|owner| *owner);
                dispatcher.member_finished(
                    env,
                    &share,
                    MemberFinished { client_id: &client_id, position: done.into(), outcome, notify },
                );
            }
            Event::ShareJoined { connection, share } => {
                if delivery.members.registered(connection, &share) {
                    self.requests.member_known(conns, delivery, connection, subscription_of(&share));
                    held_connacks::release_if_ready(conns, delivery, connection);
                }
            }
            Event::ShareDoneRecorded { connection, done, share_hash } => {
                delivery.share_done_recorded(conns, connection, done.into(), share_hash);
            }
            event => unreachable!("{event:?} concerns no part of a worker"),
        }
    }

    /// Passes a result to the client that waits for it.
    fn continue_authentication(&mut self, event: Event) {
        let (conns, authentication) = (&mut self.conns, &mut self.authentication);
        let (key, step) = match event {
            Event::SecretChecked { connection, result } => {
                (connection, authentication.secret_checked(conns, connection, result))
            }
            Event::ServiceAnswered { connection, answer } => {
                (connection, authentication.service_answered(conns, connection, answer))
            }
            Event::CredentialsFound { connection, found } => {
                (connection, authentication.credentials_found(conns, connection, found))
            }
            _ => return,
        };
        if let Err(close) = self.continue_connect(key, step) {
            self.close(key, close);
        }
    }

    fn receive_arrivals(&mut self, arrivals: &Arrivals) {
        let is_worthwhile = arrivals::is_sifted(&self.conns.env, arrivals.record_count());
        let mut passed = Vec::new();
        for (piece, records) in arrivals.pieces() {
            // Each piece is sifted by itself, because the one before may have let subscriptions begin.
            let is_sifted = is_worthwhile
                && self.delivery.subscriptions.sieve().is_some_and(|sieve| {
                    sieve.sift(&arrivals.hashes, arrivals.sources(), records.clone(), &mut passed)
                });
            self.receive_piece(piece, is_sifted.then_some(&passed));
            self.release_ordered();
        }
    }

    fn receive_piece(&mut self, piece: &Piece, passed: Option<&[Place]>) {
        arrivals::receive_piece(&mut self.conns, &mut self.delivery, &mut self.dispatcher, piece, passed);
        self.catch_up.entries_arrived(&mut self.conns);
    }

    /// The oldest `count` publishes for a partition are settled.
    fn publishes_settled(&mut self, result: PublishResult) {
        // The lease has ended here before the hub knew it, and the publishes are forgotten.
        if self.conns.env.context.boot == 0 {
            return;
        }
        let route = self.conns.env.context.route;
        if self.publisher.paused_results.keep(result, self.qos0.pause(), &self.publisher.retained_qos0, route)
        {
            return;
        }
        let PublishResult { partition, count, refused } = result;
        let waited_ms = self.conns.env.settle_times.settled(
            partition,
            count,
            self.now.monotonic,
            self.conns.env.context.shared.totals(),
        );
        let unsettled_bytes = self.publisher.budget.unsettled_bytes_of(partition);
        let mut run = self.publisher.begin_settle(partition, count, refused);
        loop {
            let (publisher, conns, mut qos0) = self.publishing();
            let action = publisher.settle(conns, &mut run);
            // Before a connection is closed, because its session has the paths that these messages depend on.
            publisher.route_unretained(conns, &mut qos0);
            match action {
                Some(SettleAction::Close(key, close)) => self.close(key, close),
                Some(SettleAction::SettledAfterClose(key)) => {
                    self.closing.publish_settled(&mut self.conns.env, key);
                }
                None => break,
            }
        }
        if refused.is_none() {
            let budget = &mut self.publisher.budget;
            budget.committed(partition, unsettled_bytes - budget.unsettled_bytes_of(partition), waited_ms);
        }
    }

    /// A CONNECT is committed: the connection owns the session.
    fn connect_committed(&mut self, key: ConnectionKey, attached: &Attached) {
        let second = self.conns.env.second();
        let conn = self.conns.get(key).filter(|conn| matches!(conn.phase, Phase::Connecting(_)));
        let phase = conn.map(|conn| std::mem::replace(&mut conn.phase, Phase::Closing));
        let Some(Phase::Connecting(mut pending)) = phase else {
            // The client has gone meanwhile.
            return self.detach_unused(key, attached);
        };
        pending.sent_at.inspect(|sent_at| self.connect_window.committed(*sent_at, self.now.monotonic));
        let session = handshake::session(&self.conns.env, &mut pending, attached);
        let durable = session.durable();
        let window = &attached.record.window;
        // Only MQTT 5.0 can drop a message that has not expired.
        if attached.session_present && !window.follows_tail && session.version == Version::V5 {
            let env = &self.conns.env;
            let drops = &env.context.shared.dropped_deliveries;
            drops.add_resumed(&session.client_id, env.now.group, &window.next);
        }
        let will = attached.record.core.will.as_deref();
        let will =
            will.and_then(|will| RetainedWill::new(will, self.conns.env.context.route, self.now.group));
        let conn = self.conns.open(key, session);
        conn.retained_will = will;
        conn.peer.has_hung_up = false;
        // A client that has taken the place of its former connection is counted now.
        conn.peer.admit();
        conn.keep_alive.start(second, pending.keep_alive);
        self.conns.resume_reading(key);
        self.set_timer(key);
        self.conns.env.counters.connect(Connect::Accepted);
        client_log::connected(&mut self.conns, key, attached.session_present);
        self.held_connacks.hold(&mut self.conns, key, attached);
        if !handshake::send_connack(&mut self.conns, key, &pending, attached) {
            // There is no DISCONNECT without a CONNACK before it [MQTT-3.14.0-1].
            return self.close(key, Close::Lost);
        }
        if durable {
            delivery::begin_restore(&mut self.conns, &mut self.delivery, key, attached);
            self.waits.reads.note_return(key, self.now.monotonic);
        }
        // Users and rules may have changed since the client was accepted.
        if let Some(policy) = self.conns.env.context.shared.policy() {
            walks::follow_policy(self, key, &policy);
        }
        self.conns.follow_limits(key);
        held_connacks::release_if_ready(&mut self.conns, &self.delivery, key);
    }

    /// The hub refuses a client whose CONNECT is being committed.
    fn refuse_connecting(&mut self, key: ConnectionKey, reason: ReasonCode) {
        let Some(Phase::Connecting(pending)) = self.conns.get(key).map(|conn| &conn.phase) else { return };
        let version = pending.version;
        if let Err(close) = self.refuse_connect(key, version, reason) {
            self.close(key, close);
        }
    }

    /// Releases the session of a connection that ended before its CONNECT was committed.
    fn detach_unused(&mut self, key: ConnectionKey, attached: &Attached) {
        let core = &attached.record.core;
        let event = client_events::of_detach(&mut self.conns, key, &core.client_id, Close::Lost);
        let detach =
            Detach { client_id: core.client_id.clone(), epoch: core.epoch, event, ..Detach::default() };
        let env = &mut self.conns.env;
        env.send_unanswered_op(env.context.route.session_group(&core.client_id), Kind::Detach(detach));
        if held_connacks::has_waiting_event(attached) {
            env.out
                .requests
                .push(Request::SessionResumed { client_id: core.client_id.clone(), epoch: core.epoch });
        }
    }

    fn op_committed(&mut self, key: ConnectionKey, tag: u64, outcome: Result<Outcome, Refused>) {
        let Some(awaited) = Awaited::from_tag(tag) else { return };
        if let Awaited::Window { .. } = awaited {
            self.cursors.commit_answered(self.now.monotonic);
        }
        if awaited == Awaited::LastWindow {
            let is_committed = outcome.is_ok_and(|outcome| !matches!(outcome, Outcome::Stale));
            return self.delivery.members.finish_departure(&mut self.conns.env, key, is_committed);
        }
        if matches!(outcome, Ok(Outcome::Stale)) {
            // The session has a newer owner, so this connection may do nothing more.
            self.close(key, Close::ByBroker(ReasonCode::SessionTakenOver));
            return intents_stale(&mut self.publisher, &mut self.conns, key);
        }
        if let Ok(Outcome::ShardJoined(joined)) = &outcome {
            self.delivery.members.shards.finish_join(key, joined);
        }
        match awaited {
            Awaited::Intents => {
                let (publisher, conns, mut qos0) = self.publishing();
                publisher.intents_committed(conns, &mut qos0, key);
            }
            Awaited::Release { count } => qos2_inbound::pubrels_committed(&mut self.conns, key, count),
            Awaited::Request { number } => {
                let request = RequestKey { connection: key, number };
                self.requests.committed(&mut self.conns, &mut self.delivery, request, outcome.err());
            }
            Awaited::BridgeTarget => {
                super::integration::notify(&mut self.conns, key, FeedEvent::TargetRecorded)
            }
            Awaited::Rejoin { subscription } => self.membership_restored(key, subscription),
            Awaited::Window { commit } => self.delivery.window_committed(&mut self.conns, key, commit),
            _ => {}
        }
    }

    /// The membership of a resumed session is committed; `at` is the index of its subscription.
    fn membership_restored(&mut self, key: ConnectionKey, at: usize) {
        let Some(session) = self.conns.session(key) else { return };
        let Some(Some(subscription)) = session.subscriptions.get(at) else { return };
        if subscription.is_shared() {
            let share = Arc::clone(&subscription.filter);
            self.delivery.members.register(&mut self.conns, key, &share);
        }
    }

    /// Handles an event about a barrier.
    fn barrier_event(&mut self, event: Event) {
        match event {
            Event::BarrierPassed { connection, tag, starts } => {
                self.barrier_answered(connection, tag, Some(&starts))
            }
            Event::BarrierDelayed { connection, tag, starts, open } => {
                self.barrier_delayed(connection, tag, &starts, &open)
            }
            Event::BarrierFailed { connection, tag } => self.barrier_answered(connection, tag, None),
            event => unreachable!("{event:?} concerns no barrier"),
        }
    }

    /// The hub has answered with the next offset of each partition; `None`: some partition has no leader.
    fn barrier_answered(&mut self, key: ConnectionKey, tag: u64, starts: Option<&Arc<[u64]>>) {
        match (Awaited::from_tag(tag), starts) {
            (Some(Awaited::Restore), Some(starts)) => self.continue_restore(key, starts, &[]),
            (Some(Awaited::Restore), None) if self.is_restoring(key) => {
                self.close(key, Close::ByBroker(ReasonCode::ServerBusy))
            }
            (Some(Awaited::Restore), None) => self.delivery.unconfirmed.ask_again(&mut self.conns, key),
            (Some(Awaited::Request { number }), starts) => {
                let (conns, delivery) = (&mut self.conns, &mut self.delivery);
                if starts.is_some() {
                    self.qos0.barrier_passed(&conns.env);
                }
                // Loaded records may be newer than the retained messages that follow.
                delivery.backlogs.rewind(conns, key);
                conns.schedule_catch_up(key.slot);
                let starts = starts.map(|starts| delivery.start_positions(starts));
                let request = RequestKey { connection: key, number };
                self.requests.starts_known(conns, delivery, request, starts.as_ref());
            }
            (awaited, _) => unreachable!("{awaited:?} has no barrier"),
        }
    }

    /// A barrier still waits for the `open` partitions. A SUBSCRIBE needs all, but a resumed session goes on in the others.
    fn barrier_delayed(&mut self, key: ConnectionKey, tag: u64, starts: &Arc<[u64]>, open: &[Partition]) {
        if Awaited::from_tag(tag) == Some(Awaited::Restore)
            && (!self.is_restoring(key) || delivery::can_restore_without(&mut self.conns, key, open))
        {
            self.continue_restore(key, starts, open);
        }
    }

    /// Whether a connection has a resumed session whose subscriptions are not in place.
    fn is_restoring(&mut self, key: ConnectionKey) -> bool {
        self.conns.session(key).is_some_and(|session| session.requests.restoring.is_some())
    }

    /// The barrier of a resumed session has passed in all but the `open` partitions.
    fn continue_restore(&mut self, key: ConnectionKey, starts: &Arc<[u64]>, open: &[Partition]) {
        let is_restoring = self.is_restoring(key);
        let (conns, delivery) = (&mut self.conns, &mut self.delivery);
        self.qos0.barrier_passed(&conns.env);
        if is_restoring {
            let starts = delivery.start_positions(starts);
            delivery::finish_restore(conns, delivery, key, &starts, open);
            self.requests.joining.insert_resumed(conns, key);
        } else {
            delivery::confirm_partitions(conns, delivery, key, starts, open);
        }
        held_connacks::release_if_ready(conns, delivery, key);
    }

    /// Entries came from the log.
    fn log_read(&mut self, answer: &ReadAnswer) {
        self.waits.reads.note_answer(answer);
        let (conns, delivery) = (&mut self.conns, &mut self.delivery);
        let Some(key) = answer.connection else {
            return self.dispatcher.log_read(&mut conns.env, &delivery.tails, answer);
        };
        delivery.shared_reads.answered(conns, &delivery.tails, answer);
        if conns.session(key).is_none() {
            return;
        }
        match Awaited::from_tag(answer.tag) {
            Some(Awaited::Resends) => delivery::resends_read(conns, delivery, key, answer),
            Some(Awaited::Assigned) => delivery::assigned_read(conns, delivery, key, answer),
            _ => {
                if let Err(close) = self.catch_up.log_read(conns, delivery, key, answer) {
                    self.close(key, close);
                }
            }
        }
    }

    /// Messages of the log that are replayed have come.
    fn receive_replay(&mut self, answer: ReplayPage) {
        self.waits.reads.note_page(&answer);
        let connection = answer.connection;
        if let Err(close) = delivery::log_page(&mut self.conns, &mut self.delivery, answer) {
            self.close(connection, close);
        }
    }

    /// The hub closes a connection: its session was taken over, or an operator ends it. The next owner of the session
    /// is told when this one has released it.
    fn close_by_hub(&mut self, key: ConnectionKey, taken_over: bool) {
        let reason = if taken_over { ReasonCode::SessionTakenOver } else { ReasonCode::AdministrativeAction };
        let window = cursors::last_window(&mut self.conns, &self.delivery, key);
        self.close(key, Close::ByBroker(reason));
        self.closing.release(&mut self.conns.env, key, window);
    }

    /// This node has had no news of a session group for so long that another node may have taken sessions over.
    fn group_stale(&mut self, group: GroupId) {
        let is = |conn: &Conn| matches!(&conn.phase, Phase::Open(session) if session.group == group);
        walks::close_all(self, is);
    }

    /// Handles the timers: Keep Alive, deadlines of CONNECT, and commits. `unread` tells whether bytes of a client wait
    /// in its socket.
    /// `input` tells how much waits outside the worker.
    pub fn tick(&mut self, unread: impl Fn(ConnectionKey) -> bool, input: &UnreadInput<'_>) {
        self.follow_clock();
        if self.walks.boot_change.is_some() {
            return;
        }
        let second = self.conns.env.second();
        self.conns.free_buffers();
        let mut due = Vec::new();
        self.wheel.turn(second, &mut due);
        for key in due {
            self.check_timeout(key, second, &unread);
        }
        self.delayed_connects.send_due(&mut self.conns);
        for refusal in self.authentication.take_due(&mut self.conns) {
            if let Err(close) = self.refuse_connect(refusal.key, refusal.version, refusal.code) {
                self.close(refusal.key, close);
            }
        }
        for key in self.delivery.check_budgets(&mut self.conns) {
            let reason = "it is not reading a large message, and other clients need the buffer space (mqtt.outgoing_node_bytes, memory_max)";
            refusals::limit(&mut self.conns, key, "mqtt.outgoing_node_bytes", reason);
            self.close(key, Close::ByBroker(ReasonCode::QuotaExceeded));
        }
        self.delivery.report_delays(&self.conns.env);
        self.waits.measure(&mut self.conns, &self.requests, &self.delivery, input);
        self.follow_bottlenecks();
        self.close_overdue_members();
        self.delivery.members.recently_finished.get_mut().forget_old(self.now.monotonic);
        self.delivery.members.trials.connections().for_each(|key| self.conns.schedule_catch_up(key.slot));
        check_holds(&mut self.delivery, &mut self.conns);
        delivery::forbidden::check_forbidden(&mut self.conns, &mut self.delivery);
        self.delivery.order.tick(self.now.monotonic);
        self.release_ordered();
        delivery::backlogs::check(&mut self.conns, &mut self.delivery);
        self.delivery.shared_reads.release_late(&mut self.conns);
        self.publisher.budget.tick(&self.conns);
        self.requests.joining.remove_overdue(&mut self.conns);
        self.held_connacks.release_overdue(&mut self.conns);
        self.conns.resume_limited();
        self.conns.resume_totals();
        // An assigned message may wait for the entry of a partition that is no longer local.
        self.catch_up.entries_arrived(&mut self.conns);
        self.delivery.members.check_local_partitions(&mut self.conns);
        self.delivery.members.finish_overdue_departures(&mut self.conns.env);
        self.cursors.commit_due(&mut self.conns, &mut self.delivery);
        self.delivery.remove_watchers(&self.conns.env, false);
        let env = &mut self.conns.env;
        env.out.topic_counts = env.topic_counts.take_complete(env.now.group).or(env.out.topic_counts.take());
        env.update_demand();
        client_events::write_counts(env);
        env.counters.publish(env.context.shared.totals());
    }

    /// A message cannot be sent again on a live connection [MQTT-4.4.0-1], so a member that misses its deadline is closed.
    fn close_overdue_members(&mut self) {
        for (key, share) in self.ack_deadlines.overdue(&self.conns) {
            let reason =
                format!("it has not acknowledged a message of {share} in time (ack_timeout of the policy)");
            let cause = RefusalCode::AckTimeout.about("share", &share);
            refusals::report(
                &mut self.conns,
                key,
                None,
                vec![ProviderReason::failure("limits", cause, reason)],
            );
            count_ack_timeouts(1);
            self.delivery.members.leave(&mut self.conns, key, &share, Departure::TimedOut);
            self.close(key, Close::ByBroker(ReasonCode::QuotaExceeded));
        }
    }

    /// Closes a connection whose time limit has passed, unless this node is the slow one: bytes of the client may wait
    /// to be read while it is paused, or after the node was stalled.
    fn check_timeout(&mut self, key: ConnectionKey, second: u32, unread: impl Fn(ConnectionKey) -> bool) {
        /// Bytes that the PROXY header, TLS and WebSocket may need before a CONNECT.
        const LAYERS_BYTES_MAX: u32 = 128 << 10;
        let wait = self.connect_timeout();
        let opening_bytes_max = self.conns.env.settings.connect_bytes_max.saturating_add(LAYERS_BYTES_MAX);
        let Some(conn) = self.conns.get(key) else { return };
        let in_time = match conn.phase {
            // A client that sends frames without end always has unread bytes.
            Phase::AwaitingConnect { due } => {
                second < due || conn.received <= opening_bytes_max && unread(key)
            }
            // A client that has to answer a challenge gets no more time by sending parts of it.
            Phase::Authenticating(Some(ref pending)) => {
                self.now.monotonic < pending.since + u64::from(wait) * 1_000
            }
            // The client waits for this node now.
            Phase::Authenticating(None) | Phase::Connecting(_) => {
                second <= conn.keep_alive.last_packet_at + wait
            }
            Phase::Open(_) => return self.check_open(key, second, unread),
            Phase::Closing => return,
        };
        if in_time {
            return self.wheel.set(key, second + 1);
        }
        self.waits.note_connect(conn, self.now.monotonic);
        if matches!(conn.phase, Phase::Connecting(_)) {
            // The hub withdraws the CONNECT.
            self.closing.release(&mut self.conns.env, key, None);
        }
        self.conns.env.counters.connect(Connect::Timeout);
        refusals::limit(
            &mut self.conns,
            key,
            "mqtt.connect_timeout",
            "the handshake, CONNECT and CONNACK took too long (mqtt.connect_timeout)",
        );
        self.close(key, Close::Lost);
    }

    /// Checks the Keep Alive of a connection, and whether its client must authenticate again.
    fn check_open(&mut self, key: ConnectionKey, second: u32, unread: impl Fn(ConnectionKey) -> bool) {
        let date = self.conns.env.date();
        if self
            .conns
            .session(key)
            .and_then(|session| session.client.expires_at())
            .is_some_and(|at| at <= date)
        {
            return self.close(key, Close::ByBroker(ReasonCode::MaximumConnectTime));
        }
        let Some(conn) = self.conns.get(key) else { return };
        if conn.keep_alive.is_over(second) {
            // A client that does not read its answers is not waited for.
            if conn.output_blocked() || !conn.has_deferred_input() && !unread(key) {
                return self.close(key, Close::ByBroker(ReasonCode::KeepAliveTimeout));
            }
            conn.keep_alive.last_packet_at = second;
        }
        if let Some(mut open) = self.conns.open_at(key.slot)
            && open.session.outbound.unshrink_if_silent(open.keep_alive.seconds(), self.now.monotonic)
        {
            open.schedule_catch_up();
        }
        self.set_timer(key);
    }

    /// Sets the timer of a connection with a session.
    fn set_timer(&mut self, key: ConnectionKey) {
        let now = self.conns.env.now;
        let date = self.conns.env.date();
        let Some(conn) = self.conns.get(key) else { return };
        let idle = conn.keep_alive.limit().map(|limit| conn.keep_alive.last_packet_at + limit + 1);
        let expires_at = conn.session().and_then(|session| session.client.expires_at());
        let expiry = expires_at.map(|at| {
            let due = now.monotonic + at.saturating_sub(date);
            u32::try_from(due.div_ceil(1_000)).unwrap_or(u32::MAX)
        });
        if let Some(due) = idle.into_iter().chain(expiry).min() {
            self.wheel.set(key, due);
        }
    }
}
