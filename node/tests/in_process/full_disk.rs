//! A hub whose workers have different views of a full disk.

use std::sync::Arc;

use holdfast_log::MemoryStore;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{Event, Request};
use holdfast_node_context::environment::Outgoing;

use crate::subscribing::Fixture;
use crate::wire::{Connect, Message};

/// Otherwise the later messages of its client, in other partitions, would be proposed first and would not depend on it.
#[test]
fn a_batch_that_is_stored_does_not_wait_for_the_refusal_of_another_worker() {
    let mut fixture = Fixture::open(&Arc::new(MemoryStore::new()), 1);
    fixture.wait_until(2_000);
    let clients = ["pump", "lamp"].map(|client_id| fixture.connect(Connect::clean(client_id)));
    // The leader is asked about the topic of a retained message before that is refused.
    let messages = [Message::new("pump", 1, b"on").id(1), Message::new("lamp", 0, b"on").retained()];
    let mut requests = Vec::new();
    for ((client, message), is_full) in clients.into_iter().zip(messages).zip([false, true]) {
        fixture.opened.shared.set_full(Partition::new(0), is_full);
        fixture.worker.input(client, &message.bytes(5));
        let mut out = Outgoing { peers: vec![Vec::new()], ..Outgoing::default() };
        fixture.worker.end_turn(&mut out);
        requests.extend(out.requests.into_iter().filter(|request| matches!(request, Request::Publish(_))));
    }
    requests.reverse();
    let mut events = Vec::new();
    for _ in 0..10 {
        fixture.opened.hub.turn(&mut std::mem::take(&mut requests)).expect("nothing fails");
    }
    fixture.events.take(&mut events);
    let is_refused = |event: Event| match event {
        Event::Settled { refused, .. } => Some(refused.is_some()),
        _ => None,
    };
    assert_eq!(Vec::from_iter(events.into_iter().filter_map(is_refused)), [false, true]);
}
