//! The error codes of the Kafka protocol, and their classes.

use holdfast_node_integration::failure::{Failure, FailureKind};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::InitProducerIdResponse;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;

/// Checks the error code of an answer about `subject`.
pub(super) fn check_code(code: i16, subject: impl std::fmt::Display) -> Result<(), Failure> {
    use ResponseError as Error;
    let Some(error) = Error::try_from_code(code) else { return Ok(()) };
    let kind = match error {
        Error::MessageTooLarge
        | Error::RecordListTooLarge
        | Error::InvalidRecord
        | Error::InvalidTimestamp => FailureKind::Refused,
        Error::CorruptMessage => FailureKind::Unclear,
        Error::UnknownServerError | Error::BrokerNotAvailable => FailureKind::Unavailable,
        _ if error.is_retriable() || ends_producer_id(code) => FailureKind::Unavailable,
        _ => FailureKind::Misconfigured,
    };
    let reason = format!("Kafka responded with {error} (error {code}) for {subject}");
    // The broker's words, which are added to the reason, may have a value of the record.
    Err(Failure {
        status: u16::try_from(code).ok(),
        code: Some(format!("Kafka error {code}")),
        ..Failure::new(kind, reason)
    })
}

/// Whether a partition takes no more batches of this producer id.
pub(super) fn ends_producer_id(code: i16) -> bool {
    use ResponseError as Error;
    matches!(
        Error::try_from_code(code),
        Some(Error::OutOfOrderSequenceNumber | Error::InvalidProducerEpoch | Error::UnknownProducerId)
    )
}

/// The broker's words about a refused batch, as one short line.
pub(super) fn explanation(answer: &PartitionProduceResponse) -> Option<String> {
    let of_record = answer.record_errors.iter().find_map(|one| one.batch_index_error_message.as_ref());
    let text = of_record.or(answer.error_message.as_ref()).filter(|text| !text.is_empty())?;
    Some(text.chars().filter(|one| !one.is_control()).take(200).collect())
}

pub(super) fn check_producer_id(answer: &InitProducerIdResponse) -> Result<(), Failure> {
    check_code(answer.error_code, "a producer id").map_err(|mut failure| {
        if failure.kind == FailureKind::Misconfigured {
            failure.reason += "; `idempotent = false` does not need one";
        }
        failure
    })
}
