//! Thread of a client: it connects, works until the connection ends, and connects again.

use std::io;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::history::{Event, EventKind};
use holdfast_chaos_net::client::Client;
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Connect, Level};

use super::node_addresses::NodeAddresses;
use super::publisher::Publisher;
use super::reader::Reader;
use super::recorder::{ConnectionRef, Recorder, Signals};
use super::subscriber::Subscriber;
use super::will_message::WillMessage;

/// Pause before the next connection.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// Time that the broker has to answer CONNECT.
const CONNACK_TIMEOUT: Duration = Duration::from_secs(3);
/// Session expiry in seconds; longer than any storm.
const EXPIRY: u32 = 86_400;
/// Receive Maximum of 5.0 clients.
const RECEIVE_MAXIMUM: u16 = 50;
/// Keep Alive in seconds. It is short, so that abandoned connections end soon.
const KEEP_ALIVE: u16 = 10;
/// Time between two PINGREQs, and the silence after which the client closes the connection.
const PING_INTERVAL: Duration = Duration::from_secs(1);
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Task of a client.
pub(crate) enum Role {
    Publisher(Publisher),
    Subscriber(Subscriber),
    Reader(Reader),
    /// Has a will and does nothing else.
    WillOnly,
}

/// Pattern by which a client disconnects and stays away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Behavior {
    /// Disconnects seldom.
    Steady,
    /// Is often away, so that messages are stored for it.
    OftenAway,
    /// Shares its client id with others, and reconnects when another one has taken over.
    SharesClientId,
    /// Disconnects soon, mostly without DISCONNECT, so that its will is published.
    ShortLived,
}

/// A client and its state.
pub(crate) struct ClientThread {
    pub(crate) name: String,
    pub(super) client_index: u16,
    pub(super) level: Level,
    pub(super) clean: bool,
    pub(super) role: Role,
    pub(super) behavior: Behavior,
    pub(super) will_message: Option<WillMessage>,
    /// Whether it is the first or only client with this client id. Those must be ready before the storm.
    pub(super) first: bool,
    pub(super) seed: Seed,
    /// Whether it was counted as ready.
    pub(super) counted: bool,
    /// Connection that was left open when the client went to another node.
    pub(super) abandoned: Option<Client>,
}

/// Way in which a client ends its connection.
enum Ending {
    Disconnect,
    Close,
    Abandon,
}

impl ClientThread {
    /// Whether the client must be ready before the storm begins.
    pub(crate) fn is_awaited(&self) -> bool {
        self.first
    }

    /// Whether the client must make progress soon after all faults have ended.
    pub(crate) fn must_progress(&self) -> bool {
        let busy = match &self.role {
            Role::Publisher(role) => role.is_acknowledged(),
            Role::Subscriber(role) => role.sees_everything(),
            Role::Reader(_) | Role::WillOnly => false,
        };
        busy && self.behavior == Behavior::Steady
    }

    /// Whether nothing is in flight.
    fn is_idle(&self) -> bool {
        if let Role::Publisher(role) = &self.role { role.is_idle() } else { true }
    }

    /// Runs until the storm has ended. Returns the recorded events.
    pub(crate) fn work(mut self, addresses: &NodeAddresses, mut recorder: Recorder) -> Vec<Event> {
        let signals = recorder.signals.clone();
        while !Signals::on(&signals.stop) {
            if Signals::on(&signals.end_wills) {
                // Closing the abandoned connection makes its will due at once, not after Keep Alive.
                self.abandoned = None;
            }
            let stays_away = match self.behavior {
                Behavior::SharesClientId if self.first => Signals::on(&signals.end_wills) && self.is_idle(),
                Behavior::SharesClientId => !Signals::on(&signals.publish) && self.is_idle(),
                Behavior::ShortLived => Signals::on(&signals.end_wills),
                Behavior::Steady | Behavior::OftenAway => false,
            };
            if !stays_away {
                // Connections end because of the faults. The consequences are in the history.
                let _ended = self.connect_and_run(addresses, &mut recorder);
            }
            let may_leave = Signals::on(&signals.may_leave);
            let away = match self.behavior {
                Behavior::OftenAway if may_leave => self.seed.below(400),
                Behavior::SharesClientId => 50 + self.seed.below(1500),
                Behavior::ShortLived if may_leave => self.seed.below(300),
                _ => self.seed.below(20),
            };
            thread::sleep(RETRY_DELAY + Duration::from_millis(away));
        }
        recorder.events
    }

    fn connect_and_run(&mut self, addresses: &NodeAddresses, recorder: &mut Recorder) -> io::Result<()> {
        let (node, address) = addresses.pick(&mut self.seed);
        let connection = recorder.signals.connection();
        recorder.current = ConnectionRef { client: self.client_index, connection, node };
        let disconnects = recorder.signals.disconnect_all.load(Ordering::SeqCst);
        let name = self.name.clone();
        let connect = Connect {
            level: self.level,
            client_id: &name,
            clean: self.clean,
            keep_alive: KEEP_ALIVE,
            expiry: if self.clean { 0 } else { EXPIRY },
            receive_maximum: RECEIVE_MAXIMUM,
        };
        if let Some(will_message) = &mut self.will_message {
            will_message.prepare(recorder);
        }
        let will = self.will_message.as_ref().map(WillMessage::will);
        let began = recorder.now();
        let opened = Client::open_with(&address, &connect, will.as_ref(), CONNACK_TIMEOUT);
        if opened.is_err() && !self.clean {
            recorder.record(EventKind::Unanswered { client: name.clone() });
        }
        let (mut client, connack) = opened?;
        if connack.code != 0 {
            return Ok(());
        }
        recorder.served(began);
        self.abandoned = None;
        let ended =
            self.run_until_closed(&mut client, began, (connack.session_present, disconnects), recorder);
        if !matches!(ended, Ok(Ending::Disconnect))
            && let Some(will_message) = &self.will_message
        {
            will_message.connection_lost(Signals::on(&recorder.signals.end_wills), recorder);
        }
        if matches!(ended, Ok(Ending::Abandon)) {
            self.abandoned = Some(client);
        }
        ended.map(drop)
    }

    /// Works on a connection after its CONNACK, until it ends.
    fn run_until_closed(
        &mut self,
        client: &mut Client,
        connect_sent: Duration,
        (session_present, disconnects): (bool, u64),
        recorder: &mut Recorder,
    ) -> io::Result<Ending> {
        let mut out = Vec::new();
        self.on_connack(connect_sent, session_present, &mut out, recorder);
        client.send(&out)?;
        let leave_at = self.leave_at();
        let mut ping_at = Instant::now() + PING_INTERVAL;
        while !Signals::on(&recorder.signals.stop) {
            out.clear();
            self.exchange(client, &mut out, recorder)?;
            let now = Instant::now();
            if now > ping_at {
                ping_at = now + PING_INTERVAL;
                wire::ping(&mut out);
            }
            client.send(&out)?;
            let retires = self.behavior == Behavior::ShortLived && Signals::on(&recorder.signals.end_wills);
            let disconnected = recorder.signals.disconnect_all.load(Ordering::SeqCst) != disconnects;
            if retires || disconnected || client.idle_time() > SILENCE_MAX {
                return Ok(Ending::Close);
            }
            if Signals::on(&recorder.signals.may_leave) && leave_at.is_some_and(|at| now > at) {
                return self.leave(client);
            }
        }
        Ok(Ending::Disconnect)
    }

    fn on_connack(
        &mut self,
        connect_sent: Duration,
        session_present: bool,
        out: &mut Vec<u8>,
        recorder: &mut Recorder,
    ) {
        if !self.clean {
            recorder.record(EventKind::Connected { client: self.name.clone(), session_present });
        }
        match &mut self.role {
            Role::Publisher(role) => role.on_connected(connect_sent, session_present, out, recorder),
            Role::Subscriber(role) => role.on_connected(session_present, out, recorder),
            Role::Reader(role) => role.on_connected(self.level, out, recorder),
            Role::WillOnly if !self.counted => {
                self.counted = true;
                recorder.client_ready();
            }
            Role::WillOnly => {}
        }
    }

    /// Handles received packets, and publishes what is due.
    fn exchange(
        &mut self,
        client: &mut Client,
        out: &mut Vec<u8>,
        recorder: &mut Recorder,
    ) -> io::Result<()> {
        let role = &mut self.role;
        client.read(|packet| {
            match role {
                Role::Publisher(role) => role.on_packet(&packet, out, recorder),
                Role::Subscriber(role) => role.on_packet(&packet, out, recorder),
                Role::Reader(role) => role.on_packet(&packet, out, recorder),
                Role::WillOnly => {}
            }
            true
        })?;
        match role {
            Role::Publisher(role) => role.pump(Instant::now(), out, recorder),
            Role::Subscriber(role) => role.pump(out, recorder),
            Role::Reader(_) | Role::WillOnly => {}
        }
        Ok(())
    }

    /// Time at which the client disconnects by itself, if it does.
    fn leave_at(&mut self) -> Option<Instant> {
        let after = match self.behavior {
            Behavior::OftenAway => 100 + self.seed.below(500),
            Behavior::ShortLived => 100 + self.seed.below(2000),
            Behavior::SharesClientId if self.seed.below(2) == 0 => 100 + self.seed.below(3000),
            Behavior::Steady if self.seed.below(4) == 0 => 100 + self.seed.below(2000),
            Behavior::SharesClientId | Behavior::Steady => return None,
        };
        Some(Instant::now() + Duration::from_millis(after))
    }

    /// Ends the connection: half of the time with DISCONNECT, otherwise by closing or abandoning it.
    fn leave(&mut self, client: &mut Client) -> io::Result<Ending> {
        match self.seed.below(4) {
            0 | 1 => {
                let mut out = Vec::new();
                wire::disconnect(&mut out);
                client.send(&out)?;
                Ok(Ending::Disconnect)
            }
            2 => Ok(Ending::Close),
            _ => Ok(Ending::Abandon),
        }
    }
}
