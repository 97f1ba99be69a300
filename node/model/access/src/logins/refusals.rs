//! Clients that were refused, for operators.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use foldhash::fast::RandomState;

use crate::refusal_cause::{RefusalCause, RefusalCode};

/// Clients that are remembered.
const CLIENTS_MAX: usize = 10_000;
/// Bytes of a name that are kept. Names of strangers can be long.
const NAME_BYTES_MAX: usize = 256;

/// The result for a message that was dropped. Its client is connected, and has one row for each cause.
pub const DROPPED: &str = "dropped";

/// A client that was refused.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RefusedClient {
    /// Client Identifier.
    pub client_id: String,
    /// User name.
    pub user: Option<String>,
    /// Its address.
    pub address: IpAddr,
}

/// What one provider has said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderReason {
    /// Name of the provider.
    pub provider: String,
    /// `failure`, `skipped` or `unavailable`.
    pub result: &'static str,
    /// The reason.
    pub reason: String,
    /// Its code. `None`: the row is a note of a drop, or an earlier release has saved it.
    pub cause: Option<Box<RefusalCause>>,
}

impl ProviderReason {
    /// A refusal by a part of the node that is no provider, such as `tls` or `limits`.
    pub fn failure(part: &str, cause: impl Into<RefusalCause>, reason: impl Into<String>) -> Self {
        let cause = Some(Box::new(cause.into()));
        Self { provider: part.to_owned(), result: "failure", reason: reason.into(), cause }
    }

    /// The same for what explains a refusal only if no provider has a better reason.
    pub fn skipped(part: &str, cause: impl Into<RefusalCause>, reason: impl Into<String>) -> Self {
        Self { result: "skipped", ..Self::failure(part, cause, reason) }
    }

    /// A refusal by a limit, which the setting with this key changes.
    pub fn limit(key: &str, reason: impl Into<String>) -> Self {
        Self::failure("limits", RefusalCause::setting(key), reason)
    }

    /// A refusal because the node has no time or no room for the client now.
    pub fn busy(reason: impl Into<String>) -> Self {
        Self::failure("limits", RefusalCode::NodeBusy, reason)
    }

    /// A refusal by a block.
    pub fn blocked(block: RefusalCause) -> Self {
        Self::failure("access", block, "it is blocked")
    }

    /// The code of its cause.
    pub fn code(&self) -> Option<RefusalCode> {
        self.cause.as_ref().map(|cause| cause.code)
    }
}

/// A client that was refused once or more often.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The client.
    pub client: RefusedClient,
    /// What the providers have said the last time.
    pub reasons: Vec<ProviderReason>,
    /// How often it was refused.
    pub count: u64,
    /// Wall time of the first refusal, ms since 1970.
    pub first: u64,
    /// Wall time of the last refusal, ms since 1970.
    pub last: u64,
}

impl Refusal {
    /// Index of the reason that explains it best: one that has ended the attempt, or else the most specific one.
    pub fn deciding(&self) -> Option<usize> {
        let with_cause = self.reasons.iter().enumerate().filter(|(_, said)| said.cause.is_some());
        with_cause.min_by_key(|(_, said)| (said.result != "failure", said.code())).map(|(index, _)| index)
    }
}

/// The refused clients of a node.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// By number of the last refusal.
    rows: BTreeMap<u64, Refusal>,
    numbers: HashMap<RowKey, u64, RandomState>,
    last_number: u64,
}

impl Refusals {
    pub(super) fn add(&mut self, mut client: RefusedClient, reasons: Vec<ProviderReason>, now: u64) {
        shorten(&mut client.client_id);
        client.user.as_mut().map(shorten);
        self.last_number += 1;
        let before = self.numbers.insert(row_key(&client, &reasons), self.last_number);
        let before = before.and_then(|number| self.rows.remove(&number));
        let (count, first) = before.map_or((0, now), |before| (before.count, before.first));
        self.rows.insert(self.last_number, Refusal { client, reasons, count: count + 1, first, last: now });
        if self.rows.len() > CLIENTS_MAX
            && let Some((_, oldest)) = self.rows.pop_first()
        {
            self.numbers.remove(&row_key(&oldest.client, &oldest.reasons));
        }
    }

    /// Puts rows of an earlier process before those of this one. They are in the order of time, and replace each other.
    pub(super) fn restore(&mut self, earlier: Vec<Refusal>) {
        let own = std::mem::take(self).rows.into_values().map(|row| (row, true));
        for (Refusal { client, reasons, count, first, last }, adds) in
            earlier.into_iter().map(|row| (row, false)).chain(own)
        {
            self.add(client, reasons, last);
            let row = self.rows.get_mut(&self.last_number).expect("just added");
            (row.count, row.first) = (if adds { row.count - 1 + count } else { count }, row.first.min(first));
        }
    }

    /// The rows that have changed after a time, the last one first.
    pub(super) fn since(&self, time: u64) -> impl Iterator<Item = &Refusal> {
        self.rows.values().rev().take_while(move |row| row.last > time)
    }

    pub(super) fn list(&self) -> Vec<Refusal> {
        self.rows.values().rev().cloned().collect()
    }

    pub(super) fn clear(&mut self) {
        self.rows.clear();
        self.numbers.clear();
    }
}

/// Clients without a client id, such as those that fail in TLS, are told apart by their reason.
type RowKey = (RefusedClient, Option<String>);

fn row_key(client: &RefusedClient, reasons: &[ProviderReason]) -> RowKey {
    let part = reasons.first().and_then(|said| {
        if said.result == DROPPED {
            Some(&said.provider)
        } else {
            client.client_id.is_empty().then_some(&said.reason)
        }
    });
    (client.clone(), part.cloned())
}

fn shorten(name: &mut String) {
    name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(id: &str) -> RefusedClient {
        RefusedClient {
            client_id: id.to_owned(),
            user: Some("ann".to_owned()),
            address: IpAddr::from([127, 0, 0, 1]),
        }
    }

    #[test]
    fn a_failure_decides_and_otherwise_the_most_specific_reason() {
        let deciding =
            |reasons| Refusal { client: client("pump"), reasons, count: 1, first: 0, last: 0 }.deciding();
        let skipped = |code| ProviderReason::skipped("any", code, "");
        let denied = ProviderReason::failure("service", RefusalCode::ProviderRefused, "");
        assert_eq!(
            deciding(vec![skipped(RefusalCode::NoCredentials), skipped(RefusalCode::UnknownUser)]),
            Some(1)
        );
        assert_eq!(
            deciding(vec![skipped(RefusalCode::TokenRefused), skipped(RefusalCode::WrongPassword)]),
            Some(0)
        );
        assert_eq!(deciding(vec![skipped(RefusalCode::WrongPassword), denied]), Some(1));
    }

    #[test]
    fn refusals_of_a_client_are_counted_and_the_oldest_client_gives_way() {
        let mut refusals = Refusals::default();
        let reason = |text: &str| vec![ProviderReason::skipped("basic", RefusalCode::WrongPassword, text)];
        refusals.add(client("pump"), reason("early"), 5);
        refusals.add(client("valve"), Vec::new(), 6);
        refusals.add(client("pump"), reason("late"), 7);
        let list = refusals.list();
        assert_eq!(list.len(), 2);
        let expected =
            Refusal { client: client("pump"), reasons: reason("late"), count: 2, first: 5, last: 7 };
        assert_eq!(list[0], expected);
        for number in 0..CLIENTS_MAX - 1 {
            refusals.add(client(&number.to_string()), Vec::new(), 8);
        }
        let list = refusals.list();
        assert_eq!((list.len(), refusals.numbers.len()), (CLIENTS_MAX, CLIENTS_MAX));
        assert!(list.iter().all(|refusal| refusal.client.client_id != "valve"));
        refusals.add(client(&"\u{e9}".repeat(1_000)), Vec::new(), 9);
        assert_eq!(refusals.list()[0].client.client_id.len(), NAME_BYTES_MAX);
        refusals.clear();
        assert!(refusals.list().is_empty() && refusals.numbers.is_empty());
    }
}
