//! Names of the credentials that were changed or deleted last. Nodes with clients ask for them. They are not stored.

use std::collections::VecDeque;

/// Names that a group keeps: more than an import replaces in a few seconds.
const NAMES_MAX: usize = 65_536;

/// Replaced credentials, the oldest first.
#[derive(Debug, Default)]
pub(super) struct ReplacedCredentials {
    /// Version of the operation, and name of the row.
    names: VecDeque<(u64, Box<str>)>,
    /// No operation above this version is missing.
    complete_after: u64,
}

impl ReplacedCredentials {
    pub(super) fn push(&mut self, version: u64, name: &str) {
        if self.names.len() == NAMES_MAX
            && let Some((oldest, _)) = self.names.pop_front()
        {
            self.missed(oldest);
        }
        self.names.push_back((version, name.into()));
    }

    /// Notes that the names of an operation are unknown.
    pub(super) fn missed(&mut self, version: u64) {
        self.complete_after = self.complete_after.max(version);
    }

    /// The names above a version. `None`: some are unknown.
    pub(super) fn after(&self, version: u64) -> Option<impl Iterator<Item = (u64, &str)>> {
        let later = self.names.range(self.names.partition_point(|(one, _)| *one <= version)..);
        (version >= self.complete_after).then(|| later.map(|(version, name)| (*version, &**name)))
    }
}
