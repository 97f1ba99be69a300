//! The run of an integration whose target takes batches. It connects the feed of a worker, the scheduler and the target.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use holdfast_node_access::SecurityContext;
use holdfast_node_base::cluster_time;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::{Record, low_epoch};
use holdfast_node_base::metrics::MessageResult;
use holdfast_node_base::routing::hash;
use holdfast_node_channel::{ConnectionKey, Event, FeedEvent, FeedMessage, FeedRequest};
use holdfast_node_ingress::{self as ingress, AdmittedEntry, Entrance, Origin, new_record};
use holdfast_node_integration::batch::{Batch, MessageId};
use holdfast_node_integration::dead_letter::DeadLetter;
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_integration::logged::for_target;
use holdfast_node_integration::outcome::{Outcome, Reply};
use holdfast_node_integration::row::client_id;
use holdfast_node_integration::settings::{DeadLetterAction, OrderBy};
use holdfast_node_integration::target_settings::TargetSettings;
use holdfast_node_integration::topic_rules::Sender;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::feed::{self, Selected};
use crate::refusal_streak::counted_publisher;
use crate::run::{DRAIN_MAX, Run};
use crate::schedule::{Item, Request, Scheduler};
use crate::target::Target;

/// Time for which finished messages are collected while many others wait. Each report may cost the worker a read.
const REPORT_INTERVAL: Duration = Duration::from_millis(20);
/// Replies and dead letters that wait for the log, above which no request starts.
const PUBLISHES_MAX: usize = 64;

/// An unfinished message.
struct Unfinished {
    packet_id: u16,
    /// Its position in the window. A dead letter that is sent again has another one than its message.
    position: MessageId,
    message: LoggedMessage,
}

/// Runs until the run is stopped or loses its session.
pub(crate) async fn run(run: &Arc<Run>, settings: &TargetSettings) {
    let assignment = &run.assignment;
    let Some((mut feed, opened)) = feed::open(run).await else { return };
    let (connection, epoch) = (opened.connection, opened.epoch);
    let context = feed::target_context(run, epoch);
    let target = match Target::new(settings, context, &run.context.outbound) {
        Ok(target) => Arc::new(target),
        Err(invalid) => {
            run.set_waiting(&Failure::misconfigured(invalid.to_string()), None);
            return run.stopped().await;
        }
    };
    let mut sender = BatchSender {
        run: Arc::clone(run),
        target,
        connection,
        epoch,
        rights: assignment.role.as_ref().map(|role| role.context()),
        scheduler: Scheduler::new(
            assignment.settings.schedule,
            assignment.settings.window,
            assignment.publisher ^ epoch,
        ),
        requests: JoinSet::new(),
        publishes: JoinSet::new(),
        in_window: 0,
        finished: Vec::new(),
        reported_at: Duration::ZERO,
        is_held: false,
        takes_messages: true,
        suspects: BTreeMap::new(),
    };
    sender.send_until_stopped(&mut feed).await;
    // Requests that take longer are dropped, and their messages are sent again.
    let _ = timeout(DRAIN_MAX, sender.drain()).await;
    sender.report();
    drop(sender);
    feed::close(run, feed, connection).await;
}

/// Sends the messages of one epoch.
struct BatchSender {
    run: Arc<Run>,
    target: Arc<Target>,
    connection: ConnectionKey,
    epoch: u64,
    rights: Option<SecurityContext>,
    scheduler: Scheduler<Unfinished>,
    requests: JoinSet<(Request<Unfinished>, Outcome)>,
    /// Replies and dead letters on their way to the log. Each returns the Packet Identifiers that it finishes.
    publishes: JoinSet<Vec<u16>>,
    /// Messages that the worker regards as unfinished.
    in_window: usize,
    /// Packet Identifiers of those that are finished.
    finished: Vec<u16>,
    reported_at: Duration,
    /// A dead letter holds the integration.
    is_held: bool,
    /// False behind a message that holds it and that the scheduler has not got. Later ones must not pass that.
    takes_messages: bool,
    /// With [`OrderBy::None`]: topic and key of messages that wait for a poison check. The next message of the topic gets
    /// this key, so that the check can send it.
    suspects: BTreeMap<String, u64>,
}

impl BatchSender {
    async fn send_until_stopped(&mut self, feed: &mut UnboundedReceiver<FeedEvent>) {
        let run = Arc::clone(&self.run);
        let (mut stopped, mut timer) = (pin!(run.stopped()), pin!(sleep(Duration::ZERO)));
        let mut timer_at = None;
        while run.may_send() {
            let now = run.now();
            let wake_at = self.advance(now);
            if let Some(at) = wake_at.filter(|_| wake_at != timer_at) {
                timer.as_mut().reset(Instant::now() + at.saturating_sub(now));
            }
            timer_at = wake_at;
            tokio::select! {
                biased;
                event = feed.recv() => match event {
                    Some(FeedEvent::Messages(messages)) => self.receive(messages),
                    _ => return,
                },
                Some(ended) = self.requests.join_next() => self.request_ended(ended.expect("no panic")),
                Some(ids) = self.publishes.join_next() => self.finished.extend(ids.expect("no panic")),
                () = &mut timer, if timer_at.is_some() => timer_at = None,
                () = &mut stopped => return,
            }
        }
    }

    /// Waits for the requests and publishes that are under way.
    async fn drain(&mut self) {
        loop {
            tokio::select! {
                biased;
                Some(ended) = self.requests.join_next() => self.request_ended(ended.expect("no panic")),
                Some(ids) = self.publishes.join_next() => self.finished.extend(ids.expect("no panic")),
                else => return,
            }
        }
    }

    /// Starts the requests that are due, and reports finished messages. Returns the time of the next call.
    fn advance(&mut self, now: Duration) -> Option<Duration> {
        let may_start = self.publishes.len() < PUBLISHES_MAX;
        while may_start && let Some(request) = self.scheduler.next_request(now) {
            self.requests.spawn(send(Arc::clone(&self.run), Arc::clone(&self.target), request));
        }
        let has_expired = !self.scheduler.expired.is_empty();
        if has_expired && !self.is_held && self.scheduler.retry_at().is_none() {
            self.run.clear_waiting();
        }
        for expired in self.scheduler.expired.drain(..) {
            self.run.assignment.status.count(MessageResult::Expired, 1);
            self.finished.push(expired.packet_id);
        }
        let report_at = self.reported_at + REPORT_INTERVAL;
        if now >= report_at || 4 * self.finished.len() >= self.in_window {
            self.report();
        }
        let report_at = (!self.finished.is_empty()).then_some(report_at);
        self.scheduler.wake_at().filter(|_| may_start).into_iter().chain(report_at).min()
    }

    fn report(&mut self) {
        if !self.finished.is_empty() {
            self.in_window -= self.finished.len();
            self.reported_at = self.run.now();
            let request = FeedRequest::Finish(self.connection, std::mem::take(&mut self.finished));
            self.run.worker().send_one(Event::Feed(request));
        }
    }

    fn receive(&mut self, messages: Vec<FeedMessage>) {
        let now = self.run.now();
        self.in_window += messages.len();
        for FeedMessage { packet_id, expiry, message, .. } in messages {
            if !self.takes_messages {
                return;
            }
            let position = MessageId { partition: message.partition.get(), offset: message.offset };
            let message = match feed::select(&self.run, self.rights.as_ref(), message) {
                Selected::Send(message) => message,
                Selected::Skipped => {
                    self.finished.push(packet_id);
                    continue;
                }
                Selected::GiveUp(DeadLetter { message, failure, attempts }) => {
                    self.run.record_failure(&failure);
                    self.give_up(Unfinished { packet_id, position, message }, failure, attempts);
                    self.takes_messages = !self.is_held;
                    continue;
                }
            };
            let key = match self.run.assignment.settings.order_by {
                OrderBy::Topic => hash(message.record().topic.as_bytes()),
                OrderBy::Client => message.record().publisher,
                OrderBy::Partition => u64::from(message.partition.get()),
                OrderBy::None if self.suspects.is_empty() => packet_id.into(),
                OrderBy::None => self.suspects.remove(message.record().topic).unwrap_or(packet_id.into()),
            };
            let bytes = message.record.len();
            let publisher = counted_publisher(&message, position, &self.run.assignment.settings.schedule);
            let mut item = Item::new(Unfinished { packet_id, position, message }, key, bytes, now);
            item.publisher = publisher;
            item.expires_at = expiry.map(|seconds| now + Duration::from_secs(seconds.into()));
            self.scheduler.push(item);
        }
    }

    fn request_ended(&mut self, (request, outcome): (Request<Unfinished>, Outcome)) {
        match outcome {
            Ok(reply) => self.delivered(request, reply),
            // The end of the run has cancelled it.
            Err(failure) if failure.kind == FailureKind::Unavailable && !self.run.may_send() => {}
            Err(failure) => self.failed(request, failure),
        }
        if !self.is_held && self.scheduler.retry_at().is_none() {
            self.run.clear_waiting();
        }
    }

    fn delivered(&mut self, request: Request<Unfinished>, reply: Option<Reply>) {
        self.scheduler.succeeded(&request);
        for (item, failure) in request.overtaken.into_iter().flatten() {
            let attempts = item.attempts();
            self.give_up(item.message, failure, attempts);
        }
        self.run.assignment.status.count(MessageResult::Delivered, request.items.len() as u64);
        let packet_ids = request.items.iter().map(|item| item.message.packet_id);
        let Some(record) = reply.and_then(|reply| self.admit_reply(&reply)) else {
            return self.finished.extend(packet_ids);
        };
        let (run, packet_ids) = (Arc::clone(&self.run), packet_ids.collect());
        self.publishes.spawn(async move {
            run.publish(record).await;
            packet_ids
        });
    }

    /// `None`: the reply is dropped. The integration is its publisher, so No Local keeps it from the integration itself.
    fn admit_reply(&self, reply: &Reply) -> Option<AdmittedEntry> {
        let outbound = &self.run.context.outbound;
        let record = Record {
            qos: reply.qos,
            publisher: self.run.assignment.publisher,
            epoch: low_epoch(self.epoch),
            properties: &reply.properties,
            ..new_record(&reply.topic, &reply.payload)
        };
        let client_id = client_id(&self.run.assignment.name);
        let sender = Sender { client_id: Some(&client_id), ..Sender::default() };
        let mut rules = outbound.shared.topic_rules.applier();
        let origin = Origin::new(Entrance::Reply, self.rights.as_ref());
        let admitted = ingress::check(&outbound.message_limits, origin, record)
            .and_then(|checked| Ok(checked.admit(&mut rules, sender, cluster_time::date())?));
        let admitted = admitted.inspect_err(|rejected| {
            outbound.shared.report_rejection(
                rejected,
                sender,
                None,
                &reply.topic,
                cluster_time::group_time(),
            );
            self.run.record_failure(&Failure::refused(format!("dropped a reply: {rejected}")));
        });
        Some(AdmittedEntry::new(self.run.route(), admitted.ok()?))
    }

    fn failed(&mut self, request: Request<Unfinished>, failure: Failure) {
        self.run.record_failure(&failure);
        let first = &request.items[0];
        // In a poison check the first message of the key holds the others.
        let first = request.overtaken.iter().flatten().next().map_or(first, |(suspect, _)| suspect);
        let repeated = (first.attempts() > 0).then_some(first.message.position);
        let settings = &self.run.assignment.settings;
        if failure.may_be_poison
            && settings.order_by == OrderBy::None
            && first.attempts() >= settings.schedule.attempts_max
        {
            if self.suspects.len() >= usize::from(settings.window) {
                // Some are finished. The others come back with their next failure.
                self.suspects.clear();
            }
            self.suspects.insert(first.message.message.record().topic.to_owned(), first.key);
        }
        let same_destination = |one: &Unfinished, other: &Unfinished| {
            self.target.same_destination(&for_target(&one.message), &for_target(&other.message))
        };
        let Some(item) = self.scheduler.failed(request, &failure, self.run.now(), same_destination) else {
            if let Some(finding) = self.scheduler.refusal_finding(&failure) {
                self.run.set_waiting(&finding, self.scheduler.retry_at());
            } else if !self.is_held && failure.kind != FailureKind::Refused {
                let mut shown = failure;
                if let Some(MessageId { partition, offset }) = repeated {
                    shown.reason +=
                        &format!("; the message at partition {partition}, offset {offset} can be skipped");
                }
                self.run.set_waiting(&shown, self.scheduler.retry_at());
            }
            return;
        };
        let attempts = item.attempts();
        self.give_up(item.message, failure, attempts);
    }

    fn give_up(&mut self, unfinished: Unfinished, failure: Failure, attempts: u32) {
        let Unfinished { packet_id, position, message } = unfinished;
        if self.run.assignment.settings.schedule.dead_letter == DeadLetterAction::Stop {
            self.is_held = true;
            return self.run.set_held(position.partition, position.offset, &failure);
        }
        let run = Arc::clone(&self.run);
        self.publishes.spawn(async move {
            run.dead_letter(DeadLetter { message, failure, attempts }).await;
            vec![packet_id]
        });
    }
}

/// Makes one attempt.
async fn send(
    run: Arc<Run>,
    target: Arc<Target>,
    request: Request<Unfinished>,
) -> (Request<Unfinished>, Outcome) {
    let began = run.now();
    let messages: Vec<_> = request.items.iter().map(|item| for_target(&item.message.message)).collect();
    let outcome = target.send(Batch { messages: &messages, may_send: &|| run.may_send() }).await;
    run.assignment.status.request(outcome.as_ref().err().map(|failure| failure.kind), run.now() - began);
    (request, outcome)
}
