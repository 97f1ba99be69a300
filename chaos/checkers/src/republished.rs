//! The promise of a republish integration: each output of a stored message is published exactly once.

use std::collections::{BTreeMap, BTreeSet};

/// Outputs of each source message.
pub const OUTPUTS: u64 = 3;

/// What has become of the source messages, by their numbers. None of them was sent twice.
#[derive(Debug, Default)]
pub struct OutputLedger {
    /// The broker has acknowledged them.
    pub acked: BTreeSet<u64>,
    /// How often a subscriber with QoS 2 got each output. Those of source `n` have the numbers from `n * OUTPUTS`.
    pub received: BTreeMap<u64, u32>,
}

impl OutputLedger {
    /// The outputs that have not arrived. One output proves that its source was stored, even without an acknowledgement.
    pub fn missing(&self) -> BTreeSet<u64> {
        let stored = self.received.keys().map(|output| output / OUTPUTS).chain(self.acked.iter().copied());
        let expected = stored.flat_map(|source| source * OUTPUTS..(source + 1) * OUTPUTS);
        expected.filter(|output| !self.received.contains_key(output)).collect()
    }

    /// Describes the violation of the promise, if there is one.
    pub fn violation(&self) -> Option<String> {
        let missing = self.missing();
        let repeated: BTreeSet<u64> =
            self.received.iter().filter(|(_, times)| **times > 1).map(|(output, _)| *output).collect();
        let first = missing.union(&repeated).next()?;
        Some(format!(
            "republished_once: {} outputs are missing and {} are repeated, the first is {first}",
            missing.len(),
            repeated.len()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_repeated_output_is_a_violation() {
        let mut ledger = OutputLedger { acked: [0].into(), received: [(4, 1)].into() };
        assert!(ledger.violation().unwrap().contains("5 outputs are missing and 0"));
        ledger.received.extend((0..6).map(|output| (output, 1)));
        assert_eq!(ledger.violation(), None);
        ledger.received.insert(2, 2);
        assert!(ledger.violation().unwrap().ends_with("1 are repeated, the first is 2"));
    }
}
