//! Requests to devices over HTTP.

use std::time::Duration;

use metrics::{counter, gauge, histogram};

/// Counts a request that has ended.
pub fn count_device_request(result: &'static str) {
    counter!("holdfast_device_requests_total", "result" => result).increment(1);
}

/// Records the time from a request to its answer.
pub fn record_device_answer(time: Duration) {
    histogram!("holdfast_device_request_seconds").record(time);
}

/// Sets the number of requests that wait.
pub fn set_open_device_requests(count: usize) {
    gauge!("holdfast_device_requests_open").set(count as f64);
}
