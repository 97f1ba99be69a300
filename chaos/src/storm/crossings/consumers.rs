//! The subscribers that settle the books. They lose their connections in the middle of their QoS 2 flights.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use holdfast_chaos_net::client::Client;
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Level, Packet};

use super::super::context::{StormContext, random_duration};
use super::super::side_client::{SILENCE_MAX, connect_durable, is_running};
use super::parts::{Behavior, Consumer, Part};
use super::world::World;
use crate::wait::wait_until;
use crate::workload::recorder::Signals;

/// A refusing member refuses one of this many messages.
const REFUSED: u64 = 20;

struct Subscriber<'a> {
    world: &'a World,
    part: &'a Part,
    consumer: &'a Consumer,
    /// A PUBLISH with one of these Packet Identifiers is the same delivery [MQTT-4.3.3-10].
    unreleased: BTreeSet<u16>,
    seed: Seed,
}

/// Consumes until the storm ends.
pub(super) fn run(world: &World, context: &StormContext<'_>, part: &Part, consumer: &Consumer, seed: Seed) {
    let mut subscriber = Subscriber { world, part, consumer, unreleased: BTreeSet::new(), seed };
    let may_leave = || Signals::on(&context.signals.may_leave);
    while is_running(context) {
        let endpoint = world.endpoint(context, consumer.user, &mut subscriber.seed);
        let Some(mut client) = connect_durable(&endpoint, consumer.client_id) else { continue };
        let leaves_at = Instant::now() + random_duration(&mut subscriber.seed, 1_000, 12_000);
        let stampedes = context.signals.disconnect_all.load(Ordering::SeqCst);
        let stays = || {
            let is_time = Instant::now() > leaves_at && may_leave();
            is_running(context)
                && !is_time
                && context.signals.disconnect_all.load(Ordering::SeqCst) == stampedes
        };
        let has_left = subscriber.consume(&mut client, stays).is_ok();
        drop(client);
        if has_left && consumer.behavior == Behavior::Absent {
            let absence = Duration::from_secs(1 + subscriber.seed.below(45));
            wait_until(absence, || !may_leave() || !is_running(context));
        }
    }
}

impl Subscriber<'_> {
    fn consume(&mut self, client: &mut Client, stays: impl Fn() -> bool) -> io::Result<()> {
        let mut out = Vec::new();
        // A second SUBSCRIBE would hide a subscription that the broker has lost.
        if !self.world.subscribed().contains(self.consumer.client_id) {
            wire::subscribe(&mut out, Level::V5, 1, &[(self.consumer.filter, 2)]);
        }
        let mut pinged_at = Instant::now();
        while stays() {
            if client.idle_time() > SILENCE_MAX {
                return Err(io::ErrorKind::TimedOut.into());
            }
            if pinged_at.elapsed() > SILENCE_MAX / 5 {
                pinged_at = Instant::now();
                wire::ping(&mut out);
            }
            client.send(&std::mem::take(&mut out))?;
            client.read(|packet| {
                self.handle(packet, &mut out);
                true
            })?;
        }
        Ok(())
    }

    fn handle(&mut self, packet: Packet<'_>, out: &mut Vec<u8>) {
        match packet {
            Packet::Suback { codes: [2], .. } => {
                self.world.subscribed().insert(self.consumer.client_id);
            }
            Packet::Publish { qos: 2, packet_id, payload, .. } => {
                let is_new = !self.unreleased.contains(&packet_id);
                if is_new && self.consumer.behavior == Behavior::Refusing && self.seed.below(REFUSED) == 0 {
                    let [high, low] = packet_id.to_be_bytes();
                    // PUBREC with Unspecified error.
                    return out.extend([0x50, 3, high, low, 0x80]);
                }
                if self.unreleased.insert(packet_id) {
                    self.world.receive(self.part, payload, self.consumer.receipt);
                }
                wire::ack(out, Ack::Pubrec, packet_id);
            }
            Packet::Publish { packet_id, payload, .. } => {
                self.world.receive(self.part, payload, self.consumer.receipt);
                wire::ack(out, Ack::Puback, packet_id);
            }
            Packet::Ack { kind: Ack::Pubrel, packet_id, .. } => {
                self.unreleased.remove(&packet_id);
                wire::ack(out, Ack::Pubcomp, packet_id);
            }
            _ => {}
        }
    }
}
