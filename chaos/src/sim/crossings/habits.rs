//! What the habits of a seed do at the turns of its course: before the storm, after it, and when all is quiet.

use super::questions::wait;
use crate::sim::client::Role;
use crate::sim::features::{BATCH_JOB, Feature, Features, draw_room_bytes};
use crate::sim::several_nodes::wait_until_quiet;
use crate::sim::world::World;

/// All consumers have subscribed.
pub(super) fn begin_storm(world: &mut World, features: &Features) {
    world.recorder.ledger.has_short_history = features.has_short_history();
    if let Some(job) = world.clients.iter().position(|client| client.name == BATCH_JOB) {
        world.clients[job].retired = true;
        world.disconnect(job, true, true);
    }
    if features.has(Feature::SmallDisk) {
        for host in &world.hosts {
            let room_bytes = draw_room_bytes(&mut world.seed);
            host.environment.disk.shrink(host.config.limits.reserve_bytes + room_bytes);
        }
    }
}

/// The operator enlarges the small disks, because absent consumers may have filled them with what they are owed.
pub(super) fn end_storm(world: &mut World) {
    world.recorder.ledger.has_clock_jumped = world.counts.jumps > 0;
    for host in &world.hosts {
        if host.environment.disk.enlarge().is_some_and(|least| least < host.config.limits.reserve_bytes) {
            world.counts.add("small disks that became full");
        }
    }
}

/// Switches some of the devices with a retained will off for good. All is quiet, so no fault makes their wills late.
pub(super) fn switch_off_devices(world: &mut World) {
    for client in 0..world.clients.len() {
        let Some(will) = world.clients[client].will_message.as_ref().map(|will| will.message()) else {
            continue;
        };
        let is_retained = world.recorder.history.publishers[usize::from(will.publisher)].retain;
        if is_retained && world.clients[client].is_online() && world.seed.below(2) == 0 {
            world.recorder.ledger.timely_wills.insert(will);
            world.clients[client].retired = true;
            world.disconnect(client, true, true);
        }
    }
}

/// Lets a new subscriber read the retained messages, if the seed has any.
pub(super) fn read_retained(world: &mut World) {
    let Some(reader) = world.clients.iter().position(|client| matches!(client.role, Role::Reader { .. }))
    else {
        return;
    };
    world.clients[reader].retired = false;
    wait(world, "the reader of the retained messages", |world| world.clients[reader].is_online());
    wait_until_quiet(world, "while the retained messages are read");
}
