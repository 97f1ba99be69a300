//! Clients of a load: connects them, a limited number at a time, and waits for each CONNACK and SUBACK.

use std::io;
use std::time::{Duration, Instant};

use super::LoadArgs;
use super::connections::{Connections, Handler};
use crate::wire::{self, Connect, Level, Packet};

/// Connections that are opened at a time; below the usual backlog of a listener.
const OPENING_MAX: usize = 64;
/// Longest time without progress, after which the load fails.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Keep Alive of all clients, in seconds; longer than any pause of a load.
const KEEP_ALIVE: u16 = 900;
/// Session expiry of durable clients, in seconds.
const EXPIRY: u32 = 3600;

/// A client of the load.
#[derive(Clone, Debug)]
pub(super) struct LoadClient {
    pub(super) client_id: String,
    pub(super) durable: bool,
    /// Topic Filter and QoS.
    pub(super) filter: Option<(String, u8)>,
}

impl LoadClient {
    pub(super) fn connect(&self, level: Level) -> Connect<'_> {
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
pub(super) struct Connacks {
    /// Receive Maximum of the broker for each client.
    receive_maximum: Vec<u16>,
    /// Number of clients with Session Present.
    pub(super) sessions_present: usize,
}

struct ConnectHandler<'a> {
    clients: &'a [LoadClient],
    first: usize,
    level: Level,
    connacks: Connacks,
    ready: usize,
    fault: Option<String>,
}

impl Handler for ConnectHandler<'_> {
    fn on_packet(&mut self, connection: usize, packet: Packet<'_>, out: &mut Vec<u8>) {
        let Some(client) = connection.checked_sub(self.first) else { return };
        match packet {
            Packet::Connack { code: 0, receive_maximum, session_present, .. } => {
                self.connacks.receive_maximum[client] = receive_maximum;
                self.connacks.sessions_present += usize::from(session_present);
                match &self.clients[client].filter {
                    Some((filter, qos)) => wire::subscribe(out, self.level, 1, &[(filter, *qos)]),
                    None => self.ready += 1,
                }
            }
            Packet::Suback { codes, .. } if codes.iter().all(|code| *code < 0x80) => self.ready += 1,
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
pub(super) fn connect_all(connections: &mut Connections, clients: &[LoadClient]) -> io::Result<Vec<u16>> {
    Ok(connect_limited(connections, clients, OPENING_MAX)?.receive_maximum)
}

/// Connects all clients, `opening_max` at a time.
pub(super) fn connect_limited(
    connections: &mut Connections,
    clients: &[LoadClient],
    opening_max: usize,
) -> io::Result<Connacks> {
    let mut handler = ConnectHandler {
        clients,
        first: connections.len(),
        level: connections.level(),
        connacks: Connacks { receive_maximum: vec![u16::MAX; clients.len()], sessions_present: 0 },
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
pub(super) fn remove_sessions(args: &LoadArgs, clients: &[LoadClient]) -> io::Result<()> {
    let durable = clients.iter().filter(|client| client.durable);
    let clean: Vec<LoadClient> =
        durable.map(|client| LoadClient { durable: false, filter: None, ..client.clone() }).collect();
    let mut connections = args.connections(0)?;
    connect_all(&mut connections, &clean)?;
    (0..connections.len()).try_for_each(|connection| connections.disconnect(connection))
}
