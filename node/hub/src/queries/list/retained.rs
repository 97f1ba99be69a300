//! Retained messages in the order of their topics. A page begins at its key, which need not be a topic.

use bytes::Bytes;
use holdfast_node_api::answer::{Payload, Retained, Time};
use holdfast_node_api::page::{Page, PageQuery};
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{IndexHit, RetainedHit};
use holdfast_node_state::partition::Bounds;
use tokio::sync::oneshot;

use super::merge::items_per_group;
use crate::Hub;
use crate::delivery::retained_reads::{RetainedQuery, locate};
use crate::groups::table::Groups;
use crate::peers::leader_queries::{QueryKind, ask_all};
use crate::sessions::session_questions::{ANSWER_MAX, looks_per_group};

/// Bytes of messages that all partitions together send for one answer, beside the message at the key.
const BYTES_MAX: usize = 1 << 20;

/// Asks a partition for its part of a page.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ListRetained {
    /// Topic Filter.
    #[prost(string, tag = "1")]
    filter: String,
    /// Key at which the page begins.
    #[prost(string, tag = "2")]
    from: String,
    #[prost(uint64, tag = "3")]
    items_max: u64,
    #[prost(uint64, tag = "4")]
    bytes_max: u64,
}

/// Answer to [`ListRetained`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RetainedList {
    #[prost(message, repeated, tag = "1")]
    items: Vec<StampedRecord>,
    /// Key at which the list of this partition continues.
    #[prost(string, optional, tag = "2")]
    next: Option<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct StampedRecord {
    /// Group time of the publish, ms.
    #[prost(uint64, tag = "1")]
    stamp: u64,
    #[prost(bytes = "bytes", tag = "2")]
    record: Bytes,
}

impl QueryKind for ListRetained {
    const NUMBER: u32 = 93;
    type Reply = RetainedList;
}

impl RetainedQuery for ListRetained {
    fn scan(
        &self,
        partition: Partition,
        groups: &Groups,
        now: u64,
        led_partitions: usize,
    ) -> (Vec<IndexHit>, Option<String>) {
        let bounds = Bounds {
            hits_max: (self.items_max as usize).saturating_add(1),
            looked_max: looks_per_group(led_partitions),
            below: u64::MAX,
            now,
        };
        let found = groups.machines.partitions[partition.index()].scan(&self.filter, &self.from, bounds);
        let (mut items, mut bytes) = (Vec::new(), 0);
        for hit in found.hits {
            // The message at the key is sent whatever its size, so that the list advances.
            bytes += if hit.topic == self.from { 0 } else { u64::from(hit.retained.version().bytes) };
            if items.len() as u64 == self.items_max || bytes > self.bytes_max {
                return (items, Some(hit.topic.to_owned()));
            }
            items.push(locate(partition, &hit, hit.retained.offset, None));
        }
        (items, found.next)
    }

    fn reply(hits: Vec<RetainedHit>, next: Option<String>) -> RetainedList {
        let item = |RetainedHit { stamp, record, .. }| StampedRecord { stamp, record };
        RetainedList { items: hits.into_iter().map(item).collect(), next }
    }
}

/// Gives `then` those of the topics that have no retained message; all of them if a leader does not answer.
pub(crate) fn find_missing(
    hub: &mut Hub,
    mut topics: Vec<String>,
    then: impl FnOnce(&mut Hub, Vec<String>) + Send + 'static,
) {
    topics.retain(|topic| hub.groups.retains(topic) != Some(true));
    if topics.is_empty() {
        return then(hub, topics);
    }
    // A page without room for an item continues at its first topic, and needs no disk.
    let query = |topic: &String| ListRetained {
        filter: topic.clone(),
        from: topic.clone(),
        items_max: 0,
        bytes_max: 0,
    };
    let queries =
        topics.iter().map(|topic| (hub.groups.route.partition(topic).group(), query(topic))).collect();
    ask_all(hub, queries, ANSWER_MAX, |hub, lists: Option<Vec<RetainedList>>| {
        let mut lists = lists.into_iter().flatten();
        topics.retain(|topic| lists.next().is_none_or(|list| list.next.as_ref() != Some(topic)));
        then(hub, topics);
    });
}

/// Gathers a page from the partitions that `filter` covers.
pub(super) fn list(hub: &mut Hub, filter: String, page: PageQuery, reply: oneshot::Sender<Page<Retained>>) {
    let cover = hub.groups.route.covers(&filter);
    let covered: Vec<_> =
        hub.groups.route.open_partitions().filter(|partition| cover.contains(*partition)).collect();
    let query = ListRetained {
        filter,
        from: page.after.unwrap_or_default(),
        items_max: items_per_group(page.limit, covered.len()) as u64,
        bytes_max: (BYTES_MAX / covered.len().max(1)) as u64,
    };
    let queries = covered.iter().map(|partition| (partition.group(), query.clone())).collect();
    ask_all::<ListRetained>(hub, queries, ANSWER_MAX, move |_, parts| {
        let Some(parts) = parts else { return };
        let end = parts.iter().filter_map(|part| part.next.clone()).min();
        let mut items: Vec<Retained> = parts.iter().flat_map(|part| &part.items).filter_map(view).collect();
        items.retain(|item| end.as_ref().is_none_or(|end| item.topic < *end));
        items.sort_by(|one, other| one.topic.cmp(&other.topic));
        let next = items.get(page.limit).map(|item| item.topic.clone()).or(end);
        items.truncate(page.limit);
        drop(reply.send(Page { items, next }));
    });
}

fn view(found: &StampedRecord) -> Option<Retained> {
    let (record, _) = Record::decode(&found.record)?;
    Some(Retained {
        topic: record.topic.to_owned(),
        qos: record.qos.get(),
        published: Time(found.stamp),
        expires: record.expiry.map(|seconds| Time(found.stamp.saturating_add(u64::from(seconds) * 1_000))),
        payload: Payload(found.record.slice_ref(record.payload)),
    })
}
