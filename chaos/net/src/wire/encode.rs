//! Encoder for packets from a client. All functions append to a buffer.

use std::fmt;

use super::{Ack, Level};

/// A CONNECT.
#[derive(Clone, Copy, Debug)]
pub struct Connect<'a> {
    /// Protocol level.
    pub level: Level,
    /// Client identifier.
    pub client_id: &'a str,
    /// Clean Session (3.1.1) or Clean Start (5.0).
    pub clean: bool,
    /// Keep Alive, in seconds.
    pub keep_alive: u16,
    /// Session Expiry Interval, in seconds; sent only by 5.0 and only when not 0.
    pub expiry: u32,
    /// Receive Maximum; sent only by 5.0 and only when not 0.
    pub receive_maximum: u16,
}

/// A PUBLISH.
#[derive(Clone, Copy, Debug)]
pub struct Publish<'a> {
    /// Topic Name.
    pub topic: &'a str,
    /// Application Message.
    pub payload: &'a [u8],
    /// QoS, 0 to 2.
    pub qos: u8,
    /// DUP flag.
    pub dup: bool,
    /// RETAIN flag.
    pub retain: bool,
    /// Packet Identifier; not sent at QoS 0.
    pub packet_id: u16,
}

/// A will for a CONNECT, with QoS 2.
#[derive(Clone, Copy, Debug)]
pub struct Will<'a> {
    /// Topic Name.
    pub topic: &'a str,
    /// Application Message.
    pub payload: &'a [u8],
    /// Will Delay Interval, in seconds; sent only by 5.0.
    pub delay: u32,
    /// Will Retain flag.
    pub retain: bool,
}

/// User name and password.
#[derive(Clone)]
pub struct Login {
    /// User Name.
    pub user: String,
    /// Password.
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

/// Appends a CONNECT.
pub fn connect(out: &mut Vec<u8>, connect: &Connect<'_>) {
    connect_with(out, connect, None, None);
}

/// Appends a CONNECT, with a will and with user name and password if there are any.
pub fn connect_with(
    out: &mut Vec<u8>,
    connect: &Connect<'_>,
    will: Option<&Will<'_>>,
    login: Option<&Login>,
) {
    connect_with_properties(out, connect, will, login, Vec::new());
}

/// Appends a CONNECT of MQTT 5.0 with a Maximum Packet Size.
pub fn connect_limited(
    out: &mut Vec<u8>,
    connect: &Connect<'_>,
    login: Option<&Login>,
    packet_bytes_max: u32,
) {
    let property = [&[0x27][..], &packet_bytes_max.to_be_bytes()].concat();
    connect_with_properties(out, connect, None, login, property);
}

fn connect_with_properties(
    out: &mut Vec<u8>,
    connect: &Connect<'_>,
    will: Option<&Will<'_>>,
    login: Option<&Login>,
    mut properties: Vec<u8>,
) {
    if connect.expiry > 0 {
        properties.push(0x11);
        properties.extend_from_slice(&connect.expiry.to_be_bytes());
    }
    if connect.receive_maximum > 0 {
        properties.push(0x21);
        properties.extend_from_slice(&connect.receive_maximum.to_be_bytes());
    }
    let mut body = Vec::new();
    let (name, level) = match connect.level {
        Level::V3 => ("MQIsdp", 3),
        Level::V4 => ("MQTT", 4),
        Level::V5 => ("MQTT", 5),
    };
    text(&mut body, name);
    body.push(level);
    // Will Retain, Will QoS 2, and Will Flag.
    let will_flags = will.map_or(0, |will| u8::from(will.retain) << 5 | 0b0001_0100);
    // User Name Flag and Password Flag.
    let login_flags = if login.is_some() { 0b1100_0000 } else { 0 };
    body.push(u8::from(connect.clean) << 1 | will_flags | login_flags);
    body.extend_from_slice(&connect.keep_alive.to_be_bytes());
    if connect.level == Level::V5 {
        body.push(properties.len() as u8);
        body.extend_from_slice(&properties);
    }
    text(&mut body, connect.client_id);
    if let Some(will) = will {
        if connect.level == Level::V5 {
            body.extend_from_slice(&[5, 0x18]);
            body.extend_from_slice(&will.delay.to_be_bytes());
        }
        text(&mut body, will.topic);
        body.extend_from_slice(&(will.payload.len() as u16).to_be_bytes());
        body.extend_from_slice(will.payload);
    }
    if let Some(login) = login {
        text(&mut body, &login.user);
        text(&mut body, &login.password);
    }
    head(out, 0x10, body.len());
    out.extend_from_slice(&body);
}

/// Appends a PUBLISH. Returns the positions in `out` of its packet identifier (absent at QoS 0) and its payload.
pub fn publish(out: &mut Vec<u8>, level: Level, publish: &Publish<'_>) -> (usize, usize) {
    publish_with_properties(out, publish, if level == Level::V5 { &[0] } else { &[] })
}

/// Appends a PUBLISH of MQTT 5.0 with a Message Expiry Interval, in seconds.
pub fn publish_expiring(out: &mut Vec<u8>, publish: &Publish<'_>, expiry: u32) {
    publish_with_properties(out, publish, &[&[5, 0x02][..], &expiry.to_be_bytes()].concat());
}

/// `properties` begin with their length.
fn publish_with_properties(out: &mut Vec<u8>, publish: &Publish<'_>, properties: &[u8]) -> (usize, usize) {
    let id = if publish.qos > 0 { 2 } else { 0 };
    let first = 0x30 | u8::from(publish.dup) << 3 | publish.qos << 1 | u8::from(publish.retain);
    head(out, first, 2 + publish.topic.len() + id + properties.len() + publish.payload.len());
    text(out, publish.topic);
    let packet_id_at = out.len();
    if publish.qos > 0 {
        out.extend_from_slice(&publish.packet_id.to_be_bytes());
    }
    out.extend_from_slice(properties);
    let payload_at = out.len();
    out.extend_from_slice(publish.payload);
    (packet_id_at, payload_at)
}

/// Appends a successful acknowledgement, in the short form that is valid in both versions.
pub fn ack(out: &mut Vec<u8>, kind: Ack, packet_id: u16) {
    let first = match kind {
        Ack::Puback => 0x40,
        Ack::Pubrec => 0x50,
        Ack::Pubrel => 0x62,
        Ack::Pubcomp => 0x70,
    };
    let [high, low] = packet_id.to_be_bytes();
    out.extend_from_slice(&[first, 2, high, low]);
}

/// Appends a SUBSCRIBE with these filters and their Subscription Options, whose lowest bits are the QoS.
pub fn subscribe(out: &mut Vec<u8>, level: Level, packet_id: u16, filters: &[(&str, u8)]) {
    let mut body = packet_id.to_be_bytes().to_vec();
    if level == Level::V5 {
        body.push(0);
    }
    for (filter, qos) in filters {
        text(&mut body, filter);
        body.push(*qos);
    }
    head(out, 0x82, body.len());
    out.extend_from_slice(&body);
}

/// Appends a SUBSCRIBE of MQTT 5.0 that asks Holdfast for a replay, with `from` as the User Property `holdfast-from`.
pub fn subscribe_from(out: &mut Vec<u8>, packet_id: u16, (filter, qos): (&str, u8), from: &str) {
    let mut property = vec![0x26];
    text(&mut property, "holdfast-from");
    text(&mut property, from);
    assert!(property.len() < 128, "its length has one byte");
    let mut body = packet_id.to_be_bytes().to_vec();
    body.push(property.len() as u8);
    body.extend(property);
    text(&mut body, filter);
    body.push(qos);
    head(out, 0x82, body.len());
    out.extend_from_slice(&body);
}

/// Appends a DISCONNECT without reason code, which means normal disconnection.
pub fn disconnect(out: &mut Vec<u8>) {
    out.extend_from_slice(&[0xE0, 0]);
}

/// Appends a PINGREQ.
pub fn ping(out: &mut Vec<u8>) {
    out.extend_from_slice(&[0xC0, 0]);
}

fn text(out: &mut Vec<u8>, text: &str) {
    out.extend_from_slice(&(text.len() as u16).to_be_bytes());
    out.extend_from_slice(text.as_bytes());
}

fn head(out: &mut Vec<u8>, first: u8, mut length: usize) {
    assert!(length < 1 << 28, "a packet is smaller than 256 MiB");
    out.push(first);
    loop {
        let seven = (length & 0x7F) as u8;
        length >>= 7;
        if length == 0 {
            out.push(seven);
            return;
        }
        out.push(seven | 0x80);
    }
}
