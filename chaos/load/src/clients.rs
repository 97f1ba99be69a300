//! Clients of a load: connects them, a limited number at a time, and waits for each CONNACK and SUBACK.

use holdfast_chaos_net::wire::{self, Ack, Connect, Level, Packet};

use std::io;
use std::time::{Duration, Instant};

use crate::LoadArgs;
use crate::connections::{Connections, Handler};

/// Connections that are opened at a time; below the usual backlog of a listener.
const OPENING_MAX: usize = 64;
/// Longest time without progress, after which the load fails.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Filters of one SUBSCRIBE, below the limits of brokers.
const SUBSCRIBE_FILTERS_MAX: usize = 50;
/// Keep Alive of all clients, in seconds; longer than any pause of a load.
const KEEP_ALIVE: u16 = 900;
/// Session expiry of durable clients, in seconds.
const EXPIRY: u32 = 3600;

/// A client of the load.
#[derive(Clone, Debug)]
pub(crate) struct LoadClient {
    pub(crate) client_id: String,
    pub(crate) durable: bool,
    /// Topic Filters, each with its QoS.
    pub(crate) filters: Vec<(String, u8)>,
}

impl LoadClient {
    pub(crate) fn connect(&self, level: Level) -> Connect<'_> {
        Connect {
            level,
            client_id: &self.client_id,
            clean: !self.durable,
            keep_alive: KEEP_ALIVE,
            expiry: if self.durable { EXPIRY } else { 0 },
            receive_maximum: 0,
        }
    }
}

/// Content of the CONNACKs of some clients.
pub(crate) struct Connacks {
    /// Receive Maximum of the broker for each client.
    receive_maximum: Vec<u16>,
    /// Number of clients with Session Present.
    pub(crate) sessions_present: usize,
}

struct ConnectHandler<'a> {
    clients: &'a [LoadClient],
    first: usize,
    level: Level,
    connacks: Connacks,
    /// By client: the filters that it has sent.
    subscribed: Vec<usize>,
    ready: usize,
    fault: Option<String>,
}

impl ConnectHandler<'_> {
    /// Sends the next SUBSCRIBE of a client. Without a further filter it is ready.
    fn subscribe_next(&mut self, client: usize, out: &mut Vec<u8>) {
        let rest = self.clients[client].filters.iter().skip(self.subscribed[client]);
        let filters: Vec<_> =
            rest.take(SUBSCRIBE_FILTERS_MAX).map(|(filter, qos)| (&**filter, *qos)).collect();
        self.subscribed[client] += filters.len();
        if filters.is_empty() {
            self.ready += 1;
        } else {
            wire::subscribe(out, self.level, 1, &filters);
        }
    }
}

impl Handler for ConnectHandler<'_> {
    fn on_packet(&mut self, connection: usize, packet: Packet<'_>, out: &mut Vec<u8>) {
        // Another run with the same name may be publishing already.
        match packet {
            Packet::Publish { qos: 0, .. } => return,
            Packet::Publish { qos: 1, packet_id, .. } => return wire::ack(out, Ack::Puback, packet_id),
            Packet::Publish { packet_id, .. } => return wire::ack(out, Ack::Pubrec, packet_id),
            Packet::Ack { kind: Ack::Pubrel, packet_id, .. } => {
                return wire::ack(out, Ack::Pubcomp, packet_id);
            }
            _ => {}
        }
        let Some(client) = connection.checked_sub(self.first) else { return };
        match packet {
            Packet::Connack { code: 0, receive_maximum, session_present, .. } => {
                self.connacks.receive_maximum[client] = receive_maximum;
                self.connacks.sessions_present += usize::from(session_present);
                self.subscribe_next(client, out);
            }
            Packet::Suback { codes, .. } if codes.iter().all(|code| *code < 0x80) => {
                self.subscribe_next(client, out)
            }
            other => {
                self.fault = Some(format!(
                    "{} received {other:?} instead of a successful CONNACK or SUBACK",
                    self.clients[client].client_id
                ))
            }
        }
    }

    fn on_closed(&mut self, connection: usize) {
        self.fault = Some(format!(
            "the broker closed connection {connection}; {} clients were to connect",
            self.clients.len()
        ));
    }
}

/// Connects all clients, with consecutive connection numbers. Returns the broker's Receive Maximum for each.
pub(crate) fn connect_all(connections: &mut Connections, clients: &[LoadClient]) -> io::Result<Vec<u16>> {
    Ok(connect_limited(connections, clients, OPENING_MAX)?.receive_maximum)
}

/// Connects all clients, `opening_max` at a time.
pub(crate) fn connect_limited(
    connections: &mut Connections,
    clients: &[LoadClient],
    opening_max: usize,
) -> io::Result<Connacks> {
    let mut handler = ConnectHandler {
        clients,
        first: connections.len(),
        level: connections.level(),
        connacks: Connacks { receive_maximum: vec![u16::MAX; clients.len()], sessions_present: 0 },
        subscribed: vec![0; clients.len()],
        ready: 0,
        fault: None,
    };
    let mut opened = 0;
    let mut progress = (0, Instant::now());
    while handler.ready < clients.len() {
        while opened < clients.len() && opened - handler.ready < opening_max {
            connections.open(&clients[opened].connect(handler.level))?;
            opened += 1;
        }
        connections.poll_events(Duration::from_millis(100), &mut handler)?;
        if let Some(fault) = handler.fault {
            return Err(io::Error::other(fault));
        }
        if handler.ready > progress.0 {
            progress = (handler.ready, Instant::now());
        }
        if progress.1.elapsed() > TIMEOUT {
            return Err(io::Error::other(format!(
                "only {} of {} clients could connect and subscribe",
                handler.ready,
                clients.len()
            )));
        }
    }
    Ok(handler.connacks)
}

/// Removes the sessions of durable clients from the broker.
pub(crate) fn remove_sessions(args: &LoadArgs, clients: &[LoadClient]) -> io::Result<()> {
    let durable = clients.iter().filter(|client| client.durable && !args.keeps_sessions);
    let clean: Vec<LoadClient> =
        durable.map(|client| LoadClient { durable: false, filters: Vec::new(), ..client.clone() }).collect();
    let mut connections = args.connections(0)?;
    connect_all(&mut connections, &clean)?;
    (0..connections.len()).try_for_each(|connection| connections.disconnect(connection))
}
