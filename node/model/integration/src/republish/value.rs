//! The setting `publish.value`: an expression in CEL whose result is the payload of an output.

use crate::batch::Message;
use crate::condition::MessageBudget;
use crate::expression::{Evaluator, Expression};
use crate::failure::{Failure, InvalidSetting};

/// Elements that count as one step of a loop. So 1,000 elements may each read a message of 120 kB.
const ELEMENTS_PER_STEP: usize = 4;

/// Gives the payload for the position and JSON of an element, or for the whole message.
pub(super) type Payloads<'a> = &'a mut dyn FnMut(Option<(u64, &str)>) -> Result<Vec<u8>, Failure>;

/// A checked expression.
#[derive(Debug)]
pub(super) struct ValueExpression(pub(super) Expression);

impl ValueExpression {
    pub(super) fn parse(source: &str, has_elements: bool) -> Result<Self, InvalidSetting> {
        if source.starts_with("${") {
            return Err(InvalidSetting::new(
                "publish.value",
                "this is CEL: write payload.c, not ${payload.c}",
            ));
        }
        let bound: &[&str] = if has_elements { &["item", "index"] } else { &[] };
        Expression::parse("publish.value", source, bound).map(Self)
    }

    /// Lends the payloads for one message. Its elements share the parsed message and one budget.
    pub(super) fn with_payloads<T>(
        &self,
        message: &Message<'_>,
        borrow: impl FnOnce(Payloads<'_>) -> T,
    ) -> T {
        let budget = MessageBudget::new(message);
        let may_iterate = || budget.read_parts(1);
        let mut evaluator = Evaluator::new(&self.0, *message, budget.work_max(), &may_iterate);
        borrow(&mut |element| {
            if element.is_some() && self.0.reads_content() && !budget.read_parts(ELEMENTS_PER_STEP) {
                return Err(Failure::refused(
                    "`publish.value` fails: it reads too large a message for each of so many elements",
                ));
            }
            evaluator.payload(element).map_err(|error| error.to_failure("`publish.value` fails"))
        })
    }
}
