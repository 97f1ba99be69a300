//! Client ids of sessions by their hashes. A record has only the hash of its publisher.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::meta::ClusterKey;

/// The index of one session group. It is in memory only, and empty until it has the key of the cluster.
#[derive(Debug, Default)]
pub(super) struct PublisherIndex {
    key: Option<ClusterKey>,
    client_ids: BTreeMap<u64, Arc<str>>,
}

impl PublisherIndex {
    /// Builds the index of these client ids, unless it exists.
    pub(super) fn build<'a>(&mut self, key: &ClusterKey, client_ids: impl Iterator<Item = &'a Arc<str>>) {
        if self.key.replace(key.clone()).is_none() {
            self.client_ids = client_ids.map(|id| (key.publisher(id), Arc::clone(id))).collect();
        }
    }

    pub(super) fn insert(&mut self, client_id: Arc<str>) {
        if let Some(key) = &self.key {
            self.client_ids.entry(key.publisher(&client_id)).or_insert(client_id);
        }
    }

    pub(super) fn remove(&mut self, client_id: &str) {
        if let Some(key) = &self.key {
            self.client_ids.remove(&key.publisher(client_id));
        }
    }

    pub(super) fn get(&self, hash: u64) -> Option<&str> {
        self.client_ids.get(&hash).map(AsRef::as_ref)
    }
}
