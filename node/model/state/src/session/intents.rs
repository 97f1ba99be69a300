//! Incoming QoS 2 messages in the core of a session, from PUBLISH to PUBREL. Each operation passes over them once or twice.

use std::collections::BTreeMap;

use super::op::Intents;
use super::record::{Core, Refusal};

/// Remembered refusals: the number of messages that a client can send before it learns of a refusal.
const REFUSED_MAX: usize = 1_024;

/// Records new and refused messages.
pub fn add(core: &mut Core, op: &Intents) {
    refuse(core, &op.refused);
    let last_of_id: BTreeMap<u32, usize> =
        op.intents.iter().map(|intent| intent.packet_id).zip(0..).collect();
    remove(core, |packet_id| last_of_id.contains_key(&packet_id));
    let has_replaced = last_of_id.len() < op.intents.len();
    for (at, intent) in op.intents.iter().enumerate() {
        if !has_replaced || last_of_id[&intent.packet_id] == at {
            core.intents.push(*intent);
        }
        core.next_token = core.next_token.max(intent.token + 1);
        if let Some(partition) = intent.partition
            && let Err(at) = core.token_partitions.binary_search(&partition)
        {
            core.token_partitions.insert(at, partition);
        }
    }
}

/// Removes incoming QoS 2 messages.
pub fn release(core: &mut Core, packet_ids: &[u32]) {
    let mut sorted = packet_ids.to_vec();
    sorted.sort_unstable();
    remove(core, |packet_id| sorted.binary_search(&packet_id).is_ok());
}

fn remove(core: &mut Core, is_named: impl Fn(u32) -> bool) {
    core.intents.retain(|intent| !is_named(intent.packet_id));
    core.refused.retain(|old| !is_named(old.packet_id));
}

/// Removes incoming QoS 2 messages, and remembers that they were refused.
fn refuse(core: &mut Core, packet_ids: &[u32]) {
    if packet_ids.is_empty() {
        return;
    }
    let mut mentions: BTreeMap<u32, usize> = BTreeMap::new();
    packet_ids.iter().for_each(|packet_id| *mentions.entry(*packet_id).or_default() += 1);
    // A second mention removes the refusal of the first. Replicas of all releases have to agree on that.
    let refused = core.intents.iter().filter(|intent| mentions.get(&intent.packet_id) == Some(&1));
    let hashes: BTreeMap<u32, u64> = refused.map(|intent| (intent.packet_id, intent.hash)).collect();
    remove(core, |packet_id| mentions.contains_key(&packet_id));
    let refusal = |&packet_id: &u32| Some(Refusal { packet_id, hash: *hashes.get(&packet_id)? });
    core.refused.extend(packet_ids.iter().filter_map(refusal));
    let over = core.refused.len().saturating_sub(REFUSED_MAX);
    core.refused.drain(..over);
}
