//! A republish integration that spreads each message over several topics. A subscriber with QoS 2 counts the outputs.
//!
//! Its topics begin with `$`, so the other clients of a storm do not see them.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::republished::{OUTPUTS, OutputLedger};
use holdfast_chaos_net::client::Client;
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Level, Packet};
use holdfast_node_cli::client::ApiClient;
use serde_json::json;

use super::context::StormContext;
use super::side_client::{SILENCE_MAX, is_running, publish_once, stay_connected};
use crate::wait::wait_until;

/// Each waits for its acknowledgement, so a single one would be silent during most faults.
const PRODUCERS: u64 = 4;
const SOURCE_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Republish<'a> {
    context: &'a StormContext<'a>,
    ledger: Mutex<OutputLedger>,
    is_subscribed: AtomicBool,
}

impl<'a> Republish<'a> {
    /// Saves the integration. `None`: the cluster is somebody else's, or of a release without this kind.
    pub(super) fn new(context: &'a StormContext<'a>) -> io::Result<Option<Self>> {
        let Some(api) = context.node(0).api().filter(|_| context.cluster.directory().is_some()) else {
            return Ok(None);
        };
        let (status, description) =
            context.node(0).request("GET /api/v1/openapi.json", context.recovery_timeout)?;
        if status == 404 || status == 200 && !description.contains("republish") {
            return Ok(None);
        }
        let settings = json!({
            "kind": "republish",
            "topics": ["$republish/in/+"],
            "each": "${payload}",
            "publish": { "topic": "$republish/out/${topic.3}/${index}", "value": "item", "qos": 2 },
            "retry": { "delay_max": "1s" },
        });
        let put = || ApiClient::new(api)?.put("/api/v1/integrations/storm", &settings);
        // A new cluster may not have raised its feature level yet.
        if !wait_until(context.recovery_timeout, || put().is_ok()) {
            put().map_err(io::Error::other)?;
        }
        Ok(Some(Self { context, ledger: Mutex::default(), is_subscribed: AtomicBool::new(false) }))
    }

    /// Starts its clients. They end with the other clients of the storm.
    pub(super) fn start<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>, mut seed: Seed) {
        let subscriber_seed = seed.branch();
        let mut unreleased = BTreeSet::new();
        scope.spawn(move || {
            stay_connected(self.context, "republish-out", subscriber_seed, |client| {
                self.consume(client, &mut unreleased)
            })
        });
        for mut source in 0..PRODUCERS {
            let seed = seed.branch();
            let name = format!("republish-in-{source}");
            scope.spawn(move || {
                stay_connected(self.context, &name, seed, |client| self.produce(client, &mut source))
            });
        }
    }

    /// Waits for all outputs. Returns their number in words, or the violation.
    pub(super) fn settle(&self) -> Result<String, String> {
        wait_until(self.context.recovery_timeout, || self.ledger().missing().is_empty());
        if !self.is_subscribed.load(Ordering::SeqCst) {
            return Err("the subscriber of republished messages could never subscribe".to_owned());
        }
        let ledger = self.ledger();
        let summary = format!("republish: each of {} outputs has arrived once", ledger.received.len());
        ledger.violation().map_or(Ok(summary), Err)
    }

    fn ledger(&self) -> MutexGuard<'_, OutputLedger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn produce(&self, client: &mut Client, source: &mut u64) -> io::Result<()> {
        while is_running(self.context) {
            thread::sleep(SOURCE_INTERVAL);
            if !self.is_subscribed.load(Ordering::SeqCst)
                || !self.context.signals.publish.load(Ordering::SeqCst)
            {
                continue;
            }
            *source += PRODUCERS;
            let outputs: Vec<u64> = (*source * OUTPUTS..(*source + 1) * OUTPUTS).collect();
            if publish_once(
                client,
                &format!("$republish/in/{}", *source % 7),
                &serde_json::to_vec(&outputs)?,
            )? {
                self.ledger().acked.insert(*source);
            }
        }
        Ok(())
    }

    /// Counts outputs. A PUBLISH whose Packet Identifier is `unreleased` is the same delivery [MQTT-4.3.3-10].
    fn consume(&self, client: &mut Client, unreleased: &mut BTreeSet<u16>) -> io::Result<()> {
        let mut out = Vec::new();
        if !self.is_subscribed.load(Ordering::SeqCst) {
            wire::subscribe(&mut out, Level::V5, 1, &[("$republish/out/#", 2)]);
        }
        let mut pinged_at = Instant::now();
        while is_running(self.context) && client.idle_time() < SILENCE_MAX {
            if pinged_at.elapsed() > SILENCE_MAX / 5 {
                pinged_at = Instant::now();
                wire::ping(&mut out);
            }
            client.send(&std::mem::take(&mut out))?;
            client.read(|packet| {
                match packet {
                    Packet::Suback { codes: [2], .. } => self.is_subscribed.store(true, Ordering::SeqCst),
                    Packet::Publish { packet_id, payload, .. } => {
                        if unreleased.insert(packet_id) {
                            // A damaged output is missed by its number.
                            let output = serde_json::from_slice(payload).unwrap_or_default();
                            *self.ledger().received.entry(output).or_default() += 1;
                        }
                        wire::ack(&mut out, Ack::Pubrec, packet_id);
                    }
                    Packet::Ack { kind: Ack::Pubrel, packet_id, .. } => {
                        unreleased.remove(&packet_id);
                        wire::ack(&mut out, Ack::Pubcomp, packet_id);
                    }
                    _ => {}
                }
                true
            })?;
        }
        Ok(())
    }
}
