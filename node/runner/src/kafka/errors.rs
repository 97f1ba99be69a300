//! The error codes of the Kafka protocol, and their classes.

use holdfast_node_integration::failure::{Failure, FailureKind};
use kafka_protocol::ResponseError;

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
    let reason = format!("Kafka answered {error} (error {code}) for {subject}");
    Err(Failure { status: u16::try_from(code).ok(), ..Failure::new(kind, reason) })
}

/// Whether a partition takes no more batches of this producer id.
pub(super) fn ends_producer_id(code: i16) -> bool {
    use ResponseError as Error;
    matches!(
        Error::try_from_code(code),
        Some(Error::OutOfOrderSequenceNumber | Error::InvalidProducerEpoch | Error::UnknownProducerId)
    )
}
