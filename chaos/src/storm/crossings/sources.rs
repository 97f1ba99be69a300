//! The clients whose messages enter the books. None sends a message twice.
//!
//! Half of their connections use MQTT 3.1.1, which has no way to refuse a message.

use std::collections::BTreeMap;
use std::io;
use std::thread;
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::books::Answer;
use holdfast_chaos_net::client::Client;
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Connect, Level, Packet, Publish, Will};

use super::super::context::{StormContext, random_duration};
use super::super::side_client::{SILENCE_MAX, connect, is_running};
use super::parts::{Part, SourceKind};
use super::world::World;
use crate::wait::wait_until;
use crate::workload::recorder::Signals;

/// Messages that are under way together, at most.
const BURST_MAX: u64 = 12;
/// A connection ends after one of this many bursts.
const BURSTS_OF_CONNECTION: u64 = 16;
const TOPICS: u64 = 24;
const DELAY_SECONDS_MAX: u64 = 15;
const IDLE_INTERVAL: Duration = Duration::from_millis(50);

/// Publishes for a part until the storm ends.
pub(super) fn run(world: &World, context: &StormContext<'_>, part: &Part, mut seed: Seed) {
    let mut client = None;
    while is_running(context) {
        let is_paused = !Signals::on(&context.signals.publish) || Signals::on(&world.are_sources_paused);
        if is_paused || !world.have_all_subscribed() {
            thread::sleep(IDLE_INTERVAL);
        } else if part.source.kind == SourceKind::Will {
            leave_will(world, context, part, &mut seed);
        } else if let Some((open, level)) = &mut client {
            if publish_burst(world, open, *level, part, &mut seed).is_err()
                || seed.below(BURSTS_OF_CONNECTION) == 0
            {
                client = None;
            }
            wait_until(random_duration(&mut seed, 0, 250), || Signals::on(&world.is_backing_up));
        } else {
            let endpoint = world.endpoint(context, part.source.user, &mut seed);
            let level = [Level::V4, Level::V5][seed.below(2) as usize];
            client = connect(&endpoint, &format!("{}-source", part.name), level, 0).map(|open| (open, level));
        }
    }
}

fn publish_burst(
    world: &World,
    client: &mut Client,
    level: Level,
    part: &Part,
    seed: &mut Seed,
) -> io::Result<()> {
    let mut out = Vec::new();
    let mut unanswered = BTreeMap::new();
    for packet_id in (1..).take(1 + seed.below(BURST_MAX) as usize) {
        let message = world.open_message(part);
        unanswered.insert(packet_id, message);
        let mut topic = format!("{}/{}", part.source.prefix, seed.below(TOPICS));
        if part.source.kind == SourceKind::DelayedPublish {
            topic = format!("$delayed/{}/{topic}", 1 + seed.below(DELAY_SECONDS_MAX));
        }
        let payload = message.to_string();
        let publish = Publish {
            topic: &topic,
            payload: payload.as_bytes(),
            qos: 2,
            dup: false,
            retain: false,
            packet_id,
        };
        wire::publish(&mut out, level, &publish);
    }
    let mut incomplete = unanswered.len();
    let deadline = Instant::now() + SILENCE_MAX;
    while incomplete > 0 {
        if Instant::now() > deadline {
            return Err(io::ErrorKind::TimedOut.into());
        }
        client.send(&std::mem::take(&mut out))?;
        client.read(|packet| {
            let Packet::Ack { kind, packet_id, code } = packet else { return true };
            let answer = if code < 0x80 { Answer::Acknowledged } else { Answer::Refused };
            if let Some(message) = unanswered.remove(&packet_id) {
                world.answer(part, message, answer);
            }
            match (kind, answer) {
                (Ack::Pubrec, Answer::Acknowledged) => wire::ack(&mut out, Ack::Pubrel, packet_id),
                _ => incomplete = incomplete.saturating_sub(1),
            }
            true
        })?;
    }
    Ok(())
}

/// Connects with a will, and closes the socket without a DISCONNECT. The CONNACK acknowledges the will.
fn leave_will(world: &World, context: &StormContext<'_>, part: &Part, seed: &mut Seed) {
    let message = world.open_message(part);
    let payload = message.to_string();
    let topic = format!("{}/{}", part.source.prefix, seed.below(TOPICS));
    let will =
        Will { topic: &topic, payload: payload.as_bytes(), delay: seed.below(4) as u32, retain: false };
    let client_id = format!("will-{message}");
    let connect = Connect {
        level: Level::V5,
        client_id: &client_id,
        clean: true,
        keep_alive: 0,
        expiry: 2,
        receive_maximum: 0,
    };
    let opened = Client::open_with(&world.endpoint(context, None, seed), &connect, Some(&will), SILENCE_MAX);
    if opened.as_ref().is_ok_and(|(_, connack)| connack.code == 0) {
        world.answer(part, message, Answer::Acknowledged);
    }
    thread::sleep(random_duration(seed, 100, 600));
}
