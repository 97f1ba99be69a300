//! End of a test: wait for acknowledgements and deliveries, then read the retained messages.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::history::EventKind;
use holdfast_chaos_net::client;
use holdfast_chaos_net::endpoint::Endpoint;

use super::payload;
use super::reader::FILTER;
use super::recorder::{Recorder, Signals};
use crate::wait::wait_until;

/// Time that publishers have to finish the messages in flight.
const FINISH_WAIT: Duration = Duration::from_secs(30);
/// Longest time until no more messages arrive.
const DRAIN_WAIT: Duration = Duration::from_secs(60);

/// Stops new publishes, and waits until nothing is in flight and nothing has arrived for `quiet`. Returns the failures.
pub(crate) fn drain(signals: &Signals, quiet: Duration) -> Vec<String> {
    let mut failures = Vec::new();
    signals.publish.store(false, Ordering::SeqCst);
    signals.may_leave.store(false, Ordering::SeqCst);
    signals.end_wills.store(true, Ordering::SeqCst);
    if !wait_until(FINISH_WAIT, || signals.in_flight.load(Ordering::SeqCst) == 0) {
        let open = signals.in_flight.load(Ordering::SeqCst);
        failures.push(format!(
            "{open} messages were not acknowledged within {FINISH_WAIT:?} after the last fault"
        ));
    }
    let mut seen = (signals.delivered.load(Ordering::SeqCst), Instant::now());
    let quiet_in_time = wait_until(DRAIN_WAIT, || {
        let now = signals.delivered.load(Ordering::SeqCst);
        if now != seen.0 {
            seen = (now, Instant::now());
        }
        seen.1.elapsed() > quiet
    });
    if !quiet_in_time {
        failures.push(format!("messages still arrived {DRAIN_WAIT:?} after the last publish"));
    }
    failures
}

/// Reads the retained messages with a new client and records them.
///
/// # Errors
/// Description of the error if they cannot be read or are damaged. The caller reports it as a failure of the broker.
pub(crate) fn read_retained(endpoint: &Endpoint, recorder: &mut Recorder) -> Result<(), String> {
    let found = client::read_retained(endpoint, FILTER, Duration::from_secs(1))
        .map_err(|error| format!("retained messages could not be read at {}: {error}", endpoint.address))?;
    for (topic, payload) in found {
        let message = payload::decode(&payload, topic.as_bytes())
            .map_err(|fault| format!("retained message of {topic}: {fault}"))?;
        recorder.record(EventKind::RetainedRead(message));
    }
    Ok(())
}
