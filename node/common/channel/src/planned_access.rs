//! A change of access that is only planned, and the question what it would do to the connections of a thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_node_access::{
    Action, Credential, CredentialId, Grant, Policy, Principal, Rights, SecurityContext,
};
use serde::{Deserialize, Serialize};

use crate::tally::Tally;

/// The planned changes of the credentials within a range of row names. A large plan is cut into such ranges, and each
/// connection belongs to one of them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PlannedCredentials {
    /// The new roles and rules by row name; `None`: the connections of the credential end.
    pub changed: BTreeMap<String, Option<Credential>>,
    /// Those of them that get disabled. That also ends the connections of their user names that others have admitted.
    #[serde(default)]
    pub disabled: BTreeSet<String>,
    /// The range begins after this name. `None`: it is the first one, which also has the clients without a name.
    pub after: Option<String>,
    /// The last name of the range; `None`: it is the last one.
    pub through: Option<String>,
}

/// Asks each worker and the Kafka thread how many of their connections a change of access would close or restrict.
#[derive(Debug)]
pub struct CountClosed {
    /// The policy after the change.
    pub policy: Arc<Policy>,
    /// The credentials that it changes.
    pub credentials: PlannedCredentials,
    /// Gets [`HarmedConnections::counts`] of each thread.
    pub tally: Tally,
}

/// Connections that a change of access would harm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HarmedConnections {
    /// Those that it closes.
    pub closed: u64,
    /// Those that stay, and lose a permission that they use.
    pub restricted: u64,
}

impl HarmedConnections {
    /// Both numbers, for a tally.
    pub fn counts(self) -> [u64; 2] {
        [self.closed, self.restricted]
    }
}

/// An admitted client, as the thread with its connection knows it.
#[derive(Clone, Copy, Debug)]
pub struct ConnectedClient<'a> {
    /// `None`: no access control is configured yet.
    pub rights: Option<&'a SecurityContext>,
    /// Client Identifier.
    pub client_id: &'a Arc<str>,
    /// Number of its listener.
    pub listener: usize,
    /// Whether a block of the planned policy names it.
    pub is_blocked: bool,
}

impl CountClosed {
    /// Adds one client to `harmed`. `filters` are those that it reads, each with whether it needs all of its messages.
    pub fn count<'a>(
        &self,
        client: ConnectedClient<'_>,
        mut filters: impl Iterator<Item = (&'a str, bool)>,
        harmed: &mut HarmedConnections,
    ) {
        let credential = client.rights.and_then(|rights| rights.principal().credential());
        let row_name = credential.map(|id| id.row_name());
        let user = client.rights.and_then(|rights| rights.principal().user.as_deref());
        let row_of_user = user.map(|user| CredentialId::of_user(user).row_name());
        if !self.credentials.includes(row_name.as_deref().or(row_of_user.as_deref())) {
            return;
        }
        let is_disabled = row_of_user.is_some_and(|name| self.credentials.disabled.contains(&name));
        let Some(after) = self.rights_after(client, row_name.as_deref()).filter(|_| !is_disabled) else {
            harmed.closed += 1;
            return;
        };
        let last_topic = client.rights.and_then(SecurityContext::last_allowed_topic);
        let loses_topic = last_topic.is_some_and(|topic| !after.decide(Action::Publish, topic));
        let loses_filter =
            filters.any(|(filter, is_shared)| loses_messages(client.rights, &after, filter, is_shared));
        harmed.restricted += u64::from(loses_topic || loses_filter);
    }

    /// `None`: the connection would be closed.
    fn rights_after(&self, client: ConnectedClient<'_>, row_name: Option<&str>) -> Option<SecurityContext> {
        if client.is_blocked {
            return None;
        }
        let mut principal = match client.rights {
            Some(rights) => rights.principal().clone(),
            None => Principal::anonymous(Arc::clone(client.client_id)),
        };
        if let Some(changed) = row_name.and_then(|name| self.credentials.changed.get(name)) {
            principal.rights = Rights::of(changed.as_ref()?);
        }
        let after = SecurityContext::new(self.policy.of_listener(client.listener), principal).ok()?;
        (after.mount_point() == client.rights.and_then(SecurityContext::mount_point)).then_some(after)
    }
}

impl PlannedCredentials {
    /// Whether a client with this credential, or with none, belongs to the range.
    fn includes(&self, row_name: Option<&str>) -> bool {
        let Some(name) = row_name else { return self.after.is_none() };
        self.after.as_deref().is_none_or(|after| name > after)
            && self.through.as_deref().is_none_or(|through| name <= through)
    }
}

/// Whether a subscription gets a lower grant. `before` is `None` without access control.
pub fn loses_messages(
    before: Option<&SecurityContext>,
    after: &SecurityContext,
    filter: &str,
    is_shared: bool,
) -> bool {
    let granted = before.map_or(Grant::Full, |before| before.may_subscribe(filter, is_shared));
    matches!(
        (granted, after.may_subscribe(filter, is_shared)),
        (Grant::Full, Grant::PerMessage | Grant::Refused) | (Grant::PerMessage, Grant::Refused)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_belongs_to_exactly_one_range() {
        let bounds = [None, Some("b"), Some("d"), None].map(|bound| bound.map(str::to_owned));
        let range = |pair: &[Option<String>]| PlannedCredentials {
            after: pair[0].clone(),
            through: pair[1].clone(),
            ..PlannedCredentials::default()
        };
        let ranges: Vec<_> = bounds.windows(2).map(range).collect();
        for name in [None, Some("a"), Some("b"), Some("c"), Some("d"), Some("e")] {
            assert_eq!(ranges.iter().filter(|range| range.includes(name)).count(), 1, "{name:?}");
        }
    }
}
