//! Secrets of providers: files in a directory of the node. The cluster stores only their names.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, Hash};

use foldhash::fast::FixedState;
use holdfast_node_base::{pem, text};

/// The secrets of a node, by the names of their files. Its `Debug` output contains only names.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets {
    files: BTreeMap<Box<str>, Box<[u8]>>,
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.files.keys()).finish()
    }
}

impl Secrets {
    /// Secrets from files: name and content. A byte order mark and a last line break are not part of the secret.
    pub fn new(files: impl Iterator<Item = (String, Vec<u8>)>) -> Self {
        let trimmed = files.map(|(name, content)| {
            let mut content = text::without_mark(content);
            while !pem::is_der(&content) && content.last().is_some_and(|last| matches!(last, b'\n' | b'\r')) {
                content.pop();
            }
            (name.into(), content.into())
        });
        Self { files: trimmed.collect() }
    }

    /// The secret in the file with this name.
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.files.get(name).map(|content| &**content).filter(|content| !content.is_empty())
    }

    /// Differs after a change of this secret; 0 if it does not exist. It is no proof of the secret, and leaves the process
    /// nowhere.
    pub(super) fn digest_of(&self, name: &str) -> u64 {
        self.get(name).map_or(0, hash)
    }
}

/// A key that all nodes of a cluster have, and nobody else.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ClusterSecret(Box<[u8]>);

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret(***)")
    }
}

impl ClusterSecret {
    /// The key with these bytes.
    pub fn new(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    /// Its bytes.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

fn hash(value: impl Hash) -> u64 {
    FixedState::default().hash_one(value)
}
