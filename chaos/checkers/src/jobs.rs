//! The promise of a work queue whose members hang, crash and refuse: each acknowledged job is done, or is a dead letter.

use std::collections::BTreeSet;

/// What has become of the jobs, by their numbers.
#[derive(Debug, Default)]
pub struct JobLedger {
    /// The broker has acknowledged them.
    pub acked: BTreeSet<u64>,
    /// A member has finished them.
    pub done: BTreeSet<u64>,
    /// A subscriber has got their dead letters.
    pub dead_letters: BTreeSet<u64>,
}

impl JobLedger {
    /// The acknowledged jobs without a result.
    pub fn unsettled(&self) -> Vec<u64> {
        self.acked
            .iter()
            .copied()
            .filter(|job| !self.done.contains(job) && !self.dead_letters.contains(job))
            .collect()
    }

    /// Describes the violation of the promise, if there is one.
    pub fn violation(&self) -> Option<String> {
        let unsettled = self.unsettled();
        let first = unsettled.first()?;
        Some(format!(
            "done_or_dead_letter: {} acknowledged jobs are neither done nor dead letters, the first is {first}",
            unsettled.len()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_that_is_neither_done_nor_a_dead_letter_is_a_violation() {
        let mut ledger = JobLedger { acked: [1, 2, 3].into(), done: [1, 4].into(), dead_letters: [2].into() };
        assert!(ledger.violation().unwrap().ends_with("the first is 3"));
        ledger.dead_letters.insert(3);
        assert_eq!(ledger.violation(), None);
    }
}
