//! Results of the promises, as data and as text.

use serde::Serialize;

use holdfast_chaos_checkers::check::{self, PROMISES, Violation};
use holdfast_chaos_checkers::history::History;

/// Result of one promise.
#[derive(Clone, Debug, Serialize)]
pub struct PromiseResult {
    /// Name of the promise.
    pub name: &'static str,
    /// The promise in one sentence.
    pub says: &'static str,
    /// Whether the history was long enough to check it.
    pub judged: bool,
    /// Number of violations.
    pub violations: usize,
    /// Descriptions of the first violations.
    pub witnesses: Vec<String>,
}

/// Violations that are described, for each promise.
const WITNESSES_MAX: usize = 5;

/// Checks the promises that the history of real nodes can show.
pub(crate) fn evaluate(history: &History) -> Vec<PromiseResult> {
    let violations = check::all(history);
    let result = |promise: &check::Promise| {
        let mine: Vec<&Violation> = violations.iter().filter(|v| v.promise == promise.name).collect();
        let witnesses = mine.iter().take(WITNESSES_MAX).map(|violation| violation.witness.clone());
        PromiseResult {
            name: promise.name,
            says: promise.says,
            judged: promise.is_judged_by(history),
            violations: mine.len(),
            witnesses: witnesses.collect(),
        }
    };
    PROMISES.iter().filter(|promise| !check::SIMULATED_ONLY.contains(&promise.name)).map(result).collect()
}

/// One line per promise, followed by its violations.
pub(crate) fn lines(promises: &[PromiseResult]) -> String {
    let mut text = String::new();
    for result in promises {
        let how = match result.violations {
            0 if !result.judged => "not checked, because the storm ended early".to_owned(),
            0 => "kept".to_owned(),
            n => format!("BROKEN {n} times"),
        };
        text += &format!("  {:<28}{how}: {}\n", result.name, result.says);
        for witness in &result.witnesses {
            text += &format!("      {witness}\n");
        }
    }
    text
}
