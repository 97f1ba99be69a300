//! Stores the messages that belong to no connection, if disks and memory have room for their writer.

use holdfast_node_base::message::Record;
use holdfast_node_channel::query::append::{Append, Writer};
use holdfast_node_channel::query::publish_outcome::{PublishOutcome, PublishReply};
use holdfast_node_ingress::{Admitted, AdmittedEntry};

use crate::Hub;
use crate::queries::list::find_missing;

impl Hub {
    /// The receiver of the reply may have given up.
    pub(crate) fn append(&mut self, Append { entry, writer, reply }: Append) {
        if self.serving.is_none() {
            let _ = reply.send(PublishOutcome::NotServing);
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
        let must_exist =
            memory.is_index_full().then(|| retained.map(|record| record.topic.to_owned()).collect());
        find_missing(self, must_exist.unwrap_or_default(), move |hub, missing| match &mut hub.serving {
            Some(serving) if missing.is_empty() => {
                serving.proposals.push_own_records(partition, records, reply)
            }
            Some(_) => drop(reply.send(PublishOutcome::Full)),
            None => drop(reply.send(PublishOutcome::NotServing)),
        });
    }

    /// Answers a released query. Its sender is a program that embeds the broker, and has checked the record itself.
    pub(crate) fn append_unchecked(&mut self, record: Record<'_>, writer: Writer, reply: PublishReply) {
        let entry = AdmittedEntry::new(self.groups.route, Admitted::of_broker(record));
        self.append(Append { entry, writer, reply });
    }
}
