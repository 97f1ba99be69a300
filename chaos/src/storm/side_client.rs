//! Clients that work beside those of the history, and keep a ledger of their own.

use std::io;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use holdfast_chaos_net::client::Client;
use holdfast_chaos_net::endpoint::Endpoint;
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Connect, Level, Packet, Publish};

use super::context::StormContext;

/// A client tries another node when its own has been silent for this long.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Time in which a cluster has to heal. Retention needs about a minute to free a full disk.
pub(super) const HEAL_MAX: Duration = Duration::from_secs(240);
/// Enough topics to reach every partition.
pub(super) const BALLAST_TOPICS: u64 = 64;
/// Expiry of a durable session, in seconds.
pub(super) const SESSION_EXPIRY: u32 = 86_400;
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

pub(super) fn is_running(context: &StormContext<'_>) -> bool {
    !context.signals.stop.load(Ordering::SeqCst)
}

/// Calls `work` with one connection of a durable session after the other, until the storm ends.
pub(super) fn stay_connected(
    context: &StormContext<'_>,
    client_id: &str,
    mut seed: Seed,
    mut work: impl FnMut(&mut Client) -> io::Result<()>,
) {
    while is_running(context) {
        if let Some(mut client) = connect_durable(&context.addresses.pick(&mut seed).1, client_id) {
            // Every error is the end of this connection.
            work(&mut client).ok();
            thread::sleep(RECONNECT_DELAY);
        }
    }
}

/// Connects with a durable session. After a failure it waits a moment, so the caller may try again at once.
pub(super) fn connect_durable(endpoint: &Endpoint, client_id: &str) -> Option<Client> {
    connect(endpoint, client_id, Level::V5, SESSION_EXPIRY)
}

/// As [`connect_durable`], with a session that ends with its connection.
pub(super) fn connect_clean(endpoint: &Endpoint, client_id: &str) -> Option<Client> {
    connect(endpoint, client_id, Level::V5, 0)
}

/// As [`connect_durable`], with any version. `expiry` is in seconds; 0: the session ends with its connection.
pub(super) fn connect(endpoint: &Endpoint, client_id: &str, level: Level, expiry: u32) -> Option<Client> {
    let connect = Connect { level, client_id, clean: expiry == 0, keep_alive: 0, expiry, receive_maximum: 0 };
    let accepted =
        Client::open(endpoint, &connect, SILENCE_MAX).ok().filter(|(_, connack)| connack.code == 0);
    if accepted.is_none() {
        thread::sleep(RECONNECT_DELAY);
    }
    accepted.map(|(client, _)| client)
}

/// A topic that nobody reads.
pub(super) fn ballast_topic(number: u64) -> String {
    format!("$ballast/{}", number % BALLAST_TOPICS)
}

/// Waits until each member accepts messages for all partitions.
///
/// # Errors
/// [`io::Error`] that names a node which does not, with its health. The caller reports it.
pub(super) fn wait_until_all_accept(context: &StormContext<'_>) -> io::Result<()> {
    let accepts = |node: &usize| {
        connect_clean(context.node(*node).mqtt(), "ballast").is_some_and(|mut client| {
            (0..BALLAST_TOPICS)
                .all(|number| publish_once(&mut client, &ballast_topic(number), b"").unwrap_or(false))
        })
    };
    let deadline = Instant::now() + HEAL_MAX;
    while let Some(node) = context.cluster.members().into_iter().find(|node| !accepts(node)) {
        if Instant::now() > deadline || context.is_aborted() {
            let health = context.node(node).request("GET /api/v1/health", SILENCE_MAX);
            let health = health.map_or_else(|error| error.to_string(), |(_, body)| body);
            return Err(io::Error::other(format!(
                "heals: node {} still refuses messages; its health: {health}",
                node + 1
            )));
        }
        context.sleep(Duration::from_secs(1));
    }
    Ok(())
}

/// Publishes with QoS 1, and never sends the message again. Returns whether the broker has accepted it.
pub(super) fn publish_once(client: &mut Client, topic: &str, payload: &[u8]) -> io::Result<bool> {
    let mut out = Vec::new();
    wire::publish(
        &mut out,
        Level::V5,
        &Publish { topic, payload, qos: 1, dup: false, retain: false, packet_id: 1 },
    );
    client.send(&out)?;
    let sent_at = Instant::now();
    let mut answer = None;
    while answer.is_none() && sent_at.elapsed() < SILENCE_MAX {
        client.read(|packet| {
            answer = if let Packet::Ack { code, .. } = packet { Some(code) } else { None };
            answer.is_none()
        })?;
    }
    Ok(answer.ok_or(io::ErrorKind::TimedOut)? < 0x80)
}
