//! Clients that work beside those of the history, and keep a ledger of their own.

use std::io;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use super::context::StormContext;
use crate::client::Client;
use crate::seed::Seed;
use crate::wire::{self, Connect, Level, Packet, Publish};

/// A client tries another node when its own has been silent for this long.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);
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
    let connect = Connect {
        level: Level::V5,
        client_id,
        clean: false,
        keep_alive: 0,
        expiry: 86_400,
        receive_maximum: 0,
    };
    while is_running(context) {
        let (_, endpoint) = context.addresses.pick(&mut seed);
        if let Ok((mut client, connack)) = Client::open(&endpoint, &connect, SILENCE_MAX)
            && connack.code == 0
        {
            // Every error is the end of this connection.
            work(&mut client).ok();
        }
        thread::sleep(RECONNECT_DELAY);
    }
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
