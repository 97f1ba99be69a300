//! What a capture keeps of a packet.
//!
//! Fields are copied one by one, so no secret reaches a capture. User names and User Properties are left out like passwords
//! and Authentication Data, because devices put tokens there.

use std::fmt::Display;

use holdfast_codec::{ConnAck, Connect, Packet, Publish, ReasonCode, Subscribe};

use crate::capture::PacketSummary;

/// Bytes of a topic or another string that are kept.
const TEXT_BYTES_MAX: usize = 256;
/// Filters or Reason Codes of one packet that are kept.
const LISTED_MAX: usize = 16;

/// The fields that follow from the packet alone.
pub fn summarize(packet: &Packet<'_>) -> PacketSummary {
    let mut summary = PacketSummary { kind: packet.kind().name().to_owned(), ..PacketSummary::default() };
    match packet {
        Packet::Connect(connect) => summary.detail = connect_detail(connect),
        Packet::ConnAck(ack) => {
            summary.codes = codes(&[ack.reason]);
            summary.detail = connack_detail(ack);
        }
        Packet::Publish(publish) => {
            summary.packet_id = publish.packet_id.map(|id| id.get());
            summary.topics = vec![cut(publish.topic)];
            summary.detail = publish_detail(publish);
        }
        Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubRel(ack) | Packet::PubComp(ack) => {
            summary.packet_id = Some(ack.packet_id.get());
            summary.codes = codes(&[ack.reason]);
        }
        Packet::Subscribe(subscribe) => add_subscribe(&mut summary, subscribe),
        Packet::SubAck(ack) => {
            summary.packet_id = Some(ack.packet_id.get());
            summary.codes = codes(&ack.reasons);
        }
        Packet::Unsubscribe(unsubscribe) => {
            summary.packet_id = Some(unsubscribe.packet_id.get());
            summary.topics = unsubscribe.filters.iter().copied().take(LISTED_MAX).map(cut).collect();
        }
        Packet::UnsubAck(ack) => {
            summary.packet_id = Some(ack.packet_id.get());
            summary.codes = codes(&ack.reasons);
        }
        Packet::Disconnect(disconnect) => {
            summary.codes = codes(&[disconnect.reason]);
            summary.detail = joined([field("session_expiry", disconnect.session_expiry)]);
        }
        Packet::Auth(auth) => {
            summary.codes = codes(&[auth.reason]);
            summary.detail = joined([field("auth_method", auth.auth_method.map(cut))]);
        }
        Packet::PingReq | Packet::PingResp => {}
    }
    summary
}

fn add_subscribe(summary: &mut PacketSummary, subscribe: &Subscribe<'_>) {
    let mut details = Vec::new();
    for (filter, options) in subscribe.filters.iter().take(LISTED_MAX) {
        summary.topics.push(cut(filter.map_or_else(|text| text, |filter| filter.as_str())));
        details.push(joined([
            field("qos", Some(options.qos.get())),
            flag("no_local", options.no_local),
            flag("retain_as_published", options.retain_as_published),
            field("retain_handling", Some(options.retain_handling as u8).filter(|handling| *handling > 0)),
        ]));
    }
    summary.packet_id = Some(subscribe.packet_id.get());
    summary.detail = details.join(", ");
}

fn connect_detail(connect: &Connect<'_>) -> String {
    joined([
        field("protocol_level", Some(connect.version.level())),
        field("keep_alive", Some(connect.keep_alive)),
        flag("clean_start", connect.clean_start),
        flag("has_user_name", connect.username.is_some()),
        flag("has_password", connect.password.is_some()),
        field("session_expiry", connect.properties.session_expiry),
        field("receive_maximum", connect.properties.receive_maximum),
        field("maximum_packet_size", connect.properties.maximum_packet_size),
        field("auth_method", connect.properties.auth_method.map(cut)),
        field("will_topic", connect.will.as_ref().map(|will| cut(will.topic))),
    ])
}

fn connack_detail(ack: &ConnAck<'_>) -> String {
    joined([
        flag("session_present", ack.session_present),
        field("keep_alive", ack.properties.server_keep_alive),
        field("session_expiry", ack.properties.session_expiry),
    ])
}

fn publish_detail(publish: &Publish<'_>) -> String {
    joined([
        field("qos", Some(publish.qos.get())),
        flag("retain", publish.retain),
        flag("dup", publish.dup),
        field("topic_alias", publish.properties.topic_alias),
        field("expiry", publish.properties.message_expiry),
        field("payload_bytes", Some(publish.payload.len())),
    ])
}

fn field(name: &str, value: Option<impl Display>) -> Option<String> {
    value.map(|value| format!("{name}={value}"))
}

fn flag(name: &str, is_set: bool) -> Option<String> {
    is_set.then(|| name.to_owned())
}

fn joined(fields: impl IntoIterator<Item = Option<String>>) -> String {
    fields.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

fn codes(reasons: &[ReasonCode]) -> Vec<String> {
    reasons.iter().take(LISTED_MAX).map(ToString::to_string).collect()
}

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

#[cfg(test)]
mod tests {
    use holdfast_codec::Version;

    use super::*;

    #[test]
    fn the_summary_of_a_connect_has_no_credentials() {
        let mut connect = Connect::new(Version::V5, "pump");
        connect.username = Some("secret");
        connect.password = Some(b"secret".as_slice());
        connect.properties.auth_data = Some(b"secret".as_slice());
        let shown = format!("{:?}", summarize(&Packet::Connect(Box::new(connect))));
        assert!(shown.contains("has_password") && !shown.contains("secret"), "{shown}");
    }
}
