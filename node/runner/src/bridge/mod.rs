//! The run of an MQTT bridge. It connects the local session of the integration with its session at the target.
//!
//! ```text
//! socket -> [attach committed] -> CONNECT -> CONNACK -> [subscriptions recorded] -> packets in both directions
//! ```
//! The bridge stores nothing itself: Packet Identifiers and the states of QoS 2 are those of the local session.
//!
//! Invariant: two runners never finish the same message. A runner that is cut off cannot attach, so it sends no
//! CONNECT. The second commit shows that no other runner had attached when the CONNACK came. So the CONNECT of the
//! next runner comes later, and the target closes this connection then [MQTT-3.1.4-3].

mod relay;
mod outgoing;
mod incoming;
mod subscriptions;
mod statistics;
mod retained;
mod decoder;
mod retries;
mod effects;
pub mod probe;
pub mod connection;
mod offer;
mod local_state;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use holdfast_codec::Disconnect;
use holdfast_node_channel::{Event, FeedEvent, FeedRequest, OpenedFeed};
use holdfast_node_integration::bridge::options::Notifications;
use holdfast_node_integration::bridge::settings::BridgeSettings;
use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::connection::tls::connection_failure;
use holdfast_node_integration::failure::{Failure, Steps};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::outbound::Connector;
use crate::run::{DRAIN_MAX, Run};
use connection::{TargetConnection, TargetLimits, check_read, connector};
use offer::Offer;
use relay::{History, Relay};
use retries::Retries;

/// Bytes of one read from the target, at least.
const READ_BYTES: usize = 64 * 1024;

/// A connection that has lasted so long was a success, also without a message.
const STABLE_TIME: Duration = Duration::from_secs(10);

/// Time for the last packets of a connection.
const CLOSE_MAX: Duration = Duration::from_millis(100);

/// Time for the last state of a run.
const LAST_STATE_MAX: Duration = Duration::from_millis(300);

/// Interval at which a bridge that uses a fallback server tries the first one.
const PRIMARY_INTERVAL: Duration = Duration::from_secs(5);
/// It doubles up to this time while the first server accepts the socket and then fails, because each return ends a working connection.
const PRIMARY_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// Runs until the run is stopped or loses its session.
pub(crate) async fn run(run: &Arc<Run>, settings: &BridgeSettings) {
    let (state, changes) = watch::channel(false);
    let connections = async {
        keep_connected(run, settings, state).await;
        sleep(LAST_STATE_MAX).await;
    };
    tokio::select! {
        () = connections => {}
        () = local_state::publish_changes(run, &settings.options, changes) => {}
    }
}

/// Tries the servers in turn, and waits after each round.
async fn keep_connected(run: &Arc<Run>, settings: &BridgeSettings, state: watch::Sender<bool>) {
    let options = &settings.options;
    let connector = connector(settings, &run.context.outbound);
    let servers = std::iter::once(&settings.server).chain(&options.fallback_servers);
    let of_server = |server: &Server| BridgeSettings { server: server.clone(), ..settings.clone() };
    let mut targets = Vec::from_iter(servers.map(|server| (of_server(server), Offer::new(settings))));
    let mut history =
        History { retries: Retries::new(run.assignment.settings.schedule), retained: Default::default() };
    let count = targets.len();
    let mut next = 0;
    let mut primary_interval = PRIMARY_INTERVAL;
    loop {
        let (target, offer) = &mut targets[next];
        let primary = (next > 0 && !options.round_robin).then_some(&settings.server);
        let bridge =
            Bridge { run, settings: target, connector: &connector, primary, primary_interval, state: &state };
        let began = run.now();
        let failure = match bridge.attempt(offer, &mut history).await {
            Ok(Ended::Run) => return,
            Ok(Ended::Fallback) => {
                primary_interval = (2 * primary_interval).min(PRIMARY_INTERVAL_MAX);
                next = 0;
                continue;
            }
            Err(failure) => failure,
        };
        if next == 0 && run.now() > began + PRIMARY_INTERVAL_MAX {
            primary_interval = PRIMARY_INTERVAL;
        }
        next = (next + 1) % count;
        let now = run.now();
        let at = if next == 0 { history.retries.next_attempt(now) } else { now };
        run.record_failure(&failure);
        run.set_waiting(&failure, Some(at));
        if bridge.unless_stopped(sleep(at - now)).await.is_none() {
            return;
        }
    }
}

/// Why a connection has ended without a failure.
#[derive(Clone, Copy)]
enum Ended {
    /// The run must end.
    Run,
    /// The first server can be reached again.
    Fallback,
}

/// A bridge to one server. Its functions return a [`Failure`] when it must connect again.
struct Bridge<'a> {
    run: &'a Arc<Run>,
    settings: &'a BridgeSettings,
    connector: &'a Connector,
    /// The server to which it returns as soon as it can.
    primary: Option<&'a Server>,
    primary_interval: Duration,
    /// Whether messages cross.
    state: &'a watch::Sender<bool>,
}

/// The two sides of a bridge.
struct Sides<'a> {
    target: TargetConnection<'a>,
    feed: UnboundedReceiver<FeedEvent>,
}

impl<'a> Bridge<'a> {
    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        if !self.run.may_send() {
            return None;
        }
        tokio::select! {
            () = self.run.stopped() => None,
            result = work => Some(result),
        }
    }

    /// One connection, under an epoch of its own.
    async fn attempt(&self, offer: &mut Offer, history: &mut History) -> Result<Ended, Failure> {
        let (run, began, mut steps) = (self.run, self.run.now(), Steps::default());
        let count = |failure: Option<&Failure>| {
            run.assignment.status.request(failure.map(|one| one.kind), run.now() - began)
        };
        let open = TargetConnection::open(self.settings, self.connector, &mut steps);
        let Some(target) = self.unless_stopped(open).await.filter(|_| run.may_send()) else {
            return Ok(Ended::Run);
        };
        let mut target = target.inspect_err(|failure| count(Some(failure)))?;
        let (sender, mut feed) = unbounded_channel();
        run.worker().send_one(Event::Feed(FeedRequest::Open(Arc::clone(&run.assignment), sender)));
        let Some(Some(FeedEvent::Opened(mut local))) = self.unless_stopped(feed.recv()).await else {
            return Ok(Ended::Run);
        };
        let login = self.login(&mut target, offer, &mut local);
        let login = self.unless_stopped(login).await.inspect(|login| count(login.as_ref().err()));
        let mut sides = Sides { target, feed };
        let result = match login {
            Some(Ok(limits)) => self.serve(&mut sides, &local, limits, history).await,
            Some(Err(failure)) => Err(failure),
            None => Ok(Ended::Run),
        };
        drop(sides.target);
        run.worker().send_one(Event::Feed(FeedRequest::Close(local.connection)));
        while sides.feed.recv().await.is_some() {}
        result
    }

    /// Logs in, on new sockets while the target refuses parts of the offer. Later connections begin with what it has accepted.
    async fn login(
        &self,
        target: &mut TargetConnection<'a>,
        offer: &mut Offer,
        local: &mut OpenedFeed,
    ) -> Result<TargetLimits, Failure> {
        let Self { run, settings, .. } = *self;
        // Such a bridge relies on the bit, so a passing fault must not take it away.
        let needs_bit = settings.options.try_private == Some(true);
        let mut steps = Steps::default();
        let mut is_guess = false;
        let mut has_timed_out = false;
        target.offer = *offer;
        let mut limits = loop {
            let late_at = run.now() + settings.timeout;
            let failure = match steps
                .run("login", settings.timeout, target.login(&run.context.outbound, false))
                .await
            {
                Ok(limits) => break limits,
                Err(failure) => failure,
            };
            let is_late = run.now() >= late_at;
            let is_only_slow = needs_bit && is_late;
            let Some(smaller) = target.offer.after(&failure).filter(|_| !is_only_slow) else {
                return Err(failure);
            };
            is_guess |= failure.status.is_none();
            // One slow CONNACK must not cost the RETAIN flag, so the same offer is made once more.
            let is_first_timeout = is_late && !std::mem::replace(&mut has_timed_out, true);
            let next_offer = if is_first_timeout { target.offer } else { smaller };
            *target = TargetConnection::open(settings, self.connector, &mut steps).await?;
            target.offer = next_offer;
            if !run.may_send() {
                return Err(failure);
            }
        };
        if is_guess {
            // The unanswered CONNECT may have begun a new session.
            local.target.filters.iter_mut().for_each(|filter| filter.qos = None);
        }
        if !(is_guess && needs_bit) {
            *offer = target.offer;
        }
        if !settings.options.fallback_servers.is_empty() {
            // The unfinished exchanges belong to the server of the last connection.
            limits.session_present &= local.target.name.starts_with(&format!("{} ", settings.server));
        }
        Ok(limits)
    }

    /// Waits until the connection has to end although it works.
    async fn must_end(&self) -> Ended {
        let primary_returns = async {
            let Some(primary) = self.primary else { return std::future::pending().await };
            sleep(self.primary_interval).await;
            while self.connector.connect(primary, &mut Steps::default()).await.is_err() {
                sleep(PRIMARY_INTERVAL).await;
            }
        };
        self.unless_stopped(primary_returns).await.map_or(Ended::Run, |()| Ended::Fallback)
    }

    fn set_connected(&self, is_connected: bool) {
        self.state.send_if_modified(|state| std::mem::replace(state, is_connected) != is_connected);
    }

    /// A connection from its CONNACK to its DISCONNECT.
    async fn serve(
        &self,
        sides: &mut Sides<'_>,
        local: &OpenedFeed,
        limits: TargetLimits,
        history: &mut History,
    ) -> Result<Ended, Failure> {
        let began = self.run.now();
        let mut relay =
            Relay::new(self.run, self.settings, local, limits, sides.target.offer.bridge_bit, history);
        relay.incoming.mapper.target_cluster = sides.target.cluster.take();
        let result = self.exchange(sides, &mut relay, Duration::from_secs(limits.keep_alive.into())).await;
        self.set_connected(false);
        relay.report(self.run.now(), true);
        let mut last =
            if relay.is_confirmed() { std::mem::take(&mut relay.effects.to_target) } else { Vec::new() };
        // A DISCONNECT would discard the will, which sets the state at the target.
        let has_will = self.settings.options.notifications == Notifications::Both;
        if !has_will {
            Disconnect::default().encode(self.settings.version, &mut last);
        }
        let close = async {
            while let Some(flight) = relay.dead_letters.join_next().await {
                relay.effects.end_flight(flight.expect("no panic"));
            }
            sides.target.send(&last).await.ok()?;
            if has_will {
                sides.target.stream.shutdown().await.ok()?;
            }
            // Unread bytes would reset the connection, and the target could lose the last acknowledgements.
            tokio::io::copy(&mut sides.target.stream, &mut tokio::io::sink()).await.ok()
        };
        // Messages that are not finished by then are repeated.
        let _ = timeout(CLOSE_MAX, close).await;
        relay.report(self.run.now(), true);
        drop(relay);
        if self.run.now() >= began + STABLE_TIME {
            history.retries.reset_delay();
        }
        result
    }

    /// Reads and writes both sides. When the run is stopped, the messages under way have [`DRAIN_MAX`].
    async fn exchange(
        &self,
        sides: &mut Sides<'_>,
        relay: &mut Relay<'_>,
        keep_alive: Duration,
    ) -> Result<Ended, Failure> {
        let (run, settings, input) = (self.run, self.settings, &mut sides.target.input);
        let (mut reader, mut writer) = tokio::io::split(&mut sides.target.stream);
        let (mut stopped, mut drain_until, mut is_flushed) = (pin!(self.must_end()), None, true);
        let mut ended = Ended::Run;
        let (mut read_at, mut ping_at) = (run.now(), run.now() + keep_alive);
        let failure = loop {
            let now = run.now();
            if !relay.has_room() {
                // This node is the slow one.
                read_at = now;
            } else if let Err(failure) = relay.receive_from_target(input, now) {
                break failure;
            }
            let reconnect_at = relay.reconnect_at(now).filter(|_| drain_until.is_none());
            if relay.incoming.is_draining || !run.may_send() || reconnect_at.is_some_and(|at| at <= now) {
                relay.incoming.is_draining = true;
                drain_until.get_or_insert(now + DRAIN_MAX);
            }
            let retry_at = if relay.is_confirmed() && drain_until.is_none() { relay.send(now) } else { None };
            self.set_connected(relay.is_ready);
            let report_at = relay.report(now, false);
            if drain_until.is_some_and(|until| until <= now || relay.is_idle()) {
                return relay.incoming.refusal.take().filter(|_| run.may_send()).map_or(Ok(ended), Err);
            }
            let silent_at = read_at + keep_alive + settings.timeout;
            if now >= silent_at {
                return Err(Failure::unavailable(format!("timeout: {} does not respond", settings.server)));
            }
            if now >= ping_at || relay.outgoing.retained.needs_ping() {
                ping_at = now + keep_alive;
                relay.ping();
            }
            let deadlines = [retry_at, report_at, drain_until, reconnect_at].into_iter().flatten();
            let wake_at = deadlines.fold(silent_at.min(ping_at), Duration::min);
            let may_read = relay.has_room() && relay.target_reads();
            let may_write = relay.is_confirmed() && !(is_flushed && relay.effects.to_target.is_empty());
            input.reserve(READ_BYTES);
            tokio::select! {
                event = sides.feed.recv() => match event {
                    Some(event) => relay.receive_from_session(event, run.now()),
                    None => return Ok(Ended::Run),
                },
                read = reader.read_buf(input), if may_read => match check_read(settings, read) {
                    Ok(()) => read_at = run.now(),
                    Err(failure) => break failure,
                },
                written = write(&mut writer, &mut relay.effects.to_target), if may_write => match written {
                    Ok(flushed) => is_flushed = flushed,
                    Err(error) => break connection_failure(&settings.server, &error),
                },
                Some(flight) = relay.dead_letters.join_next() => {
                    relay.effects.end_flight(flight.expect("no panic"));
                }
                reason = &mut stopped, if drain_until.is_none() => {
                    ended = reason;
                    relay.incoming.is_draining = true;
                }
                () = sleep(wake_at.saturating_sub(now)) => {}
            }
        };
        relay.outgoing.connection_failed(&failure, run.now());
        Err(failure)
    }
}

/// Writes and removes the first of `bytes`; without any, it flushes the buffer of TLS. Returns whether it has flushed.
/// Nothing is lost if it is cancelled.
async fn write(writer: &mut (impl AsyncWrite + Unpin), bytes: &mut Vec<u8>) -> std::io::Result<bool> {
    if bytes.is_empty() {
        return writer.flush().await.map(|()| true);
    }
    match writer.write(bytes).await? {
        0 => return Err(std::io::ErrorKind::WriteZero.into()),
        written => drop(bytes.drain(..written)),
    }
    Ok(false)
}
