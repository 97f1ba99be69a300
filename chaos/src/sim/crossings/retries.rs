//! The operator retries or discards the dead letters of a share. A letter that a retry has confirmed is owed like a new message.

use holdfast_chaos_checkers::history::Message;
use holdfast_chaos_net::seed::Seed;
use holdfast_log::Offset;
use holdfast_node_base::message::records;
use serde_json::json;

use super::commands::{Command, Commands};
use super::questions::serving_hosts;
use crate::sim::consumer::parse_dead_letter;
use crate::sim::ledger::{Condition, Retry};
use crate::sim::node::Node;
use crate::sim::world::World;

/// Size of one read from the log, in bytes.
const READ_BYTES: u64 = 1 << 20;

/// Retries all letters at one node. Sometimes a second operator does the same at another one.
pub(super) fn retry(world: &mut World, share: &str, seed: &mut Seed, commands: &mut Commands) {
    let mut hosts = serving_hosts(world);
    let count = hosts.len().min(1 + seed.below(2) as usize);
    let now = world.recorder.at();
    world.recorder.ledger.begin(Condition::Retried(share.to_owned()), now);
    if count > 1 {
        world.counts.add("retries at two nodes at once");
    }
    for _ in 0..count {
        let host = hosts.swap_remove(seed.below(hosts.len() as u64) as usize);
        commands.push(retry_at(world, share, host));
    }
}

fn retry_at(world: &mut World, share: &str, host: usize) -> Command {
    let letters = world.hosts[host].node.as_ref().map(|node| read_letters(node, share)).unwrap_or_default();
    for message in &letters {
        let job = world.recorder.ledger.job_mut(share, *message);
        if job.retry == Retry::None {
            job.retry = Retry::Requested;
        }
    }
    let mut command = of_letters(share, "retry").unasked();
    command.subject = format!("retry of {share} at {host}");
    command.host = Some(host);
    let share = share.to_owned();
    command.on_success = Some(Box::new(move |world, _| {
        let ledger = &mut world.recorder.ledger;
        // Either may have taken a letter away before the retry came to it.
        if ledger.has_short_history || ledger.first_begin(&Condition::Discarded(share.clone())).is_some() {
            return;
        }
        // An earlier retry may have taken a letter that its operator had not seen.
        let since = ledger.first_begin(&Condition::Retried(share.clone())).expect("this one has begun");
        for message in letters {
            let job = ledger.job_mut(&share, message);
            if job.retry == Retry::Requested && job.processed_qos.is_none() {
                world.counts.add("retried dead letters");
                job.retry = Retry::Stored(since);
            }
        }
    }));
    command
}

pub(super) fn discard(world: &mut World, share: &str, commands: &mut Commands) {
    world.counts.add("discards of dead letters");
    let mut command = of_letters(share, "discard");
    command.begins.push(Condition::Discarded(share.to_owned()));
    commands.push(command);
}

fn of_letters(share: &str, action: &str) -> Command {
    Command::action("POST", format!("shared_dead_letters/{share}/{action}"), json!({}))
}

/// The messages whose dead letters a node has in its logs.
fn read_letters(node: &Node, share: &str) -> Vec<Message> {
    let mut letters = Vec::new();
    for group in node.route.all_partitions().map(|partition| partition.group()) {
        let Some((first, end)) = node.reader.bounds(group) else { continue };
        let mut next = first.get();
        while next < end.get() {
            // What is damaged here is found on another node.
            let entries = node.reader.read(group, Offset::new(next), READ_BYTES).unwrap_or_default();
            next = entries.last().map_or(end.get(), |last| last.end().get());
            let all = entries.iter().flat_map(|entry| records(&entry.payload));
            let parsed = all.filter_map(|record| parse_dead_letter(record.topic, record.payload));
            letters.extend(parsed.filter(|(own, _)| *own == share).map(|(_, message)| message));
        }
    }
    letters
}
