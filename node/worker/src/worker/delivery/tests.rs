//! Each source of messages against each obstacle, with the bytes that the client gets and the drops that are counted.

use holdfast_codec::{SubscribeOptions, TopicFilter, Version};
use holdfast_log::{Entry, Offset, Stamp};
use holdfast_node_access::{FileAccess, Policy, Principal, SecurityContext, parse_acl_file};
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_base::message::{EntryFlags, Record, assemble};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::arrivals::Piece;
use holdfast_node_channel::{Assign, AssignedMessage, Request, RetainedHit, RetainedPage};
use holdfast_node_context::settings::Settings;
use holdfast_node_session::{
    DeliveryWindow, Outbound, RetainedReplay, Session, SessionClient, Source, Subscription,
};
use holdfast_node_state::session::record::{Flight, Window};

use super::large_outputs::LARGE_BYTES;
use super::*;

const PARTITION: Partition = Partition::new(0);
const SHARE: &str = "$share/crew/t";
/// Group time of the sample environment, ms.
const NOW: u64 = 50_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Path {
    Live,
    Backlog,
    Retained,
    Replay,
    Resend,
    Assigned,
    Queued,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Obstacle {
    Window,
    Output,
    RateLimit,
    LargeBudget,
    Expired,
    TooLarge,
    Forbidden,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Sent,
    /// It is sent when the obstacle has gone.
    Waits,
    /// It is dropped, and counted for the client.
    Counted,
    /// It is not for this client.
    Skipped,
}

struct Fixture {
    conns: Connections,
    delivery: Delivery,
    key: ConnectionKey,
    /// What a scan of the retained messages finds.
    retained: Option<RetainedHit>,
}

fn settings() -> Settings {
    Settings { shared_payload_bytes_min: 32 << 10, ..Settings::default() }
}

impl Fixture {
    fn new(filter: &str) -> Self {
        let mut conns = Connections::sample();
        conns.env.settings = Arc::new(settings());
        let mut delivery = Delivery::new(&conns.env);
        let key = conns.add_client("diver", Version::V5, 0);
        let filter = TopicFilter::parse(filter, &conns.env.settings.limits).unwrap();
        let new = Subscription::new(&filter, SubscribeOptions::new(Qos::AtLeastOnce), Some(7));
        delivery.subscriptions.add(
            &mut conns,
            key,
            Subscription { starts: Some(Positions::default()), ..new },
        );
        delivery.tails.start(&[0; 4]);
        Self { conns, delivery, key, retained: None }
    }

    fn session(&mut self) -> &mut Session {
        self.conns.open_session(self.key)
    }

    fn settings(&mut self) -> &mut Settings {
        Arc::make_mut(&mut self.conns.env.settings)
    }

    /// Makes a message wait at its source. A live one arrives at once.
    fn add(&mut self, path: Path, record: &Record<'_>) {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        let payload = assemble(EntryFlags::default(), &bytes).into();
        let entry = Arc::new(Entry::excerpt(PARTITION.group(), Offset::new(0), 1, Stamp::new(NOW), payload));
        let dispatcher = &mut Dispatcher::new(1);
        match path {
            Path::Live => arrivals::receive_piece(
                &mut self.conns,
                &mut self.delivery,
                dispatcher,
                &Piece::Entry(PARTITION, entry),
                None,
            ),
            Path::Backlog => {
                self.delivery.tails.push(PARTITION, entry);
                self.conns.start_lag(self.key.slot, 0, 0);
            }
            Path::Retained | Path::Replay => {
                let mut replay = RetainedReplay::new("t".into(), Positions::default(), 1);
                replay.hits.push_back(RetainedHit {
                    partition: PARTITION,
                    offset: 0,
                    stamp: NOW,
                    record: bytes.into(),
                });
                replay.next = None;
                self.retained = replay.hits.front().cloned();
                replay.log = (path == Path::Replay)
                    .then(|| HistoryPosition { time: 0, partition: 0, offset: 0 }.into());
                self.session().outbound.waiting_mut().retained_replays.push_back(replay);
            }
            Path::Resend => {
                let flights = vec![Flight { packet_id: 1, qos: 1, ..Flight::default() }];
                self.session().outbound = Outbound::resume(10, &Window { flights, ..Window::default() });
                self.session().outbound.by_id(1).unwrap().source = Some(Source::Entry(entry));
            }
            Path::Assigned => {
                let body = AssignedMessage::Log {
                    partition: PARTITION,
                    offset: 0,
                    entry: Some(entry),
                    reading: false,
                };
                let assign = Assign {
                    connection: self.key,
                    share: SHARE.into(),
                    group: self.session().group,
                    term: 1,
                    options: 1,
                    id: 7,
                    is_keyed: false,
                    alone_ms: 0,
                    body,
                };
                self.session().outbound.waiting_mut().assigned.push_back(Box::new(assign));
            }
            Path::Queued => {
                self.settings().queued_qos0_bytes_max = usize::MAX;
                self.obstruct(Obstacle::Output);
                let record = &Record { qos: Qos::AtMostOnce, ..*record };
                let message = Message { record, expiry: record.expiry, origin: Origin::Qos0 { stamp: NOW } };
                self.delivery.deliver(&mut self.conns, dispatcher, message);
                self.settings().out_bytes_max = Settings::default().out_bytes_max;
            }
        }
    }

    fn obstruct(&mut self, obstacle: Obstacle) {
        match obstacle {
            Obstacle::Window => self.session().outbound.window = DeliveryWindow::new(0),
            Obstacle::Output => self.settings().out_bytes_max = 0,
            Obstacle::RateLimit => {
                let limits = serde_json::from_str(r#"{"client": {"messages_out": ["1/s"]}}"#).unwrap();
                self.session().client.follow_limits(&limits, None, 1_000);
                self.session().client.message_sent();
            }
            Obstacle::LargeBudget => self.settings().large_outputs_bytes_max = 0,
            Obstacle::Expired => self.conns.env.now.group += 9_000,
            Obstacle::TooLarge => self.session().client.packet_max = 10,
            Obstacle::Forbidden => {
                let files = FileAccess {
                    acl: Some(parse_acl_file("topic read other\n").unwrap()),
                    replay_users: vec!["*".into()],
                    ..FileAccess::default()
                };
                let policy = Arc::new(Policy::new(Arc::new(files), Default::default()));
                let access = SecurityContext::new(&policy, Principal::anonymous("diver".into())).unwrap();
                self.session().client = SessionClient::new(false, Some(Box::new(access)));
            }
        }
    }

    /// Removes an obstacle, with only the wake-up that belongs to it.
    fn clear(&mut self, obstacle: Obstacle) {
        *self.settings() = settings();
        self.session().outbound.window = DeliveryWindow::new(10);
        self.conns.env.now.monotonic += 2_000;
        match obstacle {
            Obstacle::RateLimit => self.conns.resume_limited(),
            Obstacle::LargeBudget => assert_eq!(self.delivery.check_budgets(&mut self.conns), []),
            _ => self.delivery.output_written(&mut self.conns, self.key.slot),
        }
    }

    /// Returns the output.
    fn end_turn(&mut self) -> Vec<u8> {
        self.delivery.send_queued(&mut self.conns);
        CatchUp::default().end_turn(&mut self.conns, &mut self.delivery);
        // A large retained message that had to wait is read again.
        let scans =
            self.conns.env.out.requests.extract_if(.., |request| matches!(request, Request::Retained(_)));
        if let (Some(Request::Retained(scan)), Some(hit)) = (scans.last(), self.retained.clone()) {
            let page = RetainedPage {
                connection: self.key,
                tag: scan.from.tag,
                hits: vec![hit],
                next: None,
                charge: None,
            };
            retained_replay::retained_page(&mut self.conns, &mut self.delivery, page);
            CatchUp::default().end_turn(&mut self.conns, &mut self.delivery);
        }
        let mut output = Vec::new();
        let conn = self.conns.get(self.key).unwrap();
        while conn.unwritten() > 0 {
            output.extend_from_slice(conn.next_output());
            conn.advance_output(conn.next_output().len());
        }
        self.conns.written(self.key.slot);
        output
    }
}

fn outcome(path: Path, obstacle: Obstacle) -> Outcome {
    let payload = vec![b'x'; if obstacle == Obstacle::LargeBudget { LARGE_BYTES + 1 } else { 1 }];
    let record = Record { expiry: Some(9), ..Record::sample("t", &payload) };
    let mut fixture = Fixture::new(if path == Path::Assigned { SHARE } else { "t" });
    if path == Path::Live {
        fixture.obstruct(obstacle);
        fixture.add(path, &record);
    } else {
        fixture.add(path, &record);
        fixture.obstruct(obstacle);
        fixture.delivery.output_written(&mut fixture.conns, fixture.key.slot);
    }
    let at_once = fixture.end_turn();
    fixture.clear(obstacle);
    let output = [&at_once[..], &fixture.end_turn()].concat();
    assert!(!fixture.session().outbound.has_waiting(), "{path:?} is stuck at {obstacle:?}");
    let drops: Vec<u8> = fixture.conns.env.noted_drops.1.iter().map(|(_, why)| *why).collect();
    if output.is_empty() {
        assert_eq!(fixture.session().outbound.in_flight(), 0);
        let why = match obstacle {
            Obstacle::Expired => Dropped::Expired,
            Obstacle::Forbidden => Dropped::NotAuthorized,
            _ => Dropped::PacketTooLarge,
        };
        assert!(drops.iter().all(|noted| *noted == why as u8));
        return if drops.is_empty() { Outcome::Skipped } else { Outcome::Counted };
    }
    let (first_byte, packet_id): (u8, &[u8]) = match path {
        Path::Queued => (0x30, &[]),
        Path::Retained => (0x33, &[0, 1]),
        Path::Resend => (0x3a, &[0, 1]),
        _ => (0x32, &[0, 1]),
    };
    let expiry = if obstacle == Obstacle::Expired { 0 } else { 9 };
    let body = [b"\0\x01t", packet_id, &[7, 0x02, 0, 0, 0, expiry, 0x0b, 7], &payload].concat();
    assert!(
        output[0] == first_byte && output.ends_with(&body),
        "{path:?} at {obstacle:?}: {:?}",
        &output[..14]
    );
    assert_eq!((fixture.conns.get(fixture.key).unwrap().delivered, drops.len()), (1, 0));
    if at_once.is_empty() { Outcome::Waits } else { Outcome::Sent }
}

#[test]
fn each_source_meets_each_obstacle_alike() {
    use Obstacle::*;
    use Outcome::*;
    let obstacles = [Window, Output, RateLimit, LargeBudget, Expired, TooLarge, Forbidden];
    let usual = [Waits, Waits, Waits, Waits, Counted, Counted, Skipped];
    let owed = [Waits, Waits, Waits, Waits, Counted, Counted, Counted];
    for (path, expected) in [
        (Path::Backlog, owed),
        (Path::Retained, usual),
        (Path::Replay, usual),
        (Path::Assigned, usual),
        // A message that arrives expired is not matched, so it is counted only for the node.
        (Path::Live, [Waits, Waits, Waits, Waits, Skipped, Counted, Skipped]),
        (Path::Resend, [Waits, Sent, Sent, Waits, Sent, Counted, Counted]),
        (Path::Queued, [Sent, Waits, Sent, Waits, Counted, Counted, Skipped]),
    ] {
        assert_eq!(obstacles.map(|obstacle| outcome(path, obstacle)), expected, "{path:?}");
    }
}

#[test]
fn qos0_passes_a_replay_after_three_seconds_and_then_leaves_it_half_of_the_time() {
    let mut fixture = Fixture::new("t");
    fixture.session().outbound.waiting_mut().retained_replays.push_back(RetainedReplay::new(
        "t".into(),
        Positions::default(),
        0,
    ));
    replays_changed(&mut fixture.delivery, &mut fixture.conns, fixture.key.slot);
    let passes_after = |fixture: &mut Fixture, ms| {
        fixture.conns.env.now.monotonic += ms;
        fixture.delivery.holds.advanced(fixture.key.slot, fixture.conns.env.now.monotonic);
        check_holds(&mut fixture.delivery, &mut fixture.conns);
        !fixture.end_turn().is_empty()
    };
    fixture.add(Path::Queued, &Record::sample("t", b"first"));
    assert_eq!([2_999, 1].map(|ms| passes_after(&mut fixture, ms)), [false, true]);

    fixture.add(Path::Queued, &Record::sample("t", b"takes 10 s"));
    fixture.obstruct(Obstacle::Output);
    assert!(!passes_after(&mut fixture, 3_000));
    fixture.add(Path::Queued, &Record::sample("t", b"waits as long"));
    assert_eq!([10_000, 9_999, 1].map(|ms| passes_after(&mut fixture, ms)), [true, false, true]);
}

#[test]
fn retained_qos_0_waits_in_the_log_behind_an_unwritten_flight_or_for_room_in_a_durable_session() {
    for (has_flight, expiry, waits) in [(true, 0, true), (false, 60, true), (false, 0, false)] {
        let mut fixture = Fixture::new("t");
        fixture.session().lifetime.expiry = expiry;
        if has_flight {
            fixture.add(Path::Resend, &Record::sample("t", b"earlier"));
        }
        fixture.obstruct(Obstacle::Output);
        fixture.add(Path::Live, &Record { qos: Qos::AtMostOnce, retain: true, ..Record::sample("t", b"x") });
        assert_eq!(fixture.session().outbound.is_lagging(0), waits, "flight: {has_flight}, expiry: {expiry}");
    }
}

#[test]
fn the_log_reader_learns_the_filters_of_a_session_that_leaves_only_if_it_may_return() {
    for (expiry, expected) in [(0, vec![]), (60, vec![Arc::<str>::from("+/7/set")])] {
        let Fixture { mut conns, mut delivery, .. } = Fixture::new("t");
        let key = conns.add_client("sleeper", Version::V5, expiry);
        let filter = TopicFilter::parse("+/7/set", &conns.env.settings.limits).unwrap();
        let new = Subscription::new(&filter, SubscribeOptions::new(Qos::AtLeastOnce), None);
        let started = Subscription { starts: Some(Positions::default()), ..new };
        delivery.subscriptions.add(&mut conns, key, started);
        delivery.forget_subscriptions(&mut conns, key);
        assert_eq!(conns.env.context.shared.absent_filters.take(), expected);
    }
}
