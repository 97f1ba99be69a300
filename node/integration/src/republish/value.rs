//! The setting `publish.value`: an expression in CEL whose result is the payload of an output.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use cel::{Context, Value};
use serde_json::Value as Json;

use crate::batch::Message;
use crate::condition::{Condition, WORK_MAX, cause_of, from_json};
use crate::failure::{Failure, InvalidSetting};

/// Doubles below this are exact integers if they have no fraction.
const EXACT_MAX: f64 = (1u64 << 53) as f64;
/// Elements that count as one step of a loop. So 1,000 elements may each read a message of 120 kB.
const ELEMENTS_PER_STEP: usize = 4;

/// Gives the payload for the position and JSON of an element, or for the whole message.
pub(super) type Payloads<'a> = &'a dyn Fn(Option<(u64, &str)>) -> Result<Vec<u8>, Failure>;

/// A checked expression.
#[derive(Debug)]
pub(super) struct ValueExpression(Condition);

impl ValueExpression {
    pub(super) fn parse(source: &str, has_elements: bool) -> Result<Self, InvalidSetting> {
        if source.starts_with("${") {
            return Err(InvalidSetting::new(
                "publish.value",
                "this is CEL: write payload.c, not ${payload.c}",
            ));
        }
        let bound: &[&str] = if has_elements { &["item", "index"] } else { &[] };
        Condition::parse_setting("publish.value", source, bound).map(Self)
    }

    pub(super) fn needs_names(&self) -> bool {
        self.0.needs_names()
    }

    /// Lends the payloads for one message. Its elements share the parsed message and one budget.
    pub(super) fn with_payloads<T>(
        &self,
        message: &Message<'_>,
        borrow: impl FnOnce(Payloads<'_>) -> T,
    ) -> T {
        let bytes = message.payload.len() + message.properties.len();
        let work = AtomicUsize::new(0);
        let exceeds = |more| work.fetch_add(more, Ordering::Relaxed) > WORK_MAX;
        let is_exhausted = || exceeds(bytes);
        let scope = self.0.scope(message, &is_exhausted);
        borrow(&|element| {
            let Some((index, json)) = element else { return self.payload(&scope) };
            if self.0.reads_content() && exceeds(bytes / ELEMENTS_PER_STEP) {
                return Err(failure("it reads too large a message for each of so many elements"));
            }
            let item = serde_json::from_str(json)
                .map_err(|_| failure("an element is too deep, or has an invalid number or string"))?;
            let mut inner = scope.new_inner_scope();
            inner.add_variable_from_value("item", from_json(item));
            inner.add_variable_from_value("index", index.cast_signed());
            self.payload(&inner)
        })
    }

    fn payload(&self, scope: &Context<'_, '_>) -> Result<Vec<u8>, Failure> {
        match scope.resolve(self.0.tree()).map_err(|error| failure(&cause_of(&error)))? {
            Value::String(text) => Ok(text.as_bytes().to_vec()),
            Value::Bytes(bytes) => Ok(bytes.to_vec()),
            other => {
                let json = to_json(&other).ok_or_else(|| {
                    failure("its result has a value that JSON lacks, such as infinity or bytes")
                })?;
                Ok(json.to_string().into_bytes())
            }
        }
    }
}

fn failure(cause: &str) -> Failure {
    Failure::refused(format!("`publish.value` fails: {cause}"))
}

fn to_json(value: &Value) -> Option<Json> {
    Some(match value {
        Value::Null => Json::Null,
        Value::Bool(value) => (*value).into(),
        Value::Int(number) => (*number).into(),
        Value::UInt(number) => (*number).into(),
        // The 21 of a payload is a double, and a device that reads an integer would refuse 21.0.
        Value::Float(number) if number.fract() == 0.0 && number.abs() < EXACT_MAX => (*number as i64).into(),
        Value::Float(number) => serde_json::Number::from_f64(*number)?.into(),
        Value::String(text) => text.as_str().into(),
        Value::List(items) => items.iter().map(to_json).collect::<Option<_>>()?,
        Value::Map(fields) => {
            let fields = fields.map.iter().map(|(key, value)| Some((key.to_string(), to_json(value)?)));
            // The order of a map in CEL is random.
            fields.collect::<Option<BTreeMap<_, _>>>()?.into_iter().collect()
        }
        _ => return None,
    })
}
