//! The integrations are paused, so they hold the log, and a client publishes until `storage.bytes_max` is reached. After their
//! resumption the cluster has to free the room by itself.

use std::io;
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::history::EventKind;
use holdfast_chaos_net::seed::Seed;
use serde_json::json;

use super::super::api;
use super::super::context::StormContext;
use super::super::side_client::{
    BALLAST_TOPICS, ballast_topic, connect_clean, publish_once, wait_until_all_accept,
};

const BALLAST_BYTES: usize = 200_000;
/// Longest time of the flood.
const FILL_MAX: Duration = Duration::from_secs(120);

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let words = "paused integrations hold the log until the disks are full".to_owned();
    let span = context.begin_fault(super::FILL_DISK, (&context.cluster.members(), &[]), words);
    // It has work in every partition. Its outputs are smaller than their sources.
    let publish = json!({ "topic": "$cross/weight", "value": "1" });
    let integration = json!({ "kind": "republish", "topics": ["$ballast/+"], "publish": publish });
    api::change(context, "PUT integrations/ballast", &integration)?;
    api::on_all_integrations(context, "pause")?;
    context.record(EventKind::Room(false));
    let is_full = flood(context, seed);
    context.sleep(duration);
    api::on_all_integrations(context, "resume")?;
    wait_until_all_accept(context)?;
    context.record(EventKind::Room(true));
    context.end_fault(span);
    if !is_full {
        return Err(io::Error::other(format!("no disk was full after {FILL_MAX:?}")));
    }
    Ok(())
}

/// Returns whether the cluster has refused half a round of all topics.
fn flood(context: &StormContext<'_>, seed: &mut Seed) -> bool {
    let deadline = Instant::now() + FILL_MAX;
    let mut client = None;
    let mut refused = 0;
    for number in 0.. {
        if refused >= BALLAST_TOPICS / 2 || Instant::now() > deadline || context.is_aborted() {
            break;
        }
        let Some(open) = &mut client else {
            client = connect_clean(&context.addresses.pick(seed).1, "ballast");
            continue;
        };
        // The store compresses, so the bytes are random.
        let ballast: Vec<u8> = (0..BALLAST_BYTES / 8).flat_map(|_| seed.bits().to_le_bytes()).collect();
        match publish_once(open, &ballast_topic(number), &ballast) {
            Ok(is_accepted) => refused += u64::from(!is_accepted),
            Err(_) => client = None,
        }
    }
    refused >= BALLAST_TOPICS / 2
}
