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

    /// Whether all of these credentials have been looked up.
    pub(crate) fn knows(&self, ids: &[CredentialId]) -> bool {
        ids.iter().all(|id| self.looked_up.contains(id))
    }

    /// The first of these credentials that is disabled.
    pub(crate) fn first_of<'a>(&self, ids: &'a [CredentialId]) -> Option<&'a CredentialId> {
        ids.iter().find(|id| self.disabled.contains(id))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_access::Credential;

    use super::*;

    fn has_any(known: &DisabledCredentials, ids: &[CredentialId]) -> Option<bool> {
        known.knows(ids).then(|| known.first_of(ids).is_some())
    }

    #[test]
    fn a_user_that_is_disabled_during_the_attempt_counts_and_another_name_needs_a_look_up() {
        let ann = CredentialId::candidates(Some("ann"), "pump");
        let credential = Credential { disabled: true, ..Credential::default() };
        let disabled =
            FoundCredential { id: CredentialId::of_user("ann"), version: 2, created: 1, credential };
        let mut known = DisabledCredentials::default();
        assert_eq!(has_any(&known, &ann), None);
        known.note(ann.clone(), &[]);
        assert_eq!(has_any(&known, &ann), Some(false));
        known.follow(&disabled.id, Some(&disabled));
        assert_eq!(has_any(&known, &ann), Some(true));
        assert_eq!(has_any(&known, &CredentialId::candidates(None, "pump")), Some(false));
        assert_eq!(has_any(&known, &CredentialId::candidates(Some("bob"), "pump")), None);
        known.follow(&disabled.id, None);
        assert_eq!(has_any(&known, &ann), Some(false));
    }
}
