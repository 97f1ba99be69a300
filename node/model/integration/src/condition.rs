//! The setting `when`: a condition on a message.

use std::cell::Cell;

use crate::batch::Message;
use crate::expression::{EvaluationError, Evaluator, Expression};
use crate::failure::InvalidSetting;

/// Steps of loops times bytes of the message: each step may read all of it.
const LOOP_WORK_MAX: usize = 30_000_000;
/// Bytes that an expression of an integration may read and write for an empty message.
const WORK_MIN: usize = 256_000_000;
/// Further ones for each byte of the message. A source has no room to name the payload more often.
const WORK_PER_BYTE: usize = 128;

/// A checked condition.
#[derive(Debug)]
pub struct Condition(pub(crate) Expression);

impl Condition {
    pub(crate) fn parse(source: &str) -> Result<Self, InvalidSetting> {
        Expression::parse("when", source, &[]).map(Self)
    }

    /// A message that lacks a field does not meet the condition.
    pub(crate) fn holds(&self, message: &Message<'_>) -> Result<bool, EvaluationError> {
        let budget = MessageBudget::new(message);
        let may_iterate = || budget.read_parts(1);
        match Evaluator::new(&self.0, *message, budget.work_max(), &may_iterate).condition() {
            Err(EvaluationError::Missing) => Ok(false),
            result => result,
        }
    }
}

/// The work that an expression of an integration may do for one message.
pub(crate) struct MessageBudget {
    message_bytes: usize,
    loop_work: Cell<usize>,
}

impl MessageBudget {
    pub(crate) fn new(message: &Message<'_>) -> Self {
        Self { message_bytes: message.payload.len() + message.properties.len(), loop_work: Cell::new(0) }
    }

    pub(crate) fn work_max(&self) -> usize {
        WORK_MIN + WORK_PER_BYTE * self.message_bytes
    }

    /// Counts a step that reads one of so many parts of the message. Returns whether it may be done.
    pub(crate) fn read_parts(&self, parts: usize) -> bool {
        self.loop_work.replace(self.loop_work.get() + self.message_bytes / parts) <= LOOP_WORK_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::MessageId;

    fn result(source: &str, payload: &str) -> Result<bool, String> {
        let message = Message {
            id: MessageId { partition: 0, offset: 0 },
            timestamp: 5,
            topic: "plant/7/c",
            payload: payload.as_bytes(),
            properties: &[],
            qos: holdfast_codec::Qos::AtLeastOnce,
            retain: false,
            client_id: Some("pump-7"),
            user: None,
            common_name: None,
        };
        Condition::parse(source)
            .map_err(|invalid| invalid.reason)?
            .holds(&message)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_condition_sees_topic_client_and_payload() {
        for (source, payload, expected) in [
            ("payload.c > 30 && payload.c == 31 && payload.c in [31, 32]", r#"{"c":31}"#, true),
            ("payload.c > 30", r#"{"c":29.5}"#, false),
            ("payload.c > 30", "{}", false),
            ("payload.c > 30 || !has(payload.c)", "{}", true),
            ("payload > 3 && payload_text == '4'", "4", true),
            ("payload == 'ON' && type(payload) == string", "ON", true),
            ("levels[1] == '7' && client_id.matches('^pump-[0-9]$') && user == '' && qos == 1", "", true),
            ("levels[3] == '' || matches(topic, '^x')", "", false),
            ("topic.startsWith('plant') && size(property) == 0 && !retain && timestamp == 5", "", true),
            ("payload.exists(n, int(n) % 2 == 0)", "[1,2]", true),
        ] {
            assert_eq!(result(source, payload), Ok(expected), "{source}");
        }
    }

    #[test]
    fn mistakes_and_unbounded_work_are_errors_without_the_payload() {
        assert!(
            result("payload.all(n, n in payload)", &format!("{:?}", [1; 9_000]))
                .unwrap_err()
                .contains("too long")
        );
        let payload = format!("{:?}", ["secret"; 200]);
        for (source, part) in [
            ("paylod > 1", "no variable `paylod`"),
            ("topic.starts('a')", "no function `starts`"),
            ("qos = 1", "column"),
            ("", "column"),
            ("topic.matches(payload)", "a quoted string"),
            ("topic.matches('(')", "unclosed"),
            ("topic", "neither"),
            ("payload[0] * 2 > 1", "`*` does not take string and int"),
            ("round()", "wrong number of arguments"),
            ("payload.all(a, payload.all(b, a == b))", "budget"),
            (&"(".repeat(2_000), "column 26: it has more than 24 levels"),
            (&format!("qos{}", "+1".repeat(1_000)), "column 1: it has more than 24 levels"),
            (&" ".repeat(3_000), "2048 bytes"),
        ] {
            let error = result(source, &payload).expect_err(source);
            assert!(error.contains(part) && !error.contains("secret"), "{source}: {error}");
        }
    }
}
