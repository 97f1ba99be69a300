//! The operator's retries of dead letters, as `holdfast shared retry` makes them. Each message is retried once.

use std::time::Duration;

use holdfast_chaos_checkers::history::Message;
use holdfast_log::Offset;
use holdfast_node_base::message::records;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::append::{Append, Writer};
use holdfast_node_channel::query::publish_outcome::PublishOutcome;
use holdfast_node_ingress::AdmittedEntry;
use holdfast_node_integration::dead_letter::encode_shared_retry;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::changes::any_serving_node;
use crate::sim::consumer::parse_dead_letter;
use crate::sim::ledger::Retry;
use crate::sim::node::Node;
use crate::sim::world::World;

/// Size of one read from the log, in bytes.
const READ_BYTES: u64 = 1 << 20;

/// The retries that are not answered.
#[derive(Default)]
pub(super) struct Retries(Vec<OpenRetry>);

struct OpenRetry {
    share: String,
    message: Message,
    asked: Duration,
    outcome: oneshot::Receiver<PublishOutcome>,
}

/// A dead letter in the log, with the record of its retry.
struct Letter {
    share: String,
    message: Message,
    retry: Vec<u8>,
}

impl Retries {
    /// Retries the dead letters in the logs of any node.
    pub(super) fn begin(&mut self, world: &mut World) {
        let host = world.seed.below(world.hosts.len() as u64) as usize;
        let letters = world.hosts[host].node.as_ref().map(read_letters).unwrap_or_default();
        for Letter { share, message, retry } in letters {
            let job = world.recorder.ledger.job_mut(&share, message);
            if job.retry != Retry::None {
                continue;
            }
            job.retry = Retry::Requested;
            let (reply, outcome) = oneshot::channel();
            if let Some(node) = any_serving_node(world) {
                let entry = AdmittedEntry::of_broker(node.route, &retry);
                node.ask(Query::Append(Append { entry, writer: Writer::Reader, reply }));
            }
            self.0.push(OpenRetry { share, message, asked: world.recorder.at(), outcome });
        }
    }

    /// Notes the retries that were stored. Each of them is owed.
    pub(super) fn advance(&mut self, world: &mut World) {
        self.0.retain_mut(|open| {
            let outcome = open.outcome.try_recv();
            if outcome == Ok(PublishOutcome::Stored) {
                world.counts.add("retried dead letters");
                let job = world.recorder.ledger.job_mut(&open.share, open.message);
                if job.retry == Retry::Requested {
                    job.retry = Retry::Stored(open.asked);
                }
            }
            outcome == Err(TryRecvError::Empty)
        });
    }
}

fn read_letters(node: &Node) -> Vec<Letter> {
    let mut letters = Vec::new();
    for group in node.route.all_partitions().map(|partition| partition.group()) {
        let Some((first, end)) = node.reader.bounds(group) else { continue };
        let mut next = first.get();
        while next < end.get() {
            // What is damaged here is found on another node.
            let entries = node.reader.read(group, Offset::new(next), READ_BYTES).unwrap_or_default();
            next = entries.last().map_or(end.get(), |last| last.end().get());
            letters.extend(entries.iter().flat_map(|entry| records(&entry.payload)).filter_map(|record| {
                let (share, message) = parse_dead_letter(record.topic, record.payload)?;
                let (_, retry) = encode_shared_retry(&record)?;
                Some(Letter { share: share.to_owned(), message, retry })
            }));
        }
    }
    letters
}
