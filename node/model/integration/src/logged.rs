//! Messages of the log as integrations see them.

use holdfast_codec::Qos;
use holdfast_node_base::cluster_time::date_of;
use holdfast_node_base::events::EventKind;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::Record;

use crate::batch::{Message, MessageId};
use crate::failure::Failure;
use crate::settings::{IntegrationSettings, KindSettings, WhenError};

/// Whether an integration wants a record that one of its filters matches.
#[inline]
pub fn is_wanted(settings: &IntegrationSettings, record: &Record<'_>) -> bool {
    (settings.forwards_qos0 || record.qos > Qos::AtMostOnce)
        && settings
            .events
            .is_none_or(|kinds| EventKind::of_record(record).is_none_or(|kind| kinds.contains(kind)))
}

/// A message of the log as the input of a target.
pub fn for_target(message: &LoggedMessage) -> Message<'_> {
    let Record { topic, payload, properties, qos, retain, extension, .. } = message.record();
    Message {
        id: MessageId { partition: message.partition.get(), offset: message.offset },
        timestamp: date_of(message.stamp),
        topic,
        payload,
        properties,
        qos,
        retain,
        client_id: extension.client_id(),
        user: extension.user(),
        common_name: extension.common_name(),
    }
}

/// `when` has no result for a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionFailure {
    /// For the status, and for the dead letter.
    pub failure: Failure,
    /// Otherwise the message is skipped.
    pub is_dead_letter: bool,
}

/// Whether a message meets the condition `when`, and has no empty list for `each`.
///
/// # Errors
/// A [`ConditionFailure`] if the condition has no result.
pub fn meets_condition(
    settings: &IntegrationSettings,
    message: &LoggedMessage,
) -> Result<bool, ConditionFailure> {
    if let KindSettings::Target(target) = &settings.kind
        && target.has_empty_list(message.record().payload)
    {
        return Ok(false);
    }
    let Some(condition) = &settings.when else { return Ok(true) };
    condition.holds(&for_target(message)).map_err(|error| {
        // Beyond a bound the message may well meet the condition.
        let is_dead_letter = error.is_bound() || settings.when_error != Some(WhenError::Skip);
        let subject =
            if is_dead_letter { "`when` fails" } else { "skipped a message for which `when` fails" };
        ConditionFailure { failure: error.to_failure(subject), is_dead_letter }
    })
}
