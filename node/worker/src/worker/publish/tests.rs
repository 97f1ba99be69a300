//! What the publishes of one connection cost, in commits, operations and bytes of rows. The model commits all that waits at once.

use std::sync::Arc;

use holdfast_node_base::message::{Awaits, Extension, Order, Record, Records};
use holdfast_node_base::metrics::Counters;
use holdfast_node_channel::shared_state::{LeaderView, SharedState};
use holdfast_node_channel::{ConnectionKey, Event, Refused, ReplyTo, Request};
use holdfast_node_context::counters::WorkerCounters;
use holdfast_node_context::environment::{Outgoing, WorkerContext};
use holdfast_node_context::settings::Settings;
use holdfast_node_state::changes::Changes;
use holdfast_node_state::session::op::Kind;
use holdfast_node_state::session::{Outcome, Sessions};

use crate::worker::Worker;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Form {
    Plain,
    Retained,
    Delayed,
    Qos1,
    Qos2,
}

const FORMS: [Form; 5] = [Form::Plain, Form::Retained, Form::Delayed, Form::Qos1, Form::Qos2];

/// A PUBLISH of MQTT 3.1.1 whose number is its payload, and its Packet Identifier if it has one.
fn publish(form: Form, topic: &str, number: u16) -> Vec<u8> {
    let (first, prefix) = match form {
        Form::Plain => (0x30, ""),
        Form::Retained => (0x31, ""),
        Form::Delayed => (0x30, "$delayed/9/"),
        Form::Qos1 => (0x32, ""),
        Form::Qos2 => (0x34, ""),
    };
    let (topic, number) = ([prefix, topic].concat(), number.to_be_bytes());
    let packet_id = if first > 0x31 { &number[..] } else { &[] };
    let body = [&[0, topic.len() as u8], topic.as_bytes(), packet_id, &number].concat();
    [vec![first, body.len() as u8], body].concat()
}

/// PUBREC, PUBREL or PUBCOMP packets.
fn acks(first: u8, packet_ids: impl Iterator<Item = u16>) -> Vec<u8> {
    packet_ids.flat_map(|id| [first, 2, (id >> 8) as u8, id as u8]).collect()
}

/// A record that has left the worker.
#[derive(Debug)]
struct Sent {
    number: u16,
    order: Order,
    is_routed: bool,
    is_behind_retained: bool,
    /// Commits before it.
    commits: usize,
}

struct Model {
    worker: Worker,
    shared: Arc<SharedState>,
    key: ConnectionKey,
    sessions: Sessions,
    sent: Vec<Sent>,
    commits: usize,
    operations: usize,
    row_bytes: usize,
}

impl Model {
    fn new(is_single: bool, is_durable: bool) -> Self {
        let sample = WorkerContext::sample();
        let shared = Arc::new(SharedState::new(sample.route, 1, is_single));
        sample.route.all_partitions().for_each(|partition| shared.set_lead(partition, LeaderView::remote(1)));
        let context = WorkerContext { shared: Arc::clone(&shared), ..sample };
        let settings = Arc::new(Settings::default());
        let mut worker = Worker::new(context, settings, WorkerCounters::new(Counters::new()));
        let key = worker.accept(([127, 0, 0, 1], 9).into());
        let sessions = Sessions::new(1);
        let mut model =
            Self { worker, shared, key, sessions, sent: Vec::new(), commits: 0, operations: 0, row_bytes: 0 };
        let flags = if is_durable { 0 } else { 2 };
        let connack = model.exchange(&[&b"\x10\x0d\0\x04MQTT\x04"[..], &[flags], b"\0\0\0\x01c"].concat());
        assert_eq!(connack, [0x20, 2, 0, 0]);
        Self { commits: 0, operations: 0, row_bytes: 0, ..model }
    }

    fn input(&mut self, bytes: &[u8]) {
        let used = self.worker.input(self.key, bytes);
        self.worker.conn(self.key).unwrap().input = bytes[used..].to_vec();
    }

    /// Sends packets, and commits until nothing waits. Returns the packets for the client.
    fn exchange(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.input(bytes);
        while self.commit() {}
        let conn = self.worker.conn(self.key).unwrap();
        assert!(conn.input.is_empty());
        std::mem::take(&mut conn.output)
    }

    /// Ends a turn, and commits its requests. Returns whether there were any.
    fn commit(&mut self) -> bool {
        let mut out = Outgoing::new(1);
        self.worker.end_turn(&mut out);
        let answers: Vec<Event> =
            out.requests.into_iter().filter_map(|request| self.answer(request)).collect();
        let is_commit = !answers.is_empty();
        self.commits += usize::from(is_commit);
        answers.into_iter().for_each(|event| self.worker.event(event));
        is_commit
    }

    fn answer(&mut self, request: Request) -> Option<Event> {
        match request {
            Request::Publish(batch) => {
                let refused = (batch.refusals > 0).then_some(Refused::Full);
                batch
                    .records
                    .records()
                    .filter(|_| refused.is_none())
                    .for_each(|record| self.note(&record, false));
                Some(Event::Settled { partition: batch.partition, count: batch.records.count(), refused })
            }
            Request::Qos0(batch) | Request::RouteQos0(_, batch) => {
                Records::bare(&batch.bytes).for_each(|record| self.note(&record, true));
                None
            }
            Request::SessionOp { from, op, .. } => Some(self.apply(from, &op)),
            _ => None,
        }
    }

    fn note(&mut self, record: &Record<'_>, is_routed: bool) {
        self.sent.push(Sent {
            number: u16::from_be_bytes(record.payload.try_into().unwrap()),
            order: record.order,
            is_routed,
            is_behind_retained: record.extension == Extension::BEHIND_RETAINED,
            commits: self.commits,
        });
    }

    fn apply(&mut self, from: ReplyTo, op: &Kind) -> Event {
        let mut changes = Changes::default();
        let outcome = self.sessions.apply(0, op, &mut changes);
        self.operations += 1;
        for (key, value) in changes.rows {
            self.row_bytes += key.len() + value.map_or(0, |value| value.len());
        }
        match outcome {
            Outcome::Attached => Event::Attached(from.connection, self.sessions.attached("c").unwrap()),
            outcome => {
                Event::OpCommitted { connection: from.connection, tag: from.tag, outcome: Ok(outcome) }
            }
        }
    }

    /// Asserts that the records have left in order, and that a routed one waits for the stored ones that have left with it.
    fn assert_in_order(&mut self, case: &str) {
        self.sent.sort_by_key(|sent| sent.number);
        assert!(self.sent.is_sorted_by_key(|sent| (sent.commits, sent.order.number())), "{case}");
        for together in self.sent.chunk_by(|one, next| one.commits == next.commits) {
            for sent in together.iter().skip_while(|sent| sent.is_routed).filter(|sent| sent.is_routed) {
                assert_eq!(sent.order.awaits(), Awaits::Proposed, "{case}: {sent:?}");
            }
        }
    }
}

/// 60 messages that take the forms and the topics in turn.
fn burst(forms: &[Form], topics: &[&str]) -> Vec<u8> {
    let kinds = forms.iter().cycle().zip(topics.iter().cycle());
    (1..=60).zip(kinds).flat_map(|(number, (form, topic))| publish(*form, topic, number)).collect()
}

#[test]
fn no_mix_of_one_connection_stops_for_a_commit_at_each_change() {
    let mixes = (0..125).map(|number| [number / 25, number / 5 % 5, number % 5].map(|at: usize| FORMS[at]));
    for forms in mixes {
        for setup in 0..8 {
            let (is_single, is_durable) = (setup & 1 != 0, setup & 2 != 0);
            let topics = if setup & 4 == 0 { &["a"][..] } else { &["a", "b", "c", "lamp"] };
            let case = format!("{forms:?} to {topics:?}, single node: {is_single}, durable: {is_durable}");
            let mut model = Model::new(is_single, is_durable);
            model.exchange(&burst(&forms, topics));
            assert!(model.commits <= 2, "{case}: {} commits", model.commits);
            assert!(is_single || model.sent.len() == 60, "{case}");
            model.assert_in_order(&case);
        }
    }
}

#[test]
fn qos_0_leaves_before_the_commit_of_a_retained_message_only_if_a_stored_one_follows() {
    let mut model = Model::new(false, false);
    model.exchange(&burst(&[Form::Retained, Form::Plain], &["a"]));
    model.assert_in_order("pairs");
    let (last, others) = model.sent.split_last().unwrap();
    assert!(others.iter().all(|sent| sent.commits == 0 && sent.is_behind_retained == sent.is_routed));
    assert_eq!((last.commits, last.is_behind_retained), (1, false));
}

#[test]
fn beside_shared_subscriptions_of_a_cluster_qos_0_waits_only_for_retained_messages_of_its_own_topic() {
    let commits = |is_single: bool, topics: &[&str]| {
        let mut model = Model::new(is_single, false);
        model.shared.set_has_shares(true);
        model.exchange(&burst(&[Form::Retained, Form::Plain], topics));
        model.commits
    };
    assert_eq!([commits(false, &["a"]), commits(false, &["a", "b"]), commits(true, &["a"])], [30, 1, 1]);
}

#[test]
fn qos_0_does_not_pass_a_retained_message_that_a_full_partition_refuses() {
    for is_full_from_the_start in [true, false] {
        let mut model = Model::new(false, true);
        let partition = model.shared.route.partition("lamp");
        model.shared.set_full(partition, is_full_from_the_start);
        model.input(
            &[publish(Form::Qos2, "a", 0x100), burst(&[Form::Retained, Form::Plain], &["lamp"])].concat(),
        );
        // The intent is committed when the ready publishes are counted already.
        let mut out = Outgoing::new(1);
        model.worker.end_turn(&mut out);
        model.shared.set_full(partition, true);
        let answers: Vec<_> = out.requests.into_iter().filter_map(|request| model.answer(request)).collect();
        answers.into_iter().for_each(|event| model.worker.event(event));
        while model.commit() {}
        assert!(model.sent.iter().filter(|sent| sent.is_routed).map(|sent| sent.number).eq(1..=60));
    }
}

#[test]
fn the_hub_holds_all_qos_0_of_a_turn_or_none() {
    let mut model = Model::new(false, false);
    model.input(
        &[publish(Form::Plain, "lamp", 1), publish(Form::Qos1, "a", 2), publish(Form::Plain, "a", 3)]
            .concat(),
    );
    let mut out = Outgoing::new(1);
    model.worker.end_turn(&mut out);
    let is_held =
        |request| if let Request::Qos0(batch) = request { Some(batch.order.follows_unsettled) } else { None };
    assert_eq!(Vec::from_iter(out.requests.into_iter().filter_map(is_held)), [true, true]);
}

/// Operations, and bytes of rows for one message, if a durable session sends a window of QoS 2 and releases it.
fn cost_of_window(window: u16) -> (usize, usize) {
    let mut model = Model::new(true, true);
    let publishes: Vec<u8> = (1..=window).flat_map(|number| publish(Form::Qos2, "a", number)).collect();
    assert_eq!(model.exchange(&publishes), acks(0x50, 1..=window));
    assert_eq!(model.exchange(&acks(0x62, (1..=window).rev())), acks(0x70, (1..=window).rev()));
    assert_eq!(model.sessions.attached("c").unwrap().record.core.intents, []);
    (model.operations, model.row_bytes / usize::from(window))
}

#[test]
fn qos_2_costs_two_operations_and_the_same_bytes_at_any_window() {
    let [(few_operations, few_bytes), (operations, bytes)] = [20, 2_000].map(cost_of_window);
    assert_eq!((few_operations, operations), (2, 2));
    assert!(bytes <= few_bytes, "{few_bytes} and {bytes} bytes");
}

#[test]
fn a_message_behind_many_without_pubrel_rewrites_none_of_them() {
    let mut model = Model::new(true, true);
    let publishes: Vec<u8> = (1..=5_000).flat_map(|number| publish(Form::Qos2, "a", number)).collect();
    model.exchange(&publishes);
    model.row_bytes = 0;
    model.exchange(&publish(Form::Qos2, "a", 5_001));
    assert!(model.row_bytes < 200, "{} bytes", model.row_bytes);
}
