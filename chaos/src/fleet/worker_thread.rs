//! The thread of a worker, with [`Devices`] in the place of sockets. Their work counts for its turns.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_node_context::environment::Outgoing;
use holdfast_node_driver::Channels;
use holdfast_node_worker::worker::UnreadInput;
use holdfast_node_worker::worker::Worker;

use super::command::Command;
use super::counters::turn_ended;
use super::devices::Devices;

/// Milliseconds between the ticks of a worker, and between turns while devices publish.
const TICK: u64 = 50;
const ACTIVE_TICK: u64 = 2;

/// All commands for devices so far.
static COMMANDS: Mutex<Vec<Command>> = Mutex::new(Vec::new());

/// Gives a command to the devices of all workers.
pub(super) fn send(command: Command) {
    COMMANDS.lock().unwrap_or_else(PoisonError::into_inner).push(command);
}

/// Runs until the process ends.
pub(super) fn run(mut worker: Worker, channels: Channels) -> io::Result<()> {
    let workers = channels.peers.len();
    let at = channels.peers.iter().take_while(|peer| !Arc::ptr_eq(peer, &channels.inbox)).count() as u32;
    let (mut devices, mut outgoing) = (Devices::new(workers), Outgoing::new(workers));
    let (mut events, mut dirty, mut commands_done, mut tick_at) = (Vec::new(), Vec::new(), 0, 0);
    loop {
        worker.now = channels.now();
        for command in &COMMANDS.lock().unwrap_or_else(PoisonError::into_inner)[commands_done..] {
            devices.command(command.clone(), at, workers, worker.now.monotonic);
            commands_done += 1;
        }
        channels.inbox.take(&mut events);
        events.drain(..).for_each(|event| worker.event(event));
        if worker.now.monotonic >= tick_at {
            tick_at = worker.now.monotonic + TICK;
            worker.tick(|_| false, &UnreadInput::NONE);
        }
        devices.send(&mut worker);
        worker.end_turn(&mut outgoing);
        channels.send(&mut outgoing);
        worker.take_dirty(&mut dirty);
        dirty.drain(..).for_each(|slot| devices.receive(&mut worker, slot));
        turn_ended(|status| &mut status.worker_micros);
        if !std::mem::take(&mut devices.has_sent) && !worker.has_more() {
            let wait = Duration::from_millis(if devices.is_active() {
                ACTIVE_TICK
            } else {
                tick_at - worker.now.monotonic
            });
            channels.wakeup.park(wait);
        }
    }
}
