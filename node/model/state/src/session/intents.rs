//! Incoming QoS 2 messages in the record of a session, from PUBLISH to PUBREL.

use super::op::Intents;
use super::record::{Core, Refusal};

/// Remembered refusals: the number of messages that a client can send before it learns of a refusal.
const REFUSED_MAX: usize = 1_024;

/// Records new and refused messages.
pub fn add(core: &mut Core, op: &Intents) {
    refuse(core, &op.refused);
    for intent in &op.intents {
        release(core, &[intent.packet_id]);
        core.intents.push(*intent);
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
    core.intents.retain(|intent| !packet_ids.contains(&intent.packet_id));
    core.refused.retain(|old| !packet_ids.contains(&old.packet_id));
}

/// Removes incoming QoS 2 messages, and remembers that they were refused.
fn refuse(core: &mut Core, packet_ids: &[u32]) {
    for packet_id in packet_ids {
        let intent = core.intents.iter().find(|intent| intent.packet_id == *packet_id);
        let refusal = intent.map(|intent| Refusal { packet_id: *packet_id, hash: intent.hash });
        release(core, &[*packet_id]);
        core.refused.extend(refusal);
    }
    let over = core.refused.len().saturating_sub(REFUSED_MAX);
    core.refused.drain(..over);
}
