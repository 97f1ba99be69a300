//! Packets as bytes: examples of each type, round trips, and arbitrary input.

mod arbitrary_bytes;
mod bytes_ack;
mod bytes_auth;
mod bytes_connack;
mod bytes_connect;
mod bytes_disconnect;
mod bytes_fixed_header;
mod bytes_publish;
mod bytes_subscribe;
mod bytes_unsubscribe;
mod round_trip;
mod topic_filter;

mod packets;
mod wire;
