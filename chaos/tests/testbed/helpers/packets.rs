//! MQTT packets as bytes, with any properties. They share no code with the broker's codec.

pub(crate) const CONNACK: u8 = 2;
pub(crate) const PUBLISH: u8 = 3;
pub(crate) const PUBACK: u8 = 4;
pub(crate) const PUBREC: u8 = 5;
pub(crate) const PUBREL: u8 = 6;
pub(crate) const PUBCOMP: u8 = 7;
pub(crate) const SUBSCRIBE: u8 = 8;
pub(crate) const SUBACK: u8 = 9;
pub(crate) const UNSUBSCRIBE: u8 = 10;
pub(crate) const UNSUBACK: u8 = 11;
pub(crate) const PINGREQ: u8 = 12;
pub(crate) const PINGRESP: u8 = 13;
pub(crate) const DISCONNECT: u8 = 14;

/// The identifier of a User Property.
const USER_PROPERTY: u8 = 0x26;

/// Properties of MQTT 5.0: each identifier with its value as it is sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Properties(pub(crate) Vec<(u8, Vec<u8>)>);

impl Properties {
    /// The same with a property whose value is a number.
    pub(crate) fn with_number(mut self, id: u8, value: u32) -> Self {
        let bytes = match fixed_length(id) {
            Some(length) => value.to_be_bytes()[4 - length..].to_vec(),
            None => variable_integer(value as usize),
        };
        self.0.push((id, bytes));
        self
    }

    /// The same with a property whose value is a string or binary data.
    pub(crate) fn with_text(mut self, id: u8, value: impl AsRef<[u8]>) -> Self {
        self.0.push((id, string(value)));
        self
    }

    pub(crate) fn with_user(mut self, name: &str, value: &str) -> Self {
        self.0.push((USER_PROPERTY, [string(name), string(value)].concat()));
        self
    }

    pub(crate) fn number(&self, id: u8) -> Option<u32> {
        let mut value = self.value(id)?;
        Some(match fixed_length(id) {
            Some(_) => value.iter().fold(0, |number, byte| number << 8 | u32::from(*byte)),
            None => take_variable_integer(&mut value)? as u32,
        })
    }

    pub(crate) fn text(&self, id: u8) -> Option<String> {
        Some(take_text(&mut self.value(id)?))
    }

    /// The value of the first User Property with this name.
    pub(crate) fn user(&self, name: &str) -> Option<String> {
        let mut pairs = self.0.iter().filter(|(id, _)| *id == USER_PROPERTY).map(|(_, pair)| &pair[..]);
        pairs.find_map(|mut pair| (take_text(&mut pair) == name).then(|| take_text(&mut pair)))
    }

    fn value(&self, id: u8) -> Option<&[u8]> {
        self.0.iter().find(|(own, _)| *own == id).map(|(_, value)| &value[..])
    }

    /// Their block in a packet of this version.
    pub(crate) fn encode(&self, version: u8) -> Vec<u8> {
        let all: Vec<u8> = self.0.iter().flat_map(|(id, value)| [&[*id], &value[..]].concat()).collect();
        if version == 5 { [variable_integer(all.len()), all].concat() } else { Vec::new() }
    }

    /// Takes their block from the start of `bytes`.
    pub(crate) fn take(bytes: &mut &[u8], version: u8) -> Self {
        let length = if version == 5 { take_variable_integer(bytes).expect("a length") } else { 0 };
        let mut block = bytes.split_off(..length).expect("all properties");
        let mut found = Vec::new();
        while let Some(&id) = block.split_off_first() {
            let start = block;
            match (fixed_length(id), id) {
                (Some(length), _) => block = &block[length..],
                (None, 0x0B) => drop(take_variable_integer(&mut block)),
                (None, USER_PROPERTY) => drop([take_text(&mut block), take_text(&mut block)]),
                (None, _) => drop(take_text(&mut block)),
            }
            found.push((id, start[..start.len() - block.len()].to_vec()));
        }
        Self(found)
    }
}

/// The length of a property whose value is an integer of a fixed size.
fn fixed_length(id: u8) -> Option<usize> {
    match id {
        0x01 | 0x17 | 0x19 | 0x24 | 0x25 | 0x28 | 0x29 | 0x2A => Some(1),
        0x13 | 0x21 | 0x22 | 0x23 => Some(2),
        0x02 | 0x11 | 0x18 | 0x27 => Some(4),
        _ => None,
    }
}

/// A PUBLISH, or a will.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) topic: String,
    pub(crate) payload: Vec<u8>,
    pub(crate) qos: u8,
    pub(crate) retain: bool,
    pub(crate) dup: bool,
    pub(crate) packet_id: u16,
    pub(crate) properties: Properties,
}

/// A message with QoS 1.
pub(crate) fn message(topic: &str, payload: impl AsRef<[u8]>) -> Message {
    Message { topic: topic.to_owned(), payload: payload.as_ref().to_vec(), qos: 1, ..Message::default() }
}

impl Message {
    pub(crate) fn qos(self, qos: u8) -> Self {
        Self { qos, ..self }
    }

    pub(crate) fn retained(self) -> Self {
        Self { retain: true, ..self }
    }

    pub(crate) fn with(self, properties: Properties) -> Self {
        Self { properties, ..self }
    }

    /// The payload as a string.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.payload).into_owned()
    }

    pub(crate) fn encode(&self, version: u8) -> Vec<u8> {
        let flags = u8::from(self.dup) << 3 | self.qos << 1 | u8::from(self.retain);
        let packet_id = if self.qos > 0 { &self.packet_id.to_be_bytes()[..] } else { &[] };
        let body =
            [&string(&self.topic), packet_id, &self.properties.encode(version), &self.payload].concat();
        Packet { kind: PUBLISH, flags, body }.encode()
    }

    pub(crate) fn decode(packet: &Packet, version: u8) -> Self {
        let mut rest = &packet.body[..];
        let qos = packet.flags >> 1 & 3;
        Self {
            topic: take_text(&mut rest),
            packet_id: if qos > 0 { take_u16(&mut rest) } else { 0 },
            properties: Properties::take(&mut rest, version),
            payload: rest.to_vec(),
            qos,
            retain: packet.flags & 1 != 0,
            dup: packet.flags & 8 != 0,
        }
    }
}

/// Any packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Packet {
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) body: Vec<u8>,
}

impl Packet {
    /// A packet with the flags that its kind needs.
    pub(crate) fn new(kind: u8, body: Vec<u8>) -> Self {
        Self { kind, flags: if matches!(kind, 6 | 8 | 10) { 2 } else { 0 }, body }
    }

    /// An acknowledgement. A `reason` other than 0 needs MQTT 5.0.
    pub(crate) fn acknowledgement(kind: u8, packet_id: u16, reason: u8) -> Self {
        Self::new(kind, packet_id.to_be_bytes().into_iter().chain((reason != 0).then_some(reason)).collect())
    }

    pub(crate) fn packet_id(&self) -> u16 {
        take_u16(&mut &self.body[..])
    }

    /// The reason code of a CONNACK, a DISCONNECT or an acknowledgement of a message.
    pub(crate) fn reason(&self) -> u8 {
        let at = match self.kind {
            DISCONNECT => 0,
            CONNACK => 1,
            _ => 2,
        };
        self.body.get(at).copied().unwrap_or(0)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        [&[self.kind << 4 | self.flags], &variable_integer(self.body.len())[..], &self.body].concat()
    }

    /// Takes the first packet of `bytes`, if it is complete.
    pub(crate) fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (first, mut rest) = bytes.split_first()?;
        let length = take_variable_integer(&mut rest)?;
        let body = rest.split_off(..length)?.to_vec();
        *bytes = rest;
        Some(Self { kind: first >> 4, flags: first & 15, body })
    }
}

/// A string or binary data, after its length.
pub(crate) fn string(value: impl AsRef<[u8]>) -> Vec<u8> {
    [&(value.as_ref().len() as u16).to_be_bytes(), value.as_ref()].concat()
}

fn take_u16(bytes: &mut &[u8]) -> u16 {
    u16::from_be_bytes(bytes.split_off(..2).and_then(|two| two.try_into().ok()).expect("two bytes"))
}

fn take_text(bytes: &mut &[u8]) -> String {
    let length = usize::from(take_u16(bytes));
    String::from_utf8_lossy(bytes.split_off(..length).expect("a whole string")).into_owned()
}

fn variable_integer(mut value: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

fn take_variable_integer(bytes: &mut &[u8]) -> Option<usize> {
    let last = bytes.iter().position(|byte| byte & 0x80 == 0)?;
    let digits = bytes.split_off(..=last)?;
    Some(digits.iter().rev().fold(0, |value, digit| value << 7 | usize::from(digit & 0x7F)))
}
