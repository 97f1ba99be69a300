//! Clients and sessions in the states from which tests of the admin API begin.

use super::client::{Client, Connect};
use super::cluster::Node;
use super::packets::{Message, message};

/// The identifiers of properties.
pub(crate) const MESSAGE_EXPIRY: u8 = 0x02;
pub(crate) const SESSION_EXPIRY: u8 = 0x11;
pub(crate) const AUTHENTICATION_METHOD: u8 = 0x15;
pub(crate) const RECEIVE_MAXIMUM: u8 = 0x21;
pub(crate) const MAXIMUM_PACKET_SIZE: u8 = 0x27;

/// Connects a client, and subscribes it to a filter at QoS 1.
#[track_caller]
pub(crate) fn subscriber(connect: Connect, filter: &str) -> Client {
    let mut client = connect.connect();
    client.subscribe(filter, 1);
    client
}

/// Leaves a durable session that has a subscription.
#[track_caller]
pub(crate) fn leave_session(connect: Connect, filter: &str) {
    subscriber(connect.durable(), filter).disconnect();
}

#[track_caller]
pub(crate) fn wait_until_away(node: &Node, client_id: &str) {
    node.get_until(&format!("clients/{client_id}"), |client| client["state"] == "disconnected");
}

/// So many empty messages of one topic.
pub(crate) fn repeated(topic: &str, count: usize) -> impl Iterator<Item = Message> + use<> {
    std::iter::repeat_n(message(topic, ""), count)
}
