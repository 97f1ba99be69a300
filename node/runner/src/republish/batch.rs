//! Source messages that are finished together, with their outputs and dead letters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_node_base::message::{Extension, ExtensionFields, Generation, Record, Token};
use holdfast_node_base::metrics::MessageResult;
use holdfast_node_channel::demand::DemandIndex;
use holdfast_node_channel::{ConnectionKey, Event, FeedMessage, FeedRequest};
use holdfast_node_ingress::{Admitted, AdmittedRecords};
use holdfast_node_integration::dead_letter::DeadLetter;
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_integration::row::client_id;
use holdfast_node_integration::settings::DeadLetterAction;

use super::entries::Entries;
use super::renderer::{Rendered, Renderer};
use crate::feed::{self, Selected};
use crate::run::Run;

/// Size of the outputs at which a batch takes no further message.
const BATCH_BYTES: usize = 1 << 20;

pub(super) struct Batch<'a> {
    run: &'a Run,
    generations: &'a [Generation],
    client_id: String,
    demand: Arc<DemandIndex>,
    entries: Entries,
    packet_ids: Vec<u16>,
    results: BTreeMap<MessageResult, u64>,
    outputs: u64,
}

impl<'a> Batch<'a> {
    pub(super) fn new(run: &'a Run, generations: &'a [Generation]) -> Self {
        Self {
            run,
            generations,
            client_id: client_id(&run.assignment.name),
            demand: run.context.outbound.shared.demand().index(),
            entries: Entries::default(),
            packet_ids: Vec::new(),
            results: BTreeMap::new(),
            outputs: 0,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.bytes >= BATCH_BYTES
    }

    /// Adds a message that has `waited` on this thread.
    ///
    /// # Errors
    /// The [`Failure`] for which the integration stops at this message. The caller must add no later one.
    pub(super) fn add(
        &mut self,
        renderer: &mut Renderer<'_>,
        source: FeedMessage,
        waited: Duration,
    ) -> Result<(), Failure> {
        let FeedMessage { packet_id, expiry, message, .. } = source;
        // The retry of a dead letter has a position of its own, which `select` replaces by the first one.
        let generation = self.generations[message.partition.index()];
        let position = message.position();
        let token = |output| generation.token(position.partition, position.offset, output);
        let message = match feed::select(self.run, renderer.rights.as_ref(), message) {
            Selected::Send(message) => message,
            Selected::Skipped => {
                self.packet_ids.push(packet_id);
                return Ok(());
            }
            Selected::GiveUp(letter) => {
                self.give_up(letter, token(Generation::LAST_OUTPUT))?;
                self.finish(packet_id, MessageResult::DeadLetter);
                return Ok(());
            }
        };
        let waited = u32::try_from(waited.as_secs()).unwrap_or(u32::MAX);
        let result = if expiry.is_some_and(|seconds| seconds < waited) {
            MessageResult::Expired
        } else {
            match renderer.render(&message, expiry.map(|seconds| seconds - waited)) {
                Rendered::Outputs(outputs) => {
                    self.add_outputs(outputs, token);
                    MessageResult::Delivered
                }
                Rendered::Skipped(_) => {
                    self.run.assignment.status.pass_over(&message);
                    MessageResult::Skipped
                }
                Rendered::EndOfRing => {
                    self.run.assignment.status.pass_over(&message);
                    self.run.record_failure(&Failure::refused(
                        "skipped a message that came back through a ring of integrations",
                    ));
                    MessageResult::Skipped
                }
                Rendered::Failed(failure) => {
                    self.give_up(
                        DeadLetter { message, failure, attempts: 1 },
                        token(Generation::LAST_OUTPUT),
                    )?;
                    MessageResult::DeadLetter
                }
            }
        };
        self.finish(packet_id, result);
        Ok(())
    }

    fn finish(&mut self, packet_id: u16, result: MessageResult) {
        *self.results.entry(result).or_default() += 1;
        self.packet_ids.push(packet_id);
    }

    fn add_outputs(&mut self, outputs: &AdmittedRecords, token: impl Fn(u16) -> Token) {
        let names = ExtensionFields { client_id: Some(&self.client_id), ..ExtensionFields::default() };
        let mut block = Vec::new();
        for (number, output) in (0..).zip(outputs.iter()) {
            let is_named = self.demand.may_match(output.topic)
                && self.demand.of_topic(output.topic, &mut Vec::new()).names;
            let header = Record {
                publisher: self.run.assignment.publisher,
                token: Some(token(number)),
                extension: if is_named { names.encode(&mut block) } else { Extension::default() },
                ..*output
            };
            self.entries.push(self.run.route(), output.with_header(header));
            self.outputs += 1;
        }
    }

    fn give_up(&mut self, letter: DeadLetter, token: Token) -> Result<(), Failure> {
        self.run.record_failure(&letter.failure);
        let stops = self.run.assignment.settings.schedule.dead_letter == DeadLetterAction::Stop;
        if stops || letter.failure.kind == FailureKind::Misconfigured {
            return Err(letter.failure);
        }
        if let Some(bytes) = self.run.encode_dead_letter(letter) {
            let (record, _) = Record::decode(&bytes).expect("it was just encoded");
            self.entries.push(self.run.route(), Admitted::of_broker(Record { token: Some(token), ..record }));
        }
        Ok(())
    }

    /// Stores the records, and then finishes the source messages.
    pub(super) async fn commit(self, connection: ConnectionKey) {
        let run = self.run;
        self.entries.store(run).await;
        // Deliveries come last, because they end a streak of dead letters.
        for (result, count) in self.results.into_iter().rev() {
            run.assignment.status.count(result, count);
        }
        if self.outputs > 0 {
            run.assignment.status.metrics.outputs(self.outputs);
            run.worker().send_one(Event::Feed(FeedRequest::CountOutputs(self.entries.into_records())));
        }
        run.worker().send_one(Event::Feed(FeedRequest::Finish(connection, self.packet_ids)));
    }
}
