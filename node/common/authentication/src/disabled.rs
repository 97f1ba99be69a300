//! Which stored credentials with the names of a client are disabled. Such a client is refused, whoever else knows it.

use holdfast_node_access::{CredentialId, FoundCredential};

/// What the look-ups of one attempt have shown.
#[derive(Debug, Default)]
pub(crate) struct DisabledCredentials {
    looked_up: Vec<CredentialId>,
    disabled: Vec<CredentialId>,
}

impl DisabledCredentials {
    /// Notes the result of a look-up. `found` are those of the `ids` that exist.
    pub(crate) fn note(&mut self, ids: Vec<CredentialId>, found: &[FoundCredential]) {
        self.looked_up.extend(ids);
        found.iter().for_each(|found| self.follow(&found.id, Some(found)));
    }

    /// Follows a credential that has changed since its look-up.
    pub(crate) fn follow(&mut self, id: &CredentialId, now: Option<&FoundCredential>) {
        self.disabled.retain(|other| other != id);
        if self.looked_up.contains(id) && now.is_some_and(|now| now.credential.disabled) {
            self.disabled.push(id.clone());
        }
    }

    /// Whether one of these credentials is disabled. `None`: they have to be looked up first.
    pub(crate) fn has_any(&self, ids: &[CredentialId]) -> Option<bool> {
        let are_known = ids.iter().all(|id| self.looked_up.contains(id));
        are_known.then(|| ids.iter().any(|id| self.disabled.contains(id)))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_access::Credential;

    use super::*;

    #[test]
    fn a_user_that_is_disabled_during_the_attempt_counts_and_another_name_needs_a_look_up() {
        let ann = CredentialId::candidates(Some("ann"), "pump");
        let credential = Credential { disabled: true, ..Credential::default() };
        let disabled =
            FoundCredential { id: CredentialId::of_user("ann"), version: 2, created: 1, credential };
        let mut known = DisabledCredentials::default();
        assert_eq!(known.has_any(&ann), None);
        known.note(ann.clone(), &[]);
        assert_eq!(known.has_any(&ann), Some(false));
        known.follow(&disabled.id, Some(&disabled));
        assert_eq!(known.has_any(&ann), Some(true));
        assert_eq!(known.has_any(&CredentialId::candidates(None, "pump")), Some(false));
        assert_eq!(known.has_any(&CredentialId::candidates(Some("bob"), "pump")), None);
        known.follow(&disabled.id, None);
        assert_eq!(known.has_any(&ann), Some(false));
    }
}
