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
mod decoder;
mod retries;
mod effects;
pub mod probe;
pub mod connection;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use holdfast_codec::{Disconnect, Packet};
use holdfast_node_channel::{Event, FeedEvent, FeedRequest, OpenedFeed};
use holdfast_node_integration::bridge::settings::BridgeSettings;
use holdfast_node_integration::connection::tls::connection_failure;
use holdfast_node_integration::failure::{Failure, Steps};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{sleep, timeout};

use crate::outbound::Connector;
use crate::run::{DRAIN_MAX, Run};
use connection::{TargetConnection, TargetLimits, check_read};
use relay::Relay;
use retries::Retries;

/// Bytes of one read from the target, at least.
const READ_BYTES: usize = 64 * 1024;

/// A connection that has lasted so long was a success, also without a message.
const STABLE_TIME: Duration = Duration::from_secs(10);

/// Time for the last packets of a connection.
const CLOSE_MAX: Duration = Duration::from_millis(100);

/// Runs until the run is stopped or loses its session.
pub(crate) async fn run(run: &Arc<Run>, settings: &BridgeSettings) {
    let connector = run
        .context
        .outbound
        .through(settings.proxy.as_ref())
        .connector(settings.tls.clone(), settings.timeout);
    let bridge = Bridge { run, settings, connector };
    let mut retries = Retries::new(run.assignment.settings.schedule);
    while let Err(failure) = bridge.attempt(&mut retries).await {
        let now = run.now();
        let at = retries.next_attempt(now);
        run.record_failure(&failure);
        run.set_waiting(&failure, Some(at));
        if bridge.unless_stopped(sleep(at - now)).await.is_none() {
            return;
        }
    }
}

/// A bridge. Its functions return `Ok` when the run must end, and a [`Failure`] when it must connect again.
struct Bridge<'a> {
    run: &'a Arc<Run>,
    settings: &'a BridgeSettings,
    connector: Connector,
}

/// The two sides of a bridge.
struct Sides<'a> {
    target: TargetConnection<'a>,
    feed: UnboundedReceiver<FeedEvent>,
}

impl Bridge<'_> {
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
    async fn attempt(&self, retries: &mut Retries) -> Result<(), Failure> {
        let (run, began, mut steps) = (self.run, self.run.now(), Steps::default());
        let count = |failure: Option<&Failure>| {
            run.assignment.status.request(failure.map(|one| one.kind), run.now() - began)
        };
        let open = TargetConnection::open(self.settings, &self.connector, &mut steps);
        let Some(target) = self.unless_stopped(open).await.filter(|_| run.may_send()) else { return Ok(()) };
        let mut target = target.inspect_err(|failure| count(Some(failure)))?;
        let (sender, mut feed) = unbounded_channel();
        run.worker().send_one(Event::Feed(FeedRequest::Open(Arc::clone(&run.assignment), sender)));
        let Some(Some(FeedEvent::Opened(local))) = self.unless_stopped(feed.recv()).await else {
            return Ok(());
        };
        let login = steps.run("login", self.settings.timeout, target.login(&run.context.outbound, false));
        let login = self.unless_stopped(login).await.inspect(|login| count(login.as_ref().err()));
        let mut sides = Sides { target, feed };
        let result = match login {
            Some(Ok(limits)) => self.serve(&mut sides, &local, limits, retries).await,
            Some(Err(failure)) => Err(failure),
            None => Ok(()),
        };
        drop(sides.target);
        run.worker().send_one(Event::Feed(FeedRequest::Close(local.connection)));
        while sides.feed.recv().await.is_some() {}
        result
    }

    /// A connection from its CONNACK to its DISCONNECT.
    async fn serve(
        &self,
        sides: &mut Sides<'_>,
        local: &OpenedFeed,
        limits: TargetLimits,
        retries: &mut Retries,
    ) -> Result<(), Failure> {
        let began = self.run.now();
        let mut relay = Relay::new(self.run, self.settings, local, limits, retries);
        relay.incoming.mapper.target_cluster = sides.target.cluster.take();
        let result = self.exchange(sides, &mut relay, Duration::from_secs(limits.keep_alive.into())).await;
        relay.report(self.run.now(), true);
        let mut last =
            if relay.is_confirmed() { std::mem::take(&mut relay.effects.to_target) } else { Vec::new() };
        Disconnect::default().encode(self.settings.version, &mut last);
        let close = async {
            while let Some(flight) = relay.dead_letters.join_next().await {
                relay.effects.end_flight(flight.expect("no panic"));
            }
            sides.target.send(&last).await.ok()?;
            // Unread bytes would reset the connection, and the target could lose the last acknowledgements.
            tokio::io::copy(&mut sides.target.stream, &mut tokio::io::sink()).await.ok()
        };
        // Messages that are not finished by then are repeated.
        let _ = timeout(CLOSE_MAX, close).await;
        relay.report(self.run.now(), true);
        drop(relay);
        if self.run.now() >= began + STABLE_TIME {
            retries.reset_delay();
        }
        result
    }

    /// Reads and writes both sides. When the run is stopped, the messages under way have [`DRAIN_MAX`].
    async fn exchange(
        &self,
        sides: &mut Sides<'_>,
        relay: &mut Relay<'_>,
        keep_alive: Duration,
    ) -> Result<(), Failure> {
        let (run, settings, input) = (self.run, self.settings, &mut sides.target.input);
        let (mut reader, mut writer) = tokio::io::split(&mut sides.target.stream);
        let (mut stopped, mut drain_until, mut is_flushed) = (pin!(run.stopped()), None, true);
        let (mut read_at, mut ping_at) = (run.now(), run.now() + keep_alive);
        let failure = loop {
            let now = run.now();
            if !relay.has_room() {
                // This node is the slow one.
                read_at = now;
            } else if let Err(failure) = relay.receive_from_target(input, now) {
                break failure;
            }
            if relay.incoming.is_draining || !run.may_send() {
                relay.incoming.is_draining = true;
                drain_until.get_or_insert(now + DRAIN_MAX);
            }
            let retry_at = if relay.is_confirmed() && drain_until.is_none() { relay.send(now) } else { None };
            let report_at = relay.report(now, false);
            if drain_until.is_some_and(|until| until <= now || relay.is_idle()) {
                return Ok(());
            }
            let silent_at = read_at + keep_alive + settings.timeout;
            if now >= silent_at {
                return Err(Failure::unavailable(format!("timeout: {} does not respond", settings.server)));
            }
            if now >= ping_at {
                ping_at = now + keep_alive;
                Packet::PingReq.encode(settings.version, &mut relay.effects.to_target);
            }
            let wake_at = [retry_at, report_at, drain_until]
                .into_iter()
                .flatten()
                .fold(silent_at.min(ping_at), Duration::min);
            let may_read = relay.has_room() && relay.target_reads();
            let may_write = relay.is_confirmed() && !(is_flushed && relay.effects.to_target.is_empty());
            input.reserve(READ_BYTES);
            tokio::select! {
                event = sides.feed.recv() => match event {
                    Some(event) => relay.receive_from_session(event, run.now())?,
                    None => return Ok(()),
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
                () = &mut stopped, if drain_until.is_none() => relay.incoming.is_draining = true,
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
