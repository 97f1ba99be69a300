//! Unacknowledged publishes of the client, unfinished messages to it, topic aliases and subscriptions.

mod outbound;

use std::num::NonZeroU16;

use holdfast_codec::ReasonCode;
use holdfast_node_base::message::Token;
use holdfast_node_state::session::record::{Core, Intent, Refusal};
use proptest::prelude::*;

use super::*;

fn acks(inbound: &mut Inbound) -> Vec<(Ack, u16)> {
    std::iter::from_fn(|| inbound.next_ack()).map(|pending| (pending.ack, pending.packet_id)).collect()
}

/// A QoS 2 message goes the way to its partition; its number.
fn proposed(inbound: &mut Inbound, packet_id: u16, hash: u64, token: u64) -> u64 {
    assert_eq!(inbound.qos2_arrives(packet_id, hash, false), Qos2Arrival::Propose(token));
    inbound.push(packet_id, Ack::PubRec)
}

#[test]
fn mqtt_4_6_0_2_acknowledgements_leave_in_the_order_in_which_the_publishes_came() {
    let mut inbound = Inbound::default();
    let first = inbound.push(1, Ack::PubAck);
    let second = proposed(&mut inbound, 2, 0, 1);
    let third = inbound.push(3, Ack::PubAck);
    inbound.settle(third, ReasonCode::Success);
    inbound.settle(second, ReasonCode::Success);
    assert_eq!(acks(&mut inbound), []);
    inbound.settle(first, ReasonCode::QuotaExceeded);
    let pending = inbound.next_ack().unwrap();
    assert_eq!(pending, ReadyAck { ack: Ack::PubAck, packet_id: 1, reason: ReasonCode::QuotaExceeded });
    assert_eq!(acks(&mut inbound), [(Ack::PubRec, 2), (Ack::PubAck, 3)]);
    assert_eq!(inbound.next_ack(), None);
}

#[test]
fn a_logged_qos_0_message_is_settled_without_an_answer_and_keeps_its_place() {
    let mut inbound = Inbound::default();
    let silent = inbound.push(0, Ack::None);
    let next = inbound.push(1, Ack::PubAck);
    inbound.settle(next, ReasonCode::Success);
    assert_eq!((acks(&mut inbound), inbound.logged_qos0), (vec![], 1));
    inbound.settle(silent, ReasonCode::Success);
    assert_eq!((acks(&mut inbound), inbound.logged_qos0), (vec![(Ack::PubAck, 1)], 0));
}

proptest! {
    /// Whatever the order in which partitions commit.
    #[test]
    fn every_publish_is_acknowledged_once_and_in_order(
        steps in prop::collection::vec((any::<bool>(), any::<prop::sample::Index>()), 1..200),
    ) {
        let mut inbound = Inbound::default();
        let (mut open, mut came, mut left) = (Vec::new(), Vec::new(), Vec::new());
        for (packet_id, (push, pick)) in (1..).zip(steps) {
            if push || open.is_empty() {
                open.push(inbound.push(packet_id, Ack::PubAck));
                came.push(packet_id);
            } else {
                inbound.settle(open.swap_remove(pick.index(open.len())), ReasonCode::Success);
            }
            left.extend(acks(&mut inbound).into_iter().map(|(_, id)| id));
            prop_assert!(came.starts_with(&left));
            prop_assert_eq!(inbound.outstanding(), came.len() - left.len());
        }
        for number in open {
            inbound.settle(number, ReasonCode::Success);
        }
        left.extend(acks(&mut inbound).into_iter().map(|(_, id)| id));
        prop_assert_eq!(left, came);
    }
}

#[test]
fn mqtt_4_3_3_10_a_repeat_of_a_qos_2_message_is_no_new_one_until_it_is_released() {
    let mut inbound = resumed(&[], 1);
    assert_eq!(inbound.qos2_arrives(7, 70, false), Qos2Arrival::Propose(1));
    assert_eq!(inbound.qos2_arrives(7, 70, false), Qos2Arrival::UnderWay, "its intent is being committed");
    let number = inbound.push(7, Ack::PubRec);
    assert_eq!(inbound.qos2_arrives(7, 70, false), Qos2Arrival::UnderWay, "its record is being committed");
    inbound.settle(number, ReasonCode::Success);
    assert_eq!(inbound.qos2_arrives(7, 70, false), Qos2Arrival::Stored);
    assert_eq!(acks(&mut inbound), [(Ack::PubRec, 7)]);
    assert!(inbound.release(7) && inbound.is_releasing(7));
    assert!(!inbound.release(7), "a second PUBREL while the first is committed");
    inbound.released(7);
    assert!(!inbound.is_releasing(7) && !inbound.release(7));
    assert_eq!(
        inbound.qos2_arrives(7, 70, false),
        Qos2Arrival::Propose(2),
        "the identifier is free for the same again"
    );
}

fn results(inbound: &mut Inbound) -> Vec<(u16, bool)> {
    std::iter::from_fn(|| inbound.next_ack())
        .map(|ready| (ready.packet_id, !ready.reason.is_error()))
        .collect()
}

#[test]
fn each_repeat_has_its_place_among_the_acknowledgements_and_the_result_of_its_message() {
    for is_first_stored in [false, true] {
        let mut inbound = resumed(&[], 1);
        let first = proposed(&mut inbound, 7, 70, 1);
        inbound.push_repeat(7);
        let between = inbound.push(8, Ack::PubAck);
        inbound.push_repeat(7);
        let other_content = proposed(&mut inbound, 7, 71, 2);
        inbound.push_repeat(7);
        assert_eq!(results(&mut inbound), []);
        let reason = |is_stored| if is_stored { ReasonCode::Success } else { ReasonCode::QuotaExceeded };
        inbound.settle(first, reason(is_first_stored));
        inbound.settle(other_content, reason(!is_first_stored));
        assert_eq!(results(&mut inbound), [(7, is_first_stored); 2]);
        inbound.settle(between, ReasonCode::Success);
        let last = (7, !is_first_stored);
        assert_eq!(results(&mut inbound), [(8, true), (7, is_first_stored), last, last]);
    }
}

#[test]
fn a_pubcomp_waits_for_the_pubrecs_of_repeats_and_for_no_later_publish() {
    let mut inbound = resumed(&[], 1);
    let message = proposed(&mut inbound, 7, 70, 1);
    let slow = inbound.push(8, Ack::PubAck);
    assert!(!inbound.hold_pubcomp(6, ReasonCode::Success));
    inbound.push_repeat(7);
    inbound.push(9, Ack::PubAck);
    inbound.settle(message, ReasonCode::Success);
    assert_eq!(acks(&mut inbound), [(Ack::PubRec, 7)]);
    assert!(inbound.hold_pubcomp(7, ReasonCode::Success));
    inbound.settle(slow, ReasonCode::Success);
    assert_eq!(acks(&mut inbound), [(Ack::PubAck, 8), (Ack::PubRec, 7), (Ack::PubComp, 7)]);
}

#[test]
fn waiting_repeats_of_publish_and_pubrel_have_one_limit() {
    let mut inbound = resumed(&[], 1);
    let message = proposed(&mut inbound, 7, 70, 1);
    for _ in 0..512 {
        assert!(!inbound.has_too_many_repeats());
        inbound.push_repeat(7);
        inbound.repeat_release(6);
    }
    assert!(inbound.has_too_many_repeats());
    inbound.settle(message, ReasonCode::Success);
    assert_eq!(acks(&mut inbound).len(), 513);
    assert!(!inbound.has_too_many_repeats());
    assert_eq!([7, 6, 6].map(|packet_id| inbound.take_repeated_releases(packet_id)), [0, 512, 0]);
}

#[test]
fn a_refused_qos_2_message_frees_its_identifier() {
    let mut inbound = resumed(&[], 1);
    let number = proposed(&mut inbound, 7, 70, 1);
    inbound.settle(number, ReasonCode::QuotaExceeded);
    assert_eq!(inbound.next_ack().map(|pending| pending.reason), Some(ReasonCode::QuotaExceeded));
    assert!(!inbound.release(7) && inbound.outstanding() == 0);
    assert_eq!(inbound.qos2_arrives(7, 70, false), Qos2Arrival::Propose(2));
}

#[test]
fn the_same_identifier_with_other_content_is_another_message() {
    let mut inbound = resumed(&[], 1);
    let first = proposed(&mut inbound, 7, 70, 1);
    let second = proposed(&mut inbound, 7, 71, 2);
    inbound.settle(first, ReasonCode::Success);
    assert_eq!(
        inbound.qos2_arrives(7, 71, false),
        Qos2Arrival::UnderWay,
        "that the first is stored says nothing of the second"
    );
    inbound.settle(second, ReasonCode::Success);
    assert_eq!(inbound.qos2_arrives(7, 71, false), Qos2Arrival::Stored);
    assert_eq!(acks(&mut inbound), [(Ack::PubRec, 7), (Ack::PubRec, 7)]);
    // The first refused does not forget the second either.
    let third = proposed(&mut inbound, 8, 80, 3);
    proposed(&mut inbound, 8, 81, 4);
    inbound.settle(third, ReasonCode::QuotaExceeded);
    assert_eq!(inbound.qos2_arrives(8, 81, false), Qos2Arrival::UnderWay);
}

fn resumed(intents: &[Intent], next_token: u64) -> Inbound {
    Inbound::resume(&Core { intents: intents.to_vec(), next_token, ..Core::default() }, true)
}

#[test]
fn a_repeat_of_a_qos_2_message_that_was_refused_unheard_is_refused_again() {
    let refused = [(7, 70), (8, 80), (9, 90)].map(|(packet_id, hash)| Refusal { packet_id, hash });
    let core = Core { refused: refused.to_vec(), next_token: 5, ..Core::default() };
    let mut inbound = Inbound::resume(&core, true);
    assert_eq!(inbound.outstanding(), 0);
    assert_eq!(inbound.qos2_arrives(7, 70, true), Qos2Arrival::Refused);
    assert_eq!(inbound.qos2_arrives(7, 70, true), Qos2Arrival::Propose(5), "it has been told");
    assert_eq!(
        inbound.qos2_arrives(8, 80, false),
        Qos2Arrival::Propose(6),
        "the client knows of the refusal, and sends it anew"
    );
    assert_eq!(
        inbound.qos2_arrives(9, 91, true),
        Qos2Arrival::Propose(7),
        "another message under its identifier"
    );
    let mut deaf = Inbound::resume(&core, false);
    assert_eq!(
        deaf.qos2_arrives(7, 70, true),
        Qos2Arrival::Propose(5),
        "before 5.0 there is no way to say no"
    );
}

#[test]
fn a_message_whose_refusal_was_lost_is_not_stored_after_later_ones() {
    // Message 7 was refused, and the later message 8 may be stored. The client has heard of neither.
    let (refused, intents) = (vec![Refusal { packet_id: 7, hash: 70 }], vec![intent(8, 80, 6)]);
    let mut inbound = Inbound::resume(&Core { refused, intents, next_token: 7, ..Core::default() }, true);
    assert_eq!(inbound.qos2_arrives(7, 70, true), Qos2Arrival::Refused);
    let first = inbound.push(7, Ack::PubRec);
    assert_eq!(inbound.qos2_arrives(8, 80, true), Qos2Arrival::Propose(6));
    let second = inbound.push(8, Ack::PubRec);
    inbound.settle(second, ReasonCode::Success);
    inbound.settle(first, ReasonCode::QuotaExceeded);
    let sent: Vec<_> =
        std::iter::from_fn(|| inbound.next_ack()).map(|ack| (ack.packet_id, ack.reason)).collect();
    assert_eq!(sent, [(7, ReasonCode::QuotaExceeded), (8, ReasonCode::Success)]);
    // The refusal has used no token: only a message that the client sends anew follows message 8.
    assert_eq!(inbound.qos2_arrives(7, 70, false), Qos2Arrival::Propose(7));
}

fn intent(packet_id: u32, hash: u64, token: u64) -> Intent {
    Intent { packet_id, hash, token, partition: Some(0), is_stored: false }
}

#[test]
fn a_resumed_session_proposes_a_repeat_with_the_token_it_had() {
    let intents = [intent(7, 70, 5), intent(8, 80, 6)];
    let mut inbound = resumed(&intents, 9);
    assert_eq!(inbound.outstanding(), 2);
    assert_eq!(inbound.qos2_arrives(7, 70, false), Qos2Arrival::Propose(5));
    assert_eq!(inbound.qos2_arrives(7, 70, false), Qos2Arrival::UnderWay);
    assert_eq!(
        inbound.qos2_arrives(8, 81, false),
        Qos2Arrival::Propose(9),
        "another message under an old identifier"
    );
    let mut inbound = resumed(&intents, 9);
    assert!(inbound.release(8), "PUBREL for a message that the last owner stored");
    inbound.released(8);
    assert_eq!(inbound.qos2_arrives(8, 80, false), Qos2Arrival::Propose(9));
}

#[test]
fn a_token_says_which_are_still_open() {
    let lowest = |inbound: &Inbound, token| {
        let Token { incarnation, token: own, lowest_open } = inbound.token(3, token);
        assert_eq!((incarnation, own), (3, token));
        lowest_open
    };
    let mut inbound = resumed(&[], 0);
    let numbers =
        [(10, 1), (11, 2), (12, 3)].map(|(packet_id, token)| proposed(&mut inbound, packet_id, 0, token));
    inbound.settle(numbers[1], ReasonCode::Success);
    assert_eq!(lowest(&inbound, 3), 1, "the first one may be proposed again");
    inbound.settle(numbers[0], ReasonCode::Success);
    assert_eq!(lowest(&inbound, 3), 3, "a stored one holds nothing back, even without its PUBREL");
    inbound.settle(numbers[2], ReasonCode::Success);
    assert_eq!(lowest(&inbound, 4), 4);
}

#[test]
fn mqtt_3_3_4_7_publishes_count_until_they_are_acknowledged() {
    let mut inbound = Inbound::default();
    let number = inbound.push(1, Ack::PubAck);
    let once = proposed(&mut inbound, 2, 0, 1);
    inbound.push(0, Ack::None);
    assert_eq!((inbound.outstanding(), inbound.is_below(2), inbound.is_below(9)), (2, false, true));
    inbound.settle(number, ReasonCode::Success);
    inbound.settle(once, ReasonCode::Success);
    acks(&mut inbound);
    assert_eq!(inbound.outstanding(), 1, "QoS 2 counts until PUBCOMP");
    inbound.released(2);
    assert_eq!(inbound.outstanding(), 0);
}

fn alias(number: u16) -> NonZeroU16 {
    NonZeroU16::new(number).unwrap()
}

#[test]
fn mqtt_3_3_2_12_an_alias_stands_for_the_topic_it_was_set_to_last() {
    let mut aliases = AliasesIn::default();
    assert_eq!(aliases.get(alias(1)), None);
    assert!(aliases.set(alias(3), "a", 3) && aliases.set(alias(1), "b", 3));
    assert_eq!((aliases.get(alias(3)).as_deref(), aliases.get(alias(2))), (Some("a"), None));
    assert!(aliases.set(alias(3), "c", 3));
    assert_eq!(aliases.get(alias(3)).as_deref(), Some("c"));
    assert_eq!(aliases.get(alias(u16::MAX)), None);
}

#[test]
fn mqtt_3_3_2_9_an_alias_beyond_the_maximum_is_refused() {
    let mut aliases = AliasesIn::default();
    assert!(!aliases.set(alias(4), "a", 3) && !aliases.set(alias(1), "a", 0));
    assert_eq!((aliases.get(alias(4)), aliases.get(alias(1))), (None, None));
}

#[test]
fn mqtt_3_3_2_11_we_set_no_more_aliases_than_the_client_takes() {
    assert!(AliasesOut::new(0).is_none());
    let mut aliases = AliasesOut::new(2).unwrap();
    assert_eq!(aliases.get("a"), Some((alias(1), false)), "the first time with the topic");
    assert_eq!(aliases.get("b"), Some((alias(2), false)));
    assert_eq!(aliases.get("c"), None);
    assert_eq!(aliases.get("a"), Some((alias(1), true)));
    assert_eq!(aliases.get("c"), None);
}
