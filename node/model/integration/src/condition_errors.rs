//! The messages for which `when` has no result, and whether an operator has to look at them. Times are in ms since 1970.

use serde::{Deserialize, Serialize};

use crate::failure::Failure;

/// Errors from which they need attention: among the last 32 messages, or over a longer time.
const ERRORS_MIN: u32 = 10;
/// Time without an error that ends a series.
const PAUSE_MAX: u64 = 3_600_000;
/// Duration from which a series needs attention although most messages have a result.
const DURATION_MIN: u64 = 60_000;
/// Time for which such a series does so after its last error.
const RARE_AGE_MAX: u64 = 300_000;

/// The errors of one integration on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ConditionErrors {
    /// All of them since the node started.
    pub count: u64,
    #[serde(skip)]
    series: Option<Series>,
}

/// Errors without a long pause.
#[derive(Clone, Debug, Default)]
struct Series {
    errors: u64,
    /// A bit for each of the last messages, set if it had an error.
    recent: u32,
    first: u64,
    last: u64,
    last_reason: String,
}

impl ConditionErrors {
    pub(crate) fn record(&mut self, error: Option<&Failure>, now: u64) {
        self.series.take_if(|series| now.saturating_sub(series.last) >= PAUSE_MAX);
        self.series.iter_mut().for_each(|series| series.recent <<= 1);
        let Some(error) = error else { return };
        self.count += 1;
        let series = self.series.get_or_insert_with(|| Series { first: now, ..Series::default() });
        series.errors += 1;
        series.recent |= 1;
        series.last = now;
        series.last_reason.clone_from(&error.reason);
    }

    /// Forgets the last errors, because the condition may be another one now.
    pub fn end_series(&mut self) {
        self.series = None;
    }

    /// A sentence for the operator, if the errors persist.
    pub fn finding(&self, now: u64) -> Option<String> {
        let series = self.series.as_ref().filter(|series| series.errors >= ERRORS_MIN.into())?;
        let age = now.saturating_sub(series.last);
        let is_frequent = series.recent.count_ones() >= ERRORS_MIN && age < PAUSE_MAX;
        let is_lasting = series.last.saturating_sub(series.first) >= DURATION_MIN && age < RARE_AGE_MAX;
        (is_frequent || is_lasting)
            .then(|| format!("{} errors so far; the last: {}", series.errors, series.last_reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_need_attention_while_they_are_frequent_or_last() {
        let failure = Failure::refused("no number");
        let mut errors = ConditionErrors::default();
        (0..9).for_each(|_| errors.record(Some(&failure), 0));
        assert_eq!(errors.finding(0), None);
        errors.record(Some(&failure), 0);
        assert_eq!(errors.finding(0).as_deref(), Some("10 errors so far; the last: no number"));
        assert_eq!(errors.finding(PAUSE_MAX), None);

        (0..32).for_each(|_| errors.record(None, 1));
        assert_eq!(errors.finding(1), None, "the device is repaired");

        errors.record(Some(&failure), DURATION_MIN);
        (0..1_000).for_each(|_| errors.record(None, DURATION_MIN));
        assert!(errors.finding(DURATION_MIN).is_some(), "one device of many keeps failing");
        assert_eq!(errors.finding(DURATION_MIN + RARE_AGE_MAX), None);
        assert_eq!(errors.count, 11);
    }
}
