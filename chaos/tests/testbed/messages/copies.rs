//! Each Subscription Identifier gets a copy of a message of its own. On one node and on three.

use super::helpers::nodes::on_one_node_and_three;
use super::helpers::receivers::{AS_PUBLISHED, Receiver, messages, sorted};
use crate::helpers::client::{Client, Connect};
use crate::helpers::cluster::Node;
use crate::helpers::packets::{Message, Properties, message};
use crate::helpers::sessions::RECEIVE_MAXIMUM;

const IDENTIFIER: u8 = 0x0B;

fn reader(node: &Node, receive_maximum: u32) -> Connect {
    node.client("reader").durable().number(RECEIVE_MAXIMUM, receive_maximum)
}

/// Each subscription is a filter, its options and its identifier, or 0.
fn subscribed(connect: &Connect, subscriptions: &[(&str, u8, u32)]) -> Client {
    let mut client = connect.connect();
    subscriptions
        .iter()
        .for_each(|(filter, options, identifier)| subscribe(&mut client, filter, *options, *identifier));
    client
}

fn subscribe(client: &mut Client, filter: &str, options: u8, identifier: u32) {
    let none = Properties::default();
    let properties = if identifier == 0 { none } else { none.with_number(IDENTIFIER, identifier) };
    assert_eq!(client.try_subscribe(filter, options, &properties), options & 3);
}

/// They are all below 128, so each takes one byte.
fn identifiers(message: &Message) -> Vec<u8> {
    message.properties.0.iter().filter(|(id, _)| *id == IDENTIFIER).map(|(_, value)| value[0]).collect()
}

#[test]
fn mqtt_3_3_4_5_each_identifier_gets_its_own_copy_with_its_own_options() {
    const PUBLISHED: [(u8, bool); 5] = [(2, false), (1, true), (2, false), (0, true), (0, false)];
    on_one_node_and_three("", |nodes| {
        for case in 0..8 {
            let room = [1, 100][case % 2];
            let size = [1, 40_000][case / 4];
            let connect = nodes[0].client(&format!("reader-{case}")).number(RECEIVE_MAXIMUM, room);
            let mut reader = if case / 2 % 2 == 0 { connect } else { connect.durable() }.connect();
            for (levels, options, identifier) in [
                ("7/speed", 2, 1),
                ("#", AS_PUBLISHED | 1, 2),
                ("7/#", 0, 3),
                ("+/speed", 0, 2),
                ("+/+", 0, 0),
                ("7/+", 2, 0),
            ] {
                subscribe(&mut reader, &format!("{case}/{levels}"), options, identifier);
            }
            let mut writer = nodes.last().client("").connect();
            for (number, (qos, retain)) in (0..).zip(PUBLISHED) {
                writer.publish_all([Message {
                    retain,
                    ..message(&format!("{case}/7/speed"), vec![number; size]).qos(qos)
                }]);
            }
            for (number, (qos, retain)) in (0..).zip(PUBLISHED) {
                let copies = messages(&mut reader, 4);
                assert!(
                    copies.iter().all(|copy| copy.payload == vec![number; size] && !copy.dup),
                    "case {case}"
                );
                assert_eq!(
                    sorted(copies.iter().map(|copy| (identifiers(copy), copy.qos, copy.retain))),
                    [
                        (vec![], qos, false),
                        (vec![1], qos, false),
                        (vec![2], qos.min(1), retain),
                        (vec![3], 0, false)
                    ]
                );
            }
            writer.publish(&case.to_string(), "end");
            assert_eq!(reader.payloads(1), ["end"]);
        }
    });
}

#[test]
fn a_backlog_has_a_copy_for_each_identifier_above_qos_0() {
    on_one_node_and_three("", |nodes| {
        subscribed(&reader(&nodes[0], 100), &[("t/a", 2, 1), ("t/#", 1, 2), ("t/+", 0, 3)]).disconnect();
        nodes.last().publish_all((0..10).map(|number| message("t/a", [number]).qos(2)));
        nodes.last().publish_all([message("t", "end")]);
        let mut reader = reader(nodes.last(), 3).connect();
        let found =
            messages(&mut reader, 20).into_iter().map(|one| (one.payload[0], identifiers(&one), one.qos));
        let expected = (0..10).flat_map(|number| [(number, vec![2], 1), (number, vec![1], 2)]);
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected));
        assert_eq!(reader.payloads(1), ["end"]);
    });
}

#[test]
fn copies_keep_to_the_receive_maximum_and_are_sent_again_as_they_were() {
    let described = |copy: &Message| (identifiers(copy), copy.retain, copy.dup);
    for qos in [1, 2] {
        on_one_node_and_three("", |nodes| {
            let subscriptions =
                [("t/a", AS_PUBLISHED | qos, 1), ("t/#", qos, 0), ("t/+", AS_PUBLISHED | qos, 2)];
            let mut first = subscribed(&reader(&nodes[0], 2).manual(), &subscriptions);
            nodes.last().publish_all([message("t/a", "x").qos(2).retained()]);
            let sent = messages(&mut first, 2);
            assert_eq!(
                Vec::from_iter(sent.iter().map(described)),
                [(vec![], false, false), (vec![1], true, false)]
            );
            first.expect_nothing().disconnect();

            let mut second = reader(nodes.last(), 2).connect();
            for copy in sent {
                assert_eq!(second.message(), Message { dup: true, ..copy });
            }
            assert_eq!(described(&second.message()), (vec![2], true, false));
        });
    }
}

#[test]
fn mqtt_3_3_4_4_very_many_identifiers_share_one_copy() {
    // The bits of its number say which levels of a filter are wildcards.
    let filter =
        |number: u32| Vec::from_iter((0..6).map(|level| ["a", "+"][number as usize >> level & 1])).join("/");
    on_one_node_and_three("", |nodes| {
        let mut reader = nodes[0].client("").connect();
        (1..=32).for_each(|number| subscribe(&mut reader, &filter(number), 1, number));
        nodes.last().publish_all([message(&filter(0), "x")]);
        assert_eq!(
            Vec::from_iter(messages(&mut reader, 32).iter().map(identifiers)),
            Vec::from_iter((1..=32).map(|one| vec![one]))
        );
        subscribe(&mut reader, &filter(33), 1, 33);
        nodes.last().publish_all([message(&filter(0), "x")]);
        assert_eq!(sorted(identifiers(&reader.message())), Vec::from_iter(1..=33));
    });
}

#[test]
fn a_session_that_is_resumed_with_mqtt_3_gets_one_copy() {
    on_one_node_and_three("", |nodes| {
        subscribed(&reader(&nodes[0], 100), &[("t", 1, 1), ("t/#", 1, 2)]).disconnect();
        nodes.last().publish_all([message("t", "first"), message("t", "second")]);
        assert_eq!(
            nodes.last().client("reader").version(4).resuming().connect().payloads(2),
            ["first", "second"]
        );
    });
}

#[test]
fn each_copy_at_qos_2_arrives_once_although_its_node_is_killed() {
    on_one_node_and_three("", |nodes| {
        let mut first =
            subscribed(&reader(&nodes[0], 2).manual(), &[("t/a", 2, 1), ("t/#", 2, 2), ("t/+", 2, 3)]);
        let numbered = (0..5).map(|number| message("t/a", [number]));
        nodes.last().publish_all(numbered.chain([message("t", [255])]).map(|one| one.qos(2)));
        let mut session = Receiver::default();
        // The node fails between the copies of the second message.
        session.receive_until(&nodes[0], &mut first, 4);
        nodes[0].kill();
        nodes[0].start();
        nodes.settle();
        session.receive_until(&nodes[0], &mut reader(nodes.last(), 2).manual().connect(), 16);
        let found = session.received.iter().map(|copy| (copy.payload[0], identifiers(copy)[0]));
        let expected = (0..5).flat_map(|number| [(number, 1), (number, 2), (number, 3)]).chain([(255, 2)]);
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected));
    });
}
