//! Answers of authentication providers.

use std::time::Duration;

use metrics::histogram;

use super::named::SeriesOwner;

/// Counts an answer of a provider: `success`, `failure`, `skipped` or `unavailable`.
pub fn count_provider_answer(provider: &str, result: &'static str) {
    SeriesOwner::Provider.counter(provider, "holdfast_auth_total", Some(("result", result))).increment(1);
}

/// Records the time from a CONNECT until its client was accepted or refused.
pub fn record_authentication(time: Duration) {
    histogram!("holdfast_auth_seconds").record(time);
}
