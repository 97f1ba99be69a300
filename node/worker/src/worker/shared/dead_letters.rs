//! The dead letters of a shared subscription on their way to the log. A message stays in the window until its letter is stored.

use std::collections::BTreeMap;

use holdfast_codec::ReasonCode;
use holdfast_node_api::answer::Time;
use holdfast_node_base::feature::Feature;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::SHARED_DEAD_LETTERS;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::append::{Append, Writer};
use holdfast_node_channel::query::publish_outcome::PublishOutcome;
use holdfast_node_channel::{MessageOutcome, Request};
use holdfast_node_context::environment::Environment;
use holdfast_node_ingress::AdmittedEntry;
use holdfast_node_integration::dead_letter::{DeadLetter, ShareFailure};
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_state::session::op::{FailedDelivery, FailureCause};
use holdfast_node_tail::origin::{LogPosition, LogRecord};
use tokio::sync::oneshot::{self, Receiver, error::TryRecvError};

/// Letters, and their bytes, above which further ones wait.
const OPEN_MAX: usize = 256;
const OPEN_BYTES_MAX: usize = 4 << 20;
/// Pause after the log has refused one. Unit: ms.
const RETRY_PAUSE: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct DeadLetters {
    /// By the positions of their messages.
    open: BTreeMap<LogPosition, OpenLetter>,
    open_bytes: usize,
    /// Monotonic time, ms.
    paused_until: u64,
}

#[derive(Debug)]
struct OpenLetter {
    bytes: usize,
    outcome: Receiver<PublishOutcome>,
}

impl DeadLetters {
    /// Whether a letter is on its way to the log.
    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    pub(super) fn may_store(&self, position: LogPosition, now: u64) -> bool {
        let has_room = self.open.len() < OPEN_MAX && self.open_bytes < OPEN_BYTES_MAX;
        has_room && now >= self.paused_until && !self.open.contains_key(&position)
    }

    /// Sends the letter for a message to the log. Returns false if it gets none: dead letters of dead letters could multiply.
    pub(super) fn store(
        &mut self,
        env: &mut Environment,
        share: &str,
        record: &Record<'_>,
        from: LogRecord<'_>,
        failed: &FailedDelivery,
        has_policy: bool,
    ) -> bool {
        if record.topic.starts_with(SHARED_DEAD_LETTERS) {
            return false;
        }
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        let LogPosition { partition, offset } = from.position;
        let message = LoggedMessage {
            partition: Partition::new(partition),
            offset,
            stamp: from.entry.stamp.get(),
            record: bytes.into(),
        };
        let is_denied = MessageOutcome::from(failed.reason_code) == MessageOutcome::DENIED;
        let (reason, sentence) = match failed.cause() {
            FailureCause::Disconnected => {
                ("disconnected", "the member disconnected before it acknowledged the message".to_owned())
            }
            FailureCause::AckTimeout => {
                ("ack_timeout", "the member did not acknowledge the message in time".to_owned())
            }
            FailureCause::Refused if failed.reason_code == u32::from(ReasonCode::PacketTooLarge.get()) => {
                ("too_large", "the message is larger than the member accepts".to_owned())
            }
            FailureCause::Refused if is_denied => {
                ("not_authorized", "the member has no permission to receive the message".to_owned())
            }
            FailureCause::Refused => {
                ("refused", format!("the member refused the message with 0x{:02X}", failed.reason_code))
            }
            FailureCause::Operator => ("operator", "an operator gave the message up".to_owned()),
            FailureCause::SessionEnded => {
                ("session_ended", "the session of the member ended during a QoS 2 delivery".to_owned())
            }
        };
        let reason_code = if is_denied { ReasonCode::NotAuthorized.get().into() } else { failed.reason_code };
        let status = u16::try_from(reason_code).ok().filter(|code| *code > 0);
        let failure = Failure { status, ..Failure::new(FailureKind::Refused, sentence) };
        let cluster = env.context.shared.demand().cluster_id.get().map_or("", String::as_str);
        let is_asked_for = has_policy || failed.cause() == FailureCause::Operator;
        let is_bounded = !is_asked_for && env.context.shared.allows(Feature::LetterNotes);
        let origin = ShareFailure { subscription: share, member: &failed.member, reason, is_bounded };
        let record = DeadLetter { message, failure, attempts: failed.attempts }.encode_shared(
            origin,
            cluster,
            Time(env.now.group).to_string(),
        );
        let (reply, outcome) = oneshot::channel();
        self.open_bytes += record.len();
        self.open.insert(from.position, OpenLetter { bytes: record.len(), outcome });
        let entry = AdmittedEntry::of_broker(env.context.route, &record);
        env.out.requests.push(Request::Query(Query::Append(Append { entry, writer: Writer::Reader, reply })));
        true
    }

    /// The messages whose letters were stored since the last call. One that the log has refused is written again.
    pub(super) fn take_stored(&mut self, now: u64) -> Vec<LogPosition> {
        let mut stored = Vec::new();
        self.open.retain(|position, letter| {
            match letter.outcome.try_recv() {
                Err(TryRecvError::Empty) => return true,
                Ok(PublishOutcome::Stored) => stored.push(*position),
                _ => self.paused_until = now + RETRY_PAUSE,
            }
            self.open_bytes -= letter.bytes;
            false
        });
        stored
    }
}
