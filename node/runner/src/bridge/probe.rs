//! Test and preview of a bridge. Neither touches its session, here or at the target.

use holdfast_codec::{
    Disconnect, Packet, PacketId, Property, PublishHead, Qos, RawProperties, encode_publish,
};
use holdfast_node_base::message::Record;
use holdfast_node_integration::bridge::mapping::{Mapper, plain_head};
use holdfast_node_integration::bridge::settings::BridgeSettings;
use holdfast_node_integration::failure::{Failure, Step, Steps};
use holdfast_node_integration::outcome::Preview;

use super::connection::{TargetConnection, connector, message_refused, unexpected};
use crate::outbound::Outbound;

/// Connects and logs in. With `send` it publishes one message to the first filter of `out`, with `test` for each
/// wildcard. Returns the steps up to the first one that failed.
pub async fn test(settings: &BridgeSettings, outbound: &Outbound, send: bool) -> Vec<Step> {
    let (mut steps, timeout) = (Steps::default(), settings.timeout);
    let connector = connector(settings, outbound);
    if let Ok(mut connection) = TargetConnection::open(settings, &connector, &mut steps).await
        && let Ok(limits) = steps.run("login", timeout, connection.login(outbound, true)).await
    {
        if send {
            // The step has the failure.
            let _ = steps.run("send", timeout, publish(settings, &mut connection, limits.qos_max)).await;
        }
        let mut packet = Vec::new();
        Disconnect::default().encode(settings.version, &mut packet);
        // The connection ends anyway.
        let _ = tokio::time::timeout(timeout, connection.send(&packet)).await;
    }
    steps.0
}

async fn publish(
    settings: &BridgeSettings,
    connection: &mut TargetConnection<'_>,
    qos_max: Qos,
) -> Result<(), Failure> {
    let mapping = settings.outgoing.first().ok_or_else(|| Failure::refused("the bridge has no `out`"))?;
    let (topic, qos) = (mapping.renamed_filter().replace(['+', '#'], "test"), qos_max.min(Qos::AtLeastOnce));
    let mut packet = Vec::new();
    let head = PublishHead { packet_id: PacketId::new(1), ..plain_head(&topic, qos) };
    encode_publish(&mut packet, settings.version, head, br#"{"test":true}"#);
    connection.send(&packet).await?;
    if qos == Qos::AtMostOnce {
        return Ok(());
    }
    let handle = |packet: &Packet<'_>| match packet {
        Packet::PubAck(ack) if ack.reason.is_error() => Err(message_refused(ack.reason)),
        Packet::PubAck(_) => Ok(()),
        other => Err(unexpected(other)),
    };
    connection.receive(handle).await
}

/// The PUBLISH that a record would become: its topic, and as headers its flags and User Properties.
///
/// # Errors
/// A [`Failure`] if the message would not be sent.
pub fn preview(settings: &BridgeSettings, cluster: &str, record: &Record<'_>) -> Result<Preview, Failure> {
    let mut mapper = Mapper::new(settings, cluster);
    let head = mapper.outgoing(record).map_err(|why| Failure::refused(why.to_string()))?;
    let mut headers =
        vec![("qos".to_owned(), head.qos.get().to_string()), ("retain".to_owned(), head.retain.to_string())];
    for property in RawProperties::new(head.forward).iter() {
        if let Property::UserProperty(name, value) = property {
            headers.push((name.to_owned(), value.to_owned()));
        }
    }
    Ok(Preview { destination: head.topic.to_owned(), headers, ..Preview::of_body(record.payload) })
}
