//! Series of integrations. Each has the label `integration`.

use std::time::Duration;

use metrics::{Counter, Gauge, Histogram};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::named::SeriesOwner;

/// The end of a message in an integration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MessageResult {
    /// The target has it.
    Delivered,
    /// The target never takes it.
    DeadLetter,
    /// An operator has skipped it.
    Skipped,
    /// Its Message Expiry Interval has passed.
    Expired,
    /// Retention has removed it.
    Lost,
}

impl MessageResult {
    /// All results.
    pub const ALL: [Self; 5] = [Self::Delivered, Self::DeadLetter, Self::Skipped, Self::Expired, Self::Lost];
    const NAMES: [&str; 5] = ["delivered", "dead_letter", "skipped", "expired", "lost"];
}

/// The end of a request to a target.
#[derive(Clone, Copy, Debug)]
pub enum RequestOutcome {
    /// The target has its messages.
    Success,
    /// The target cannot be reached or is overloaded.
    Unavailable,
    /// The target refuses the integration.
    Misconfigured,
    /// The target refuses a message.
    Refused,
    /// The cause may be the target or a message.
    Unclear,
}

impl RequestOutcome {
    const NAMES: [&str; 5] = ["success", "unavailable", "misconfigured", "refused", "unclear"];
}

/// State of an integration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum IntegrationState {
    /// The integration sends messages as they arrive.
    Running,
    /// Messages are waiting for a retry.
    Retrying,
    /// The integration is waiting for an operator to correct a problem.
    Misconfigured,
    /// An operator has paused the integration.
    Paused,
    /// No node is running the integration.
    NoLeader,
}

impl IntegrationState {
    const NAMES: [&str; 5] = ["running", "retrying", "misconfigured", "paused", "no_leader"];
}

/// The series of one integration.
#[derive(Debug)]
pub struct IntegrationMetrics {
    messages: [Counter; 5],
    outputs: Counter,
    when_errors: Counter,
    requests: [Counter; 5],
    request_seconds: Histogram,
    states: [Gauge; 5],
    lag_messages: Gauge,
    lag_seconds: Gauge,
}

impl IntegrationMetrics {
    /// Registers the series of the integration with this name.
    pub fn new(name: &str) -> Self {
        let counter = |metric, label| SeriesOwner::Integration.counter(name, metric, label);
        let gauge = |metric, label| SeriesOwner::Integration.gauge(name, metric, label);
        Self {
            messages: MessageResult::NAMES
                .map(|result| counter("holdfast_integration_messages_total", Some(("result", result)))),
            requests: RequestOutcome::NAMES
                .map(|outcome| counter("holdfast_integration_requests_total", Some(("outcome", outcome)))),
            outputs: counter("holdfast_integration_outputs_total", None),
            when_errors: counter("holdfast_integration_when_errors_total", None),
            request_seconds: SeriesOwner::Integration.histogram(name, "holdfast_integration_request_seconds"),
            states: IntegrationState::NAMES
                .map(|state| gauge("holdfast_integration_state", Some(("state", state)))),
            lag_messages: gauge("holdfast_integration_lag_messages", None),
            lag_seconds: gauge("holdfast_integration_lag_seconds", None),
        }
    }

    /// Counts finished messages.
    pub fn messages(&self, result: MessageResult, count: u64) {
        self.messages[result as usize].increment(count);
    }

    /// Counts messages that a republish integration has published.
    pub fn outputs(&self, count: u64) {
        self.outputs.increment(count);
    }

    /// Counts messages for which `when` has no result.
    pub fn when_errors(&self, count: u64) {
        self.when_errors.increment(count);
    }

    /// Counts a request and its duration.
    pub fn request(&self, outcome: RequestOutcome, time: Duration) {
        self.requests[outcome as usize].increment(1);
        self.request_seconds.record(time);
    }

    /// Sets the gauges. `state` is `None` if another node reports it.
    pub fn set(&self, state: Option<IntegrationState>, lag_messages: u64, lag_seconds: u64) {
        for (at, gauge) in self.states.iter().enumerate() {
            gauge.set(u8::from(state.is_some_and(|state| state as usize == at)));
        }
        self.lag_messages.set(lag_messages as f64);
        self.lag_seconds.set(lag_seconds as f64);
    }
}
