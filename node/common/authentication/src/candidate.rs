//! What the password of a client is compared with, and who the client is then.

use std::sync::Arc;

use aws_lc_rs::hmac;
use holdfast_node_access::PasswordHash;
use holdfast_node_access::logins::{DIGEST_BYTES, Digest};
use holdfast_node_access::{
    CredentialId, CredentialProof, FoundCredential, Policy, Principal, Proof, Provider,
};
use holdfast_node_channel::Secret;

use crate::step::Login;

/// What a password is compared with.
#[derive(Debug)]
pub(crate) enum Candidate {
    /// The hash of a user in the password file.
    File(Arc<PasswordHash>),
    /// A stored credential, and the hash of its password. `None`: it is for SCRAM, or has none.
    Credential(Box<FoundCredential>, Option<Arc<PasswordHash>>),
}

impl Candidate {
    pub(crate) fn password(&self) -> Option<&Arc<PasswordHash>> {
        match self {
            Self::File(hash) => Some(hash),
            Self::Credential(_, hash) => hash.as_ref(),
        }
    }

    /// Whose secret it is. A user of the password file counts as the stored user of that name.
    pub(crate) fn id(&self, login: &Login) -> CredentialId {
        match self {
            Self::File(_) => CredentialId { user: login.user.clone(), client_id: None },
            Self::Credential(found, _) => found.id.clone(),
        }
    }

    pub(crate) fn with_password(found: FoundCredential) -> Option<Self> {
        let hash = Arc::new(found.password()?);
        Some(Self::Credential(Box::new(found), Some(hash)))
    }

    pub(crate) fn admits(&self, login: &Login) -> bool {
        match self {
            Self::File(_) => true,
            Self::Credential(found, _) => found.admits(&login.client_id),
        }
    }

    /// The request to replace a weak hash, which has verified the password of this client.
    pub(crate) fn rehash(&self, login: &Login) -> Option<Secret> {
        match self {
            Self::Credential(found, Some(hash))
                if hash.is_weak() && found.password().as_ref() == Some(hash) =>
            {
                Some(Secret::Rehash(found.clone(), login.password.clone()?))
            }
            _ => None,
        }
    }

    /// The client that it has admitted.
    pub(crate) fn into_principal(self, login: &Login) -> Principal {
        let by = match (&login.scram, self.password()) {
            (Some(scram), _) => CredentialProof::Scram(scram.mechanism()),
            (None, Some(_)) => CredentialProof::Password,
            (None, None) => CredentialProof::Name,
        };
        let client_id = Arc::clone(&login.client_id);
        match self {
            Self::File(hash) => {
                Principal::of_file(login.user.as_deref().unwrap_or_default(), client_id, hash)
            }
            Self::Credential(found, _) => Principal::of_credential(&found, client_id, by),
        }
    }
}

/// Digest of a password with what verifies it: the candidate, or else the provider.
pub(crate) fn secret_digest(
    policy: &Policy,
    login: &Login,
    candidate: Option<&Candidate>,
    provider: Option<&Arc<Provider>>,
) -> Option<Digest> {
    let Login { client_id, user, password, scram: None, .. } = login else { return None };
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, policy.secret().bytes()));
    let mut add = |part: &[u8]| {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    };
    match candidate {
        Some(Candidate::File(hash)) => add(hash.to_text().as_bytes()),
        Some(Candidate::Credential(found, _)) => {
            add(found.id.subject(found.created).as_bytes());
            add(&found.credential.secret_changed.to_be_bytes());
            add(found.credential.password.as_deref().unwrap_or_default().as_bytes());
        }
        None => {
            let provider = provider?;
            add(provider.name().as_bytes());
            add(&provider.edition().to_be_bytes());
            add(client_id.as_bytes());
        }
    }
    add(user.as_deref().unwrap_or_default().as_bytes());
    // No hash accepts an empty password, but a node of an earlier version may have announced one as verified.
    add(password.as_deref().filter(|password| candidate.is_none() || !password.is_empty())?);
    context.sign().as_ref().first_chunk::<DIGEST_BYTES>().copied()
}

impl Login {
    /// The client whose user name is the Common Name of its certificate.
    pub(crate) fn certificate_user(&self) -> Option<Principal> {
        let user = self
            .certificate
            .as_ref()?
            .names
            .first()?
            .clone()
            .filter(|name| !name.is_empty() && !name.contains('\0') && self.scram.is_none())?;
        Some(Principal {
            common_name: Some(user.clone()),
            user: Some(user),
            proof: Proof::Certificate,
            ..Principal::anonymous(Arc::clone(&self.client_id))
        })
    }
}
