//! Course of a kill test: start broker and clients, kill and restart, then wait for all deliveries.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::history::{Event, EventKind, History};
use holdfast_chaos_net::seed::Seed;

use super::KillTest;
use crate::broker::{Broker, Instance};
use crate::wait::wait_until;
use crate::workload::drain::{drain, read_retained};
use crate::workload::recorder::{Recorder, Signals};
use crate::workload::{NodeAddresses, clients};

/// Time that all clients have to connect and subscribe before the first kill.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(120);
/// Deliveries are complete when nothing has arrived for this long.
const QUIET: Duration = Duration::from_secs(2);

/// Counts and failures of a kill test.
#[derive(Default)]
pub(super) struct KillStats {
    pub(super) kills_while_starting: u32,
    pub(super) slowest_start: Duration,
    pub(super) failures: Vec<String>,
}

/// Runs the test with the broker of `instance`.
pub(super) fn run(test: &KillTest, instance: &Instance) -> io::Result<(History, KillStats)> {
    let mut seed = Seed::new(test.seed);
    let (mut history, clients) = clients::for_kill_test(test.seed, test.rate, &mut seed);
    let signals = Signals::new();
    let mut recorder = Recorder::new(&signals);
    let mut stats = KillStats::default();
    let mut broker = test.launcher.start(instance)?;
    broker.wait_until_ready(instance, test.start_timeout)?;
    let expected = clients.len() as u64;
    let addresses = NodeAddresses::new(vec![instance.address().into()]);
    let threads: Vec<_> = clients
        .into_iter()
        .map(|client| {
            let (addresses, recorder) = (addresses.clone(), Recorder::new(&signals));
            thread::spawn(move || client.work(&addresses, recorder))
        })
        .collect();
    if !wait_until(CONNECT_TIMEOUT, || signals.ready_clients.load(Ordering::SeqCst) == expected) {
        stats.failures.push("not all clients could connect and subscribe before the first kill".to_owned());
    } else {
        broker = kill_repeatedly(test, instance, broker, (&mut seed, &mut recorder, &mut stats))?;
    }
    signals.publish.store(false, Ordering::SeqCst);
    if stats.failures.is_empty() {
        stats.failures.extend(drain(&signals, QUIET));
    }
    if stats.failures.is_empty() {
        stats.failures.extend(read_retained(&instance.address().into(), &mut recorder).err());
    }
    signals.stop.store(true, Ordering::SeqCst);
    let mut events = recorder.events;
    for thread in threads {
        events.extend(thread.join().expect("a client does not panic"));
    }
    broker.kill()?;
    events.sort_by_key(|event: &Event| event.at);
    history.events = events;
    Ok((history, stats))
}

/// Kills and restarts the broker `rounds` times. Ends early if it does not start again.
fn kill_repeatedly(
    test: &KillTest,
    instance: &Instance,
    mut broker: Broker,
    (seed, recorder, stats): (&mut Seed, &mut Recorder, &mut KillStats),
) -> io::Result<Broker> {
    let signals = Arc::clone(&recorder.signals);
    signals.publish.store(true, Ordering::SeqCst);
    signals.may_leave.store(true, Ordering::SeqCst);
    let longest = test.round.as_millis() as u64;
    if test.rounds == 0 {
        thread::sleep(test.round);
    }
    let mut ready = true;
    for round in 1..=test.rounds {
        // A broker that accepts clients runs for up to a whole round, one that is still starting for up to 60 ms.
        let life = Duration::from_millis(if ready { seed.below(longest) } else { seed.below(60) });
        thread::sleep(life);
        if let Some(status) = broker.exited()? {
            stats.failures.push(format!(
                "the broker ended by itself before kill {round} ({status}); end of its log:\n{}",
                instance.log_tail()
            ));
            break;
        }
        recorder.record(EventKind::Killed(round));
        broker.kill()?;
        stats.kills_while_starting += u32::from(!ready);
        let start = Instant::now();
        broker = test.launcher.start(instance)?;
        // One start in four is not awaited, so that the next kill hits the broker while it recovers.
        ready = round == test.rounds || seed.below(4) != 0;
        if ready {
            if let Err(error) = broker.wait_until_ready(instance, test.start_timeout) {
                stats.failures.push(format!("after kill {round}: {error}"));
                break;
            }
            stats.slowest_start = stats.slowest_start.max(start.elapsed());
        }
    }
    signals.may_leave.store(false, Ordering::SeqCst);
    Ok(broker)
}
