//! The output of the log engine: messages for other nodes, and writes for the log writer.

use holdfast_log::{Effects, Message};
use holdfast_node_time::HubClock;

use crate::delivery::commit_waiters::send_raft_messages;
use crate::delivery::feeds::PartitionFeeds;
use crate::groups::error::HubError;
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::rounds::lockstep::Lockstep;
use crate::storage::maintenance::Maintenance;

/// The parts of the hub that the output passes through.
pub(crate) struct Replication<'a> {
    pub(crate) groups: &'a mut Groups,
    pub(crate) peers: &'a mut Peers,
    pub(crate) feeds: &'a mut PartitionFeeds,
    pub(crate) lockstep: &'a mut Lockstep,
    pub(crate) maintenance: &'a mut Maintenance,
}

/// Sends the messages of the engine, and begins the next write of the log.
pub(crate) fn send_and_write(
    parts: Replication<'_>,
    clock: &HubClock,
    effects: &mut Effects,
) -> Result<(), HubError> {
    let (Replication { groups, peers, feeds, lockstep, maintenance }, start) = (parts, clock.monotonic());
    groups.engine.collect(effects)?;
    effects.send_after.append(&mut effects.send_now);
    let is_urgent = |message: &Message| message.is_append() && !lockstep.includes(message.group());
    if groups.writer.is_none() || effects.send_after.iter().any(is_urgent) {
        lockstep.end();
    }
    lockstep.hold_or_release(start, &mut effects.send_after);
    Message::merge_appends(&mut effects.send_after);
    send_raft_messages(groups, peers, feeds, &mut effects.send_after);
    peers.send_heartbeats(&mut effects.heartbeats);
    peers.send_bulk(&mut effects.bulk);
    if !groups.engine.is_writing() {
        groups.leaders.shared().liveness.count_commit();
    }
    let Some(writer) = &groups.writer else {
        groups.engine.commit(effects)?;
        send_raft_messages(groups, peers, feeds, &mut effects.send_after);
        return Ok(());
    };
    if !lockstep.holds_write()
        && let Some(write) = groups.engine.take_write()
    {
        groups.latencies.append.record(clock.monotonic() - start);
        maintenance.busy.writing_since = Some(start);
        writer.send(write).expect("the writer ends after the hub");
    }
    Ok(())
}

/// Whether [`send_and_write`] has more to do now.
pub(crate) fn is_busy(groups: &Groups, lockstep: &Lockstep) -> bool {
    if lockstep.holds_write() { groups.engine.has_output() } else { groups.engine.is_busy() }
}
