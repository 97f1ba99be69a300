//! Limits the audit records of refused sign-ons, so that people without a role cannot push out those of administrators.

use std::collections::BTreeMap;

use super::journal::HOUR;

/// Records of one node in an hour. Further refusals are only in the log.
const RECORDS_MAX: usize = 10;

/// The identities that got a record in the last hour, with its time in ms since 1970.
#[derive(Debug, Default)]
pub(crate) struct RefusedLogins(BTreeMap<String, u64>);

impl RefusedLogins {
    /// Whether this refusal gets a record.
    pub(crate) fn admit(&mut self, identity: &str, now: u64) -> bool {
        self.0.retain(|_, time| *time + HOUR > now);
        let is_admitted = self.0.len() < RECORDS_MAX && !self.0.contains_key(identity);
        if is_admitted {
            self.0.insert(identity.to_owned(), now);
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_has_one_record_for_each_of_a_few_people() {
        let mut logins = RefusedLogins::default();
        assert!(logins.admit("ann", 0) && !logins.admit("ann", 1));
        assert_eq!((0..99).filter(|number| logins.admit(&number.to_string(), 2)).count(), RECORDS_MAX - 1);
        assert!(logins.admit("ann", HOUR));
    }
}
