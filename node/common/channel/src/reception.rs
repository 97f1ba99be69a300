//! Which of the records that match a filter a receiver gets. It has the rules of delivery, for the counts of what waits.

use holdfast_codec::Qos;
use holdfast_node_base::cluster_time;
use holdfast_node_base::message::Record;
use serde::{Deserialize, Serialize};

/// What decides beside the topic whether a receiver gets a record. The default takes every message that a client has published.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reception {
    /// Whether it gets the copies of QoS 0 messages, as integrations and views do.
    pub with_copies: bool,
    /// Its client id or `$share/name/filter`. Imported messages and retried dead letters are queued for that name alone.
    pub name: Option<String>,
    /// Its own hash, with No Local.
    pub except_publisher: Option<u64>,
    /// Group time at which it would get them, ms. `None`: it also gets expired messages.
    pub unexpired_at: Option<u64>,
}

impl Reception {
    /// That of a session or a shared subscription, if it read now.
    pub fn of_receiver(name: &str) -> Self {
        Self {
            name: Some(name.to_owned()),
            unexpired_at: Some(cluster_time::group_time()),
            ..Self::default()
        }
    }

    /// Whether a record is of a kind that the receiver reads.
    pub fn reads(&self, record: &Record<'_>) -> bool {
        let extension = record.extension;
        if !extension.is_queued() {
            return self.with_copies || !record.is_copy();
        }
        self.name.is_some() && extension.retried_share().or(extension.client_id()) == self.name.as_deref()
    }

    /// Whether it gets a record that was stored at this group time. `misses_qos0`: it was absent then.
    pub fn gets(&self, record: &Record<'_>, stamp: u64, misses_qos0: bool) -> bool {
        let is_missed = misses_qos0 && record.qos == Qos::AtMostOnce;
        let is_local = self.except_publisher.is_some_and(|publisher| record.is_local_to(publisher));
        let has_expired = self.unexpired_at.is_some_and(|now| record.expiry_left(stamp, now).is_none());
        self.reads(record) && !is_missed && !is_local && !has_expired
    }
}
