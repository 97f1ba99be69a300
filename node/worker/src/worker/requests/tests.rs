//! Stages of SUBSCRIBEs and UNSUBSCRIBEs.

use holdfast_codec::{Limits, Qos, Subscribe, SubscribeOptions, TopicFilter, Unsubscribe};
use holdfast_node_base::message::Record;
use holdfast_node_channel as channel;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_context::settings::Settings;
use holdfast_node_state::session::op::Kind;
use holdfast_node_tail::origin::{Message, Origin};

use super::*;
use crate::worker::shared::Dispatcher;

/// A client, and the parts that handle its requests.
struct Client {
    conns: Connections,
    delivery: Delivery,
    requests: Requests,
    key: ConnectionKey,
}

impl Client {
    /// `expiry` is the Session Expiry Interval, seconds.
    fn new(expiry: u32) -> Self {
        let mut conns = Connections::sample();
        let delivery = Delivery::new(&conns.env);
        let key = conns.add_client("diver", Version::V5, expiry);
        Self { conns, delivery, requests: Requests::default(), key }
    }

    /// Sends a SUBSCRIBE. Returns its key.
    fn subscribe(&mut self, packet_id: u16, filters: &[&str]) -> RequestKey {
        let parse = |filter| TopicFilter::parse(filter, &Limits::default()).expect("a valid filter");
        let packet = Subscribe {
            packet_id: PacketId::new(packet_id).expect("not 0"),
            subscription_id: None,
            filters: filters.iter().map(|filter| (Ok(parse(*filter)), SubscribeOptions::default())).collect(),
            user_properties: Default::default(),
        };
        self.requests.subscribe(&mut self.conns, &mut self.delivery, self.key, (&packet).into());
        *self.requests.open.keys().last().expect("it is not answered")
    }

    fn starts_known(&mut self, request: RequestKey) {
        let starts = Positions::from_dense(&[0; 4]);
        self.requests.starts_known(&mut self.conns, &mut self.delivery, request, Some(&starts));
    }

    fn committed(&mut self, request: RequestKey, refused: Option<Refused>) {
        self.requests.committed(&mut self.conns, &mut self.delivery, request, refused);
    }

    /// Operations that were sent to session groups since the last call.
    fn ops(&mut self) -> Vec<Kind> {
        let requests = std::mem::take(&mut self.conns.env.out.requests).into_iter();
        let ops = requests.filter_map(|request| match request {
            channel::Request::SessionOp { op, .. } | channel::Request::UnansweredSessionOp { op, .. } => {
                Some(*op)
            }
            _ => None,
        });
        ops.collect()
    }

    /// Packet Identifiers and last Reason Codes of the answers since the last call.
    fn answers(&mut self) -> Vec<(u8, u8)> {
        let output = std::mem::take(&mut self.conns.get(self.key).expect("it is open").output);
        let mut rest = &output[..];
        let mut answers = Vec::new();
        while let [_, length, packet @ ..] = rest {
            let (packet, next) = packet.split_at(usize::from(*length));
            answers.push((packet[1], packet[packet.len() - 1]));
            rest = next;
        }
        answers
    }

    /// Routes a QoS 0 message to the client. Returns whether the client gets it.
    fn gets_qos0(&mut self, topic: &str) -> bool {
        let record = Record { qos: Qos::AtMostOnce, ..Record::sample(topic, b"x") };
        let message = Message { record: &record, expiry: None, origin: Origin::Qos0 { stamp: 50_000 } };
        self.answers();
        self.delivery.deliver(&mut self.conns, &mut Dispatcher::new(1), message);
        !self.answers().is_empty()
    }

    /// Ends the replays of retained messages. Returns whether a message has waited for that.
    fn gets_held(&mut self) -> bool {
        self.delivery.send_queued(&mut self.conns);
        assert_eq!(self.answers().len(), 1, "only the SUBACK");
        self.conns.open_session(self.key).outbound.waiting_mut().retained_replays.clear();
        crate::worker::delivery::replays_changed(&mut self.delivery, &mut self.conns, self.key.slot);
        self.delivery.send_queued(&mut self.conns);
        !self.answers().is_empty()
    }

    fn has(&mut self, filter: &str) -> bool {
        self.conns.open_session(self.key).subscription(filter).is_some()
    }
}

#[test]
fn subscribes_take_effect_in_the_order_of_their_arrival() {
    let mut client = Client::new(0);
    let (first, second) = (client.subscribe(1, &["a"]), client.subscribe(2, &["b"]));
    client.starts_known(second);
    assert_eq!(client.answers(), []);
    client.starts_known(first);
    assert_eq!(client.answers(), [(1, 0), (2, 0)]);
}

#[test]
fn in_a_cluster_a_subscription_gets_no_qos_0_before_its_start_is_known() {
    for is_single_node in [true, false] {
        let mut client = Client::new(0);
        let context = &mut client.conns.env.context;
        context.shared = Arc::new(SharedState::new(context.route, 1, is_single_node));
        client.conns.find_direct(client.key);
        let first = client.subscribe(1, &["a"]);
        assert!(!client.gets_qos0("a"));
        client.starts_known(first);
        assert_eq!(client.gets_held(), is_single_node);
        assert!(client.gets_qos0("a"));
        let second = client.subscribe(2, &["a", "#"]);
        assert!(client.gets_qos0("a"), "a later SUBSCRIBE does not interrupt the flow [MQTT-3.8.4-3]");
        assert!(!client.gets_qos0("b"));
        client.starts_known(second);
        assert_eq!(client.gets_held(), is_single_node);
        assert!(client.gets_qos0("b"));
        assert!(client.conns.direct_receiver(client.key.slot).is_some());
    }
}

#[test]
fn a_shared_subscription_is_committed_then_joined_then_known_to_its_dispatcher() {
    const SHARE: &str = "$share/crew/a";
    let mut client = Client::new(0);
    let group = client.conns.env.context.route.session_group(SHARE);
    client.delivery.members.members_requested(
        &mut client.conns,
        &[(1, holdfast_node_channel::MembersRequest { group: group.get(), term: 3 })],
    );
    let request = client.subscribe(1, &[SHARE]);
    client.starts_known(request);
    assert!(matches!(client.ops()[..], [Kind::Subscribe(_)]));
    client.committed(request, None);
    assert!(matches!(client.ops()[..], [Kind::ShareJoin(_)]));
    client.committed(request, None);
    assert_eq!(client.answers(), []);
    client.requests.member_known(&mut client.conns, &mut client.delivery, client.key, SHARE);
    assert_eq!(client.answers(), [(1, 0)]);
}

#[test]
fn a_subscription_is_removed_if_its_commit_is_refused() {
    let mut client = Client::new(60);
    let request = client.subscribe(1, &["a"]);
    client.starts_known(request);
    assert!(client.has("a") && client.ops().len() == 1);
    client.committed(request, Some(Refused::Full));
    assert_eq!((client.answers(), client.has("a")), (vec![(1, 0x97)], false));
    assert!(client.ops().is_empty(), "nothing was committed");
}

#[test]
fn an_unsubscribe_is_answered_when_it_is_committed() {
    let mut client = Client::new(60);
    let request = client.subscribe(1, &["a"]);
    client.starts_known(request);
    client.committed(request, None);
    assert_eq!(client.answers(), [(1, 0)]);
    let packet_id = PacketId::new(2).expect("not 0");
    let packet = Unsubscribe { packet_id, filters: vec!["a"], user_properties: Default::default() };
    client.requests.unsubscribe(&mut client.conns, &mut client.delivery, client.key, (&packet).into());
    assert!(client.answers().is_empty() && !client.has("a"));
    let request = *client.requests.open.keys().last().expect("it is not answered");
    client.committed(request, None);
    assert_eq!(client.answers(), [(2, 0)]);
}

#[test]
fn subscriptions_of_a_large_subscribe_are_removed_from_the_session_group_if_a_part_is_refused() {
    let filters: Vec<String> = (100..140).map(|number| format!("{number}{}", "x".repeat(4_000))).collect();
    let filters: Vec<&str> = filters.iter().map(String::as_str).collect();
    for refused in [[None, Some(Refused::Full)], [Some(Refused::Full), None]] {
        let mut client = Client::new(60);
        let settings = Settings { subscriptions_max: 100, subscribe_filters_max: 100, ..Settings::default() };
        client.conns.env.settings = Arc::new(settings);
        let request = client.subscribe(1, &filters);
        client.starts_known(request);
        assert_eq!(client.ops().len(), 2, "they are committed in two parts");
        client.committed(request, refused[0]);
        assert!(client.ops().is_empty() && client.answers().is_empty());
        client.committed(request, refused[1]);
        let ops = client.ops();
        let [Kind::Unsubscribe(undo)] = &ops[..] else { panic!("{} operations", ops.len()) };
        assert_eq!(undo.filters, filters);
        assert_eq!(client.answers(), [(1, 0x97)]);
        assert!(!filters.iter().any(|filter| client.has(filter)));
    }
}

#[test]
fn a_filter_that_a_later_subscribe_asks_for_again_is_not_removed_from_the_session_group() {
    const SHARE: &str = "$share/crew/a";
    let mut client = Client::new(60);
    let first = client.subscribe(1, &[SHARE]);
    client.starts_known(first);
    client.committed(first, None);
    let second = client.subscribe(2, &[SHARE]);
    client.ops();
    client.committed(first, Some(Refused::Full));
    client.requests.member_known(&mut client.conns, &mut client.delivery, client.key, SHARE);
    assert_eq!((client.ops(), client.answers()), (Vec::new(), vec![(1, 0x97)]));
    client.starts_known(second);
    assert!(client.has(SHARE));
}

#[test]
fn a_publish_waits_for_the_dispatcher_of_a_new_membership_but_not_for_ever() {
    let mut client = Client::new(0);
    let request = client.subscribe(1, &["$share/crew/a"]);
    client.starts_known(request);
    for (passed, waits) in [(2_999, true), (1, false)] {
        client.conns.env.now.monotonic += passed;
        client.requests.joining.remove_overdue(&mut client.conns);
        assert_eq!(client.conns.open_session(client.key).defers(0x30), waits);
    }
}
