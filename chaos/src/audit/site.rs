//! What the audit needs of a cluster, which is simulated or real.

use std::time::Duration;

use holdfast_chaos_checkers::books::Answer;
use holdfast_chaos_checkers::history::Message;
use holdfast_chaos_checkers::readers::{Backlog, Listing, Trace};
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Packet};

use crate::workload::payload;

/// A packet for a client of the audit.
#[derive(Debug)]
pub(crate) enum Reply {
    /// A SUBACK, and whether it grants the subscription.
    Subscribed(bool),
    /// A PUBACK with its Packet Identifier.
    Answered(u16, Answer),
    /// A message, or what is wrong with its payload.
    Message(Result<Message, &'static str>),
}

impl Reply {
    /// Reads a packet, and appends its acknowledgement to `out`. `None`: it is of no interest.
    pub(crate) fn of(packet: &Packet<'_>, out: &mut Vec<u8>) -> Option<Self> {
        match *packet {
            Packet::Suback { codes, .. } => Some(Self::Subscribed(codes == [1])),
            Packet::Ack { packet_id, code, .. } => Some(Self::Answered(
                packet_id,
                if code < 0x80 { Answer::Acknowledged } else { Answer::Refused },
            )),
            Packet::Publish { qos, packet_id, topic, payload, .. } => {
                if qos > 0 {
                    wire::ack(out, Ack::Puback, packet_id);
                }
                Some(Self::Message(payload::decode(payload, topic)))
            }
            _ => None,
        }
    }
}

/// A cluster under audit. Each function returns a description of the error if it gets no answer. The audit asks again.
pub(crate) trait Site {
    /// A connection with MQTT 5.0.
    type Connection;

    /// Time for which a replica may lack an acknowledged message.
    const LAG_MAX: Duration;

    /// Time since the start of the run.
    fn now(&self) -> Duration;

    /// Lets a moment pass.
    fn pause(&mut self);

    /// Connects, and waits for the CONNACK. A durable client resumes its session.
    fn connect(&mut self, client_id: &str, is_durable: bool) -> Result<Self::Connection, String>;

    /// Sends packets, and passes the replies to `is_last` until that returns true.
    fn exchange(
        &mut self,
        connection: &mut Self::Connection,
        out: Vec<u8>,
        is_last: &mut dyn FnMut(Reply) -> bool,
    ) -> Result<(), String>;

    /// Ends a connection after all its packets.
    fn disconnect(&mut self, connection: Self::Connection);

    /// Searches the whole history, page by page.
    fn search(&mut self, filter: &str) -> Result<Listing, String>;

    /// Traces the last message on a topic for an absent session.
    fn trace(&mut self, client_id: &str, topic: &str) -> Result<Trace, String>;

    /// Counts the backlog of an absent session.
    fn backlog(&mut self, client_id: &str) -> Result<Backlog, String>;

    /// The time from which on retention cannot have deleted a message yet.
    fn kept_from(&self) -> Duration;

    /// Whether two reads may come from replicas of which only one has deleted a message.
    fn may_cuts_differ(&self) -> bool;

    /// Runs `work` with a new connection.
    fn with_connection<T>(
        &mut self,
        client_id: &str,
        is_durable: bool,
        work: impl FnOnce(&mut Self, &mut Self::Connection) -> Result<T, String>,
    ) -> Result<T, String> {
        let mut connection = self.connect(client_id, is_durable)?;
        let result = work(self, &mut connection);
        self.disconnect(connection);
        result
    }

    /// Repeats `attempt` until it succeeds. Returns its error when `patience` is over.
    fn repeat<T>(
        &mut self,
        patience: Duration,
        mut attempt: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> Result<T, String> {
        let deadline = self.now() + patience;
        loop {
            match attempt(self) {
                Err(_) if self.now() < deadline => self.pause(),
                result => return result,
            }
        }
    }
}
