//! An MQTT client. It acknowledges each message at once, unless it is `manual`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use holdfast_chaos::sim::Testbed;

use super::cluster::{Actor, Node, seconds};
use super::packets::{
    CONNACK, DISCONNECT, Message, PINGREQ, PINGRESP, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, Packet,
    Properties, SUBACK, SUBSCRIBE, UNSUBACK, UNSUBSCRIBE, message, string,
};

/// Time without a message after which none is on its way.
const QUIET: Duration = seconds(1);
/// Messages that a client publishes before it waits for their acknowledgements.
const WINDOW: usize = 20;

/// A CONNECT that is not sent yet.
#[derive(Clone)]
pub(crate) struct Connect {
    node: Node,
    client_id: String,
    /// The protocol level: 3, 4 or 5.
    version: u8,
    is_clean: bool,
    is_manual: bool,
    keep_alive: u16,
    properties: Properties,
    will: Option<Message>,
    login: Option<(String, String)>,
    listener: Option<String>,
    address: Option<IpAddr>,
}

impl Node {
    /// A client of MQTT 5.0 with a clean session and no Keep Alive, before it connects.
    pub(crate) fn client(&self, client_id: &str) -> Connect {
        Connect {
            node: self.clone(),
            client_id: client_id.to_owned(),
            version: 5,
            is_clean: true,
            is_manual: false,
            keep_alive: 0,
            properties: Properties::default(),
            will: None,
            login: None,
            listener: None,
            address: None,
        }
    }

    /// Publishes messages as a client of its own, and waits until all are acknowledged.
    #[track_caller]
    pub(crate) fn publish_all(&self, messages: impl IntoIterator<Item = Message>) {
        self.client("").connect().publish_all(messages).disconnect();
    }
}

impl Connect {
    pub(crate) fn version(self, version: u8) -> Self {
        Self { version, ..self }
    }

    /// It resumes its session, which lasts for a day.
    pub(crate) fn durable(self) -> Self {
        self.resuming().number(0x11, 86_400)
    }

    /// It sends no Clean Start.
    pub(crate) fn resuming(self) -> Self {
        Self { is_clean: false, ..self }
    }

    /// The test acknowledges its messages.
    pub(crate) fn manual(self) -> Self {
        Self { is_manual: true, ..self }
    }

    /// The same with a property that is a number, such as the Receive Maximum 0x21.
    pub(crate) fn number(self, id: u8, value: u32) -> Self {
        Self { properties: self.properties.with_number(id, value), ..self }
    }

    /// The same with these properties in place of its own.
    pub(crate) fn properties(self, properties: Properties) -> Self {
        Self { properties, ..self }
    }

    /// The client sends no PINGREQ by itself.
    pub(crate) fn keep_alive(self, keep_alive: u16) -> Self {
        Self { keep_alive, ..self }
    }

    pub(crate) fn will(self, will: Message) -> Self {
        Self { will: Some(will), ..self }
    }

    pub(crate) fn login(self, user: &str, password: &str) -> Self {
        Self { login: Some((user.to_owned(), password.to_owned())), ..self }
    }

    /// It comes through the listener with this name.
    pub(crate) fn listener(self, name: &str) -> Self {
        Self { listener: Some(name.to_owned()), ..self }
    }

    /// It comes from this address.
    pub(crate) fn address(self, address: impl Into<IpAddr>) -> Self {
        Self { address: Some(address.into()), ..self }
    }

    /// Connects, which has to succeed.
    #[track_caller]
    pub(crate) fn connect(&self) -> Client {
        self.try_connect().unwrap_or_else(|reason| panic!("{} is refused: {reason:#x?}", self.client_id))
    }

    /// The error has the reason code of the CONNACK, or `None` if the node has closed the connection without one.
    #[track_caller]
    pub(crate) fn try_connect(&self) -> Result<Client, Option<u8>> {
        let mut client = self.open();
        let connack = client.send(&self.encode()).receive().ok_or(None)?;
        assert_eq!(connack.kind, CONNACK);
        client.session_present = connack.body[0] == 1;
        if connack.reason() == 0 { Ok(client) } else { Err(Some(connack.reason())) }
    }

    /// Sends the CONNECT, and does not wait. The test reads the CONNACK.
    pub(crate) fn begin(&self) -> Client {
        let mut client = self.open();
        client.send(&self.encode());
        client
    }

    /// Opens its socket, and sends nothing yet.
    pub(crate) fn open(&self) -> Client {
        let number = self.node.testbed().connect(self.node.at);
        self.listener.iter().for_each(|name| self.node.testbed().set_listener(number, name));
        self.address.iter().for_each(|address| self.node.testbed().set_address(number, *address));
        let connection =
            Connection { number, version: self.version, is_manual: self.is_manual, ..Connection::default() };
        let connection = self.node.add(connection);
        Client { node: self.node.clone(), connection, session_present: false, last_id: 0 }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut flags = u8::from(self.is_clean) << 1;
        let mut payload = string(&self.client_id);
        if let Some(will) = &self.will {
            flags |= 4 | will.qos << 3 | u8::from(will.retain) << 5;
            payload.extend(
                [will.properties.encode(self.version), string(&will.topic), string(&will.payload)].concat(),
            );
        }
        if let Some((user, password)) = &self.login {
            flags |= 0xC0;
            payload.extend([string(user), string(password)].concat());
        }
        let mut body = string(if self.version == 3 { "MQIsdp" } else { "MQTT" });
        body.extend([self.version, flags]);
        body.extend(self.keep_alive.to_be_bytes());
        body.extend(self.properties.encode(self.version));
        Packet::new(1, [body, payload].concat()).encode()
    }
}

/// What a client has read.
#[derive(Default)]
struct Connection {
    number: u64,
    version: u8,
    is_manual: bool,
    input: Vec<u8>,
    messages: VecDeque<Message>,
    /// All other packets.
    packets: VecDeque<Packet>,
    is_closed: bool,
}

impl Actor for Connection {
    fn turn(&mut self, testbed: &mut Testbed) {
        let received = testbed.receive(self.number);
        self.is_closed = received.is_none();
        self.input.extend(received.unwrap_or_default());
        let mut rest = &self.input[..];
        while let Some(packet) = Packet::take(&mut rest) {
            let mut acknowledge =
                |kind, id| testbed.send(self.number, &Packet::acknowledgement(kind, id, 0).encode());
            match packet.kind {
                PUBLISH => {
                    let message = Message::decode(&packet, self.version);
                    if message.qos > 0 && !self.is_manual {
                        acknowledge(if message.qos == 1 { PUBACK } else { PUBREC }, message.packet_id);
                    }
                    self.messages.push_back(message);
                }
                PUBREL if !self.is_manual => acknowledge(PUBCOMP, packet.packet_id()),
                _ => self.packets.push_back(packet),
            }
        }
        self.input.drain(..self.input.len() - rest.len());
    }
}

/// A connected client. Dropping it closes its socket without a DISCONNECT.
pub(crate) struct Client {
    node: Node,
    connection: Rc<RefCell<Connection>>,
    pub(crate) session_present: bool,
    last_id: u16,
}

impl Client {
    /// Sends bytes, and does not wait.
    pub(crate) fn send(&mut self, bytes: &[u8]) -> &mut Self {
        self.node.testbed().send(self.connection.borrow().number, bytes);
        self
    }

    /// The next packet that is no PUBLISH. `None`: the node has closed the connection.
    #[track_caller]
    pub(crate) fn receive(&mut self) -> Option<Packet> {
        self.node.wait_for("a packet", || {
            let connection = &mut *self.connection.borrow_mut();
            let next = connection.packets.pop_front();
            (next.is_some() || connection.is_closed).then_some(next)
        })
    }

    /// The next packet that is no PUBLISH, if it has arrived. It does not wait.
    pub(crate) fn try_receive(&mut self) -> Option<Packet> {
        self.connection.borrow_mut().packets.pop_front()
    }

    /// Whether the node has closed the connection.
    pub(crate) fn is_closed(&self) -> bool {
        self.connection.borrow().is_closed
    }

    /// The next packet that is no PUBLISH, which has to be of this kind.
    #[track_caller]
    pub(crate) fn expect(&mut self, kind: u8) -> Packet {
        let packet = self.receive().expect("the connection is open");
        assert_eq!(packet.kind, kind, "{packet:?}");
        packet
    }

    /// Subscribes to a filter, which has to be granted. `options` has the QoS in its lowest bits.
    #[track_caller]
    pub(crate) fn subscribe(&mut self, filter: &str, options: u8) -> &mut Self {
        assert_eq!(self.try_subscribe(filter, options, &Properties::default()), options & 3, "{filter}");
        self
    }

    /// Returns the reason code.
    #[track_caller]
    pub(crate) fn try_subscribe(&mut self, filter: &str, options: u8, properties: &Properties) -> u8 {
        let suback = self.begin_subscribe(filter, options, properties).expect(SUBACK);
        *suback.body.last().expect("a reason code")
    }

    /// Sends a SUBSCRIBE, and does not wait.
    pub(crate) fn begin_subscribe(
        &mut self,
        filter: &str,
        options: u8,
        properties: &Properties,
    ) -> &mut Self {
        let id = self.next_id().to_be_bytes().to_vec();
        let body = [id, properties.encode(self.version()), string(filter), vec![options]].concat();
        self.send(&Packet::new(SUBSCRIBE, body).encode())
    }

    /// Returns the last byte of the UNSUBACK, which is the reason code in MQTT 5.0.
    #[track_caller]
    pub(crate) fn unsubscribe(&mut self, filter: &str) -> u8 {
        let id = self.next_id().to_be_bytes().to_vec();
        let body = [id, Properties::default().encode(self.version()), string(filter)].concat();
        *self.send(&Packet::new(UNSUBSCRIBE, body).encode()).expect(UNSUBACK).body.last().expect("a byte")
    }

    /// Publishes at QoS 1, which has to succeed.
    #[track_caller]
    pub(crate) fn publish(&mut self, topic: &str, payload: impl AsRef<[u8]>) -> &mut Self {
        self.publish_all([message(topic, payload)])
    }

    /// Publishes messages of one QoS, and waits for their acknowledgements. None may be refused.
    #[track_caller]
    pub(crate) fn publish_all(&mut self, messages: impl IntoIterator<Item = Message>) -> &mut Self {
        for window in Vec::from_iter(messages).chunks(WINDOW) {
            let reasons = self.exchange(window);
            assert!(
                reasons.iter().all(|reason| *reason < 0x80),
                "{} is refused: {reasons:x?}",
                window[0].topic
            );
        }
        self
    }

    /// Publishes a message with QoS 1 or 2, and returns the reason code of its PUBACK or PUBREC.
    #[track_caller]
    pub(crate) fn try_publish(&mut self, message: Message) -> u8 {
        self.exchange(&[message])[0]
    }

    /// Sends a message, and does not wait. Returns its Packet Identifier.
    pub(crate) fn begin_publish(&mut self, message: &Message) -> u16 {
        let packet_id = self.next_id();
        self.send(&Message { packet_id, ..message.clone() }.encode(self.version()));
        packet_id
    }

    #[track_caller]
    fn exchange(&mut self, messages: &[Message]) -> Vec<u8> {
        for message in messages {
            self.begin_publish(message);
        }
        let mut answers = Vec::new();
        for message in messages.iter().filter(|message| message.qos > 0) {
            answers.push(self.expect(if message.qos == 1 { PUBACK } else { PUBREC }));
        }
        for received in answers.iter().filter(|answer| answer.kind == PUBREC && answer.reason() < 0x80) {
            self.acknowledge(PUBREL, received.packet_id(), 0).expect(PUBCOMP);
        }
        answers.iter().map(Packet::reason).collect()
    }

    /// Sends a PUBACK, PUBREC, PUBREL or PUBCOMP.
    pub(crate) fn acknowledge(&mut self, kind: u8, packet_id: u16, reason: u8) -> &mut Self {
        self.send(&Packet::acknowledgement(kind, packet_id, reason).encode())
    }

    /// Waits for the next message.
    #[track_caller]
    pub(crate) fn message(&mut self) -> Message {
        self.node.wait_for("a message", || self.connection.borrow_mut().messages.pop_front())
    }

    /// The next message, if it has arrived. It does not wait.
    pub(crate) fn try_message(&mut self) -> Option<Message> {
        self.connection.borrow_mut().messages.pop_front()
    }

    /// Waits for the next `count` messages, and returns their payloads.
    #[track_caller]
    pub(crate) fn payloads(&mut self, count: usize) -> Vec<String> {
        let mut payloads = Vec::new();
        for _ in 0..count {
            payloads.push(self.message().text());
        }
        payloads
    }

    /// The messages that have arrived. It does not wait.
    pub(crate) fn take_messages(&mut self) -> Vec<Message> {
        self.connection.borrow_mut().messages.drain(..).collect()
    }

    /// The messages that arrive until none has come for a second.
    pub(crate) fn drain(&mut self) -> Vec<Message> {
        let mut messages = self.take_messages();
        loop {
            self.node.sleep(QUIET);
            let more = self.take_messages();
            if more.is_empty() {
                return messages;
            }
            messages.extend(more);
        }
    }

    /// Checks that no message arrives, and that the client is still connected.
    #[track_caller]
    pub(crate) fn expect_nothing(&mut self) -> &mut Self {
        assert_eq!(self.drain(), []);
        self.send(&Packet::new(PINGREQ, Vec::new()).encode()).expect(PINGRESP);
        self
    }

    /// Waits until the node closes the connection. Returns the reason code of its DISCONNECT, if it sends one.
    #[track_caller]
    pub(crate) fn wait_until_closed(&mut self) -> Option<u8> {
        let last = std::iter::from_fn(|| self.receive()).last();
        last.filter(|packet| packet.kind == DISCONNECT).map(|packet| packet.reason())
    }

    /// Sends a DISCONNECT, and waits until the node has closed the connection.
    #[track_caller]
    pub(crate) fn disconnect(&mut self) {
        self.send(&Packet::new(DISCONNECT, Vec::new()).encode()).wait_until_closed();
    }

    fn version(&self) -> u8 {
        self.connection.borrow().version
    }

    fn next_id(&mut self) -> u16 {
        self.last_id = self.last_id % u16::MAX + 1;
        self.last_id
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.node.testbed().close(self.connection.borrow().number, true);
        }
    }
}
