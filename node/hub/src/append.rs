//! Stores the messages that belong to no connection, if disks and memory have room for their writer.

use std::collections::BTreeMap;

use holdfast_codec::Qos;
use holdfast_node_base::message::{PackedRecords, Record, Token};
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::query::append::{Append, Writer};
use holdfast_node_channel::query::publish_outcome::{PublishOutcome, PublishReply};

use crate::Hub;
use crate::proposals::publishes::find_stored_tokens;
use crate::queries::list::find_missing;

impl Hub {
    /// The receiver of the reply may have given up.
    pub(crate) fn append(&mut self, Append { entry, writer, reply }: Append) {
        if self.serving.is_none() || self.is_paused() {
            let _ = reply.send(PublishOutcome::NotServing);
            return;
        }
        let is_stopped = |record: Record<'_>| {
            let source = record.dead_letter_source().filter(|_| !record.is_bounded_letter());
            source.is_some_and(|source| self.shared.dead_letters.is_stopped(source))
        };
        let feeds_refused_backlog = |record: Record<'_>| {
            matches!(writer, Writer::Api | Writer::Delayed)
                && record.qos > Qos::AtMostOnce
                && self.shared.refused_backlogs.refuses(record.topic, self.groups.route)
        };
        if entry.records().any(|record| is_stopped(record) || feeds_refused_backlog(record)) {
            let _ = reply.send(PublishOutcome::Full);
            return;
        }
        let (partition, memory) = (entry.partition(), &self.shared.memory);
        let is_free = !self.maintenance.space.refuses(partition.group());
        let mut in_headroom = || self.maintenance.admit_for_reader(partition, entry.bytes(), &self.groups);
        let has_room = match writer {
            Writer::Api => is_free,
            Writer::Delayed => is_free && !memory.is_low(),
            Writer::Reader => is_free || self.integrations.use_reserve(entry.bytes()) || in_headroom(),
            Writer::Operator => is_free || self.integrations.use_reserve(entry.bytes()),
            Writer::Republish => in_headroom(),
        };
        let records = entry.into_records();
        let limits_retained = matches!(writer, Writer::Api | Writer::Republish);
        let mut retained =
            records.records().filter(|record| limits_retained && record.retain && !record.payload.is_empty());
        if !has_room || memory.is_low() && retained.next().is_some() {
            let _ = reply.send(PublishOutcome::Full);
            return;
        }
        self.workers.rounds.count_quick_records(records.count());
        let must_exist =
            memory.is_index_full().then(|| retained.map(|record| record.topic.to_owned()).collect());
        find_missing(self, must_exist.unwrap_or_default(), move |hub, missing| {
            if missing.is_empty() {
                hub.propose_unless_sealed_has(partition, records, reply);
            } else {
                let _ = reply.send(PublishOutcome::Full);
            }
        });
    }

    /// Leaves out the retries and republished messages that were stored before a reshape. The new partition lacks their tokens.
    fn propose_unless_sealed_has(
        &mut self,
        partition: Partition,
        records: PackedRecords,
        reply: PublishReply,
    ) {
        let tokens = former_tokens(self.groups.route, &records);
        find_stored_tokens(self, tokens, move |hub, stored| {
            let (Some(serving), Some(stored)) = (&mut hub.serving, stored) else {
                let _ = reply.send(PublishOutcome::NotServing);
                return;
            };
            let is_new =
                |record: &Record<'_>| record.token.is_none_or(|token| !stored.contains(&token.identity()));
            let records =
                if stored.is_empty() { records } else { records.records().filter(is_new).collect() };
            if records.count() == 0 {
                let _ = reply.send(PublishOutcome::Stored);
                return;
            }
            serving.proposals.push_own_records(partition, records, reply);
        });
    }
}

/// The tokens of records whose source message is in a sealed partition, by each partition that has had their topic since.
fn former_tokens(route: Routing, records: &PackedRecords) -> BTreeMap<Partition, Vec<Token>> {
    let mut tokens: BTreeMap<Partition, Vec<Token>> = BTreeMap::new();
    if !route.has_sealed() {
        return tokens;
    }
    for (topic, token) in records.records().filter_map(|record| Some((record.topic, record.token?))) {
        let Some(source) = token.source_partition() else { continue };
        for former in route.generations().skip(1).take_while(|former| source < former.partitions()) {
            tokens.entry(former.partition(topic)).or_default().push(token);
        }
    }
    tokens
}
