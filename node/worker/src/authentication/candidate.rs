//! What the password of a client is compared with.

use std::sync::Arc;

use holdfast_node_access::{FoundCredential, PasswordHash};

/// What a password is compared with.
#[derive(Debug)]
pub(super) enum Candidate {
    /// The hash of a user in the password file.
    File(Arc<PasswordHash>),
    /// A stored credential, and the hash of its password. `None`: SCRAM needs none.
    Credential(Box<FoundCredential>, Option<Arc<PasswordHash>>),
}

impl Candidate {
    pub(super) fn password(&self) -> Option<&Arc<PasswordHash>> {
        match self {
            Self::File(hash) => Some(hash),
            Self::Credential(_, hash) => hash.as_ref(),
        }
    }
}
