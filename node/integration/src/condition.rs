//! The setting `when`: a condition on a message, in the Common Expression Language (CEL).
//!
//! The work for a message is bounded: by length and depth of the expression, a budget for its loops, and constant patterns.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use cel::common::ast::{CallExpr, EntryExpr, Expr, LiteralValue};
use cel::extractors::This;
use cel::{Context, Env, ExecutionError, IdedExpr, Interrupt, RuntimeOptions, Value};
use holdfast_codec::{Property, RawProperties};
use regex::{Regex, RegexBuilder};
use serde_json::Value as Json;

use crate::batch::Message;
use crate::failure::{Failure, InvalidSetting};

const SOURCE_BYTES_MAX: usize = 2_048;
const DEPTH_MAX: u16 = 24;
/// Steps of all loops for one message.
const ITERATIONS_MAX: u64 = 10_000;

/// Steps times bytes of the message: each step may read all of it.
pub(crate) const WORK_MAX: usize = 30_000_000;

/// Size of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 1 << 20;
pub(crate) const TYPES: [&str; 10] =
    ["bool", "bytes", "double", "int", "list", "map", "null_type", "string", "type", "uint"];

type Getter = fn(&Message<'_>) -> Value;

const VARIABLES: [(&str, Getter); 11] = [
    ("topic", |message| message.topic.into()),
    ("levels", |message| message.topic.split('/').collect::<Vec<_>>().into()),
    ("client_id", |message| message.client_id.unwrap_or_default().into()),
    ("user", |message| message.user.unwrap_or_default().into()),
    ("cn", |message| message.common_name.unwrap_or_default().into()),
    ("qos", |message| Value::Int(message.qos.get().into())),
    ("retain", |message| Value::Bool(message.retain)),
    ("timestamp", |message| Value::Int(message.timestamp.cast_signed())),
    ("property", user_properties),
    ("payload", payload),
    ("payload_text", |message| String::from_utf8_lossy(message.payload).into_owned().into()),
];

static ENV: LazyLock<Arc<Env>> = LazyLock::new(|| {
    let mut env = Env::stdlib();
    env.set_options(RuntimeOptions::default().with_max_iterations(ITERATIONS_MAX));
    Arc::new(env)
});

/// A checked condition.
pub struct Condition {
    expression: IdedExpr,
    variables: BTreeMap<&'static str, Getter>,
    patterns: Arc<BTreeMap<String, Regex>>,
}

impl std::fmt::Debug for Condition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.expression.fmt(f)
    }
}

impl Condition {
    pub(crate) fn parse(source: &str) -> Result<Self, InvalidSetting> {
        Self::parse_setting("when", source, &[])
    }

    /// Parses any expression of the setting `field`. The caller supplies the variables that are `bound`.
    pub(crate) fn parse_setting(field: &str, source: &str, bound: &[&str]) -> Result<Self, InvalidSetting> {
        let invalid = |reason| InvalidSetting::new(field, reason);
        if source.len() > SOURCE_BYTES_MAX {
            return Err(invalid(format!("it has more than {SOURCE_BYTES_MAX} bytes")));
        }
        let expression = ENV.parser().max_recursion_depth(DEPTH_MAX).parse(source).map_err(|all| {
            invalid(
                all.errors
                    .iter()
                    .take(1)
                    .map(|error| format!("column {}: {}", error.pos.1, error.msg))
                    .collect(),
            )
        })?;
        let mut references = References::default();
        references.collect(&expression, bound).map_err(invalid)?;
        Ok(Self { expression, variables: references.variables, patterns: Arc::new(references.patterns) })
    }

    /// The library's own `matches` would compile its pattern for each message.
    fn add_matches(&self, context: &mut Context<'_, '_>) {
        let patterns = Arc::clone(&self.patterns);
        let matches = move |This(text): This<Arc<String>>, pattern: Arc<String>| {
            patterns.get(&*pattern).is_some_and(|regex| regex.is_match(&text))
        };
        context.add_function("matches", matches).expect("the feature `regex` is off");
    }

    pub(crate) fn needs_names(&self) -> bool {
        ["client_id", "user", "cn"].iter().any(|name| self.variables.contains_key(name))
    }

    pub(crate) fn tree(&self) -> &IdedExpr {
        &self.expression
    }

    /// The value for a message. Each step of a loop asks `interrupt`.
    pub(crate) fn resolve(
        &self,
        message: &Message<'_>,
        interrupt: &dyn Interrupt,
    ) -> Result<Value, ExecutionError> {
        self.scope(message, interrupt).resolve(&self.expression)
    }

    /// A message that lacks a field does not meet the condition. Other errors are failures.
    pub(crate) fn holds(&self, message: &Message<'_>) -> Result<bool, Failure> {
        let (work, bytes) = (AtomicUsize::new(0), message.payload.len() + message.properties.len());
        let is_exhausted = move || work.fetch_add(bytes, Ordering::Relaxed) > WORK_MAX;
        let cause = match self.resolve(message, &is_exhausted) {
            Ok(Value::Bool(result)) => return Ok(result),
            Err(ExecutionError::NoSuchKey(_) | ExecutionError::IndexOutOfBounds(_)) => return Ok(false),
            Ok(_) => "its result is neither true nor false".to_owned(),
            Err(error) => cause_of(&error),
        };
        Err(Failure::refused(format!("skipped a message for which `when` fails: {cause}")))
    }

    /// The variables and functions for one message. Each step of a loop asks `is_exhausted`.
    pub(crate) fn scope<'a>(
        &self,
        message: &Message<'_>,
        is_exhausted: &'a dyn Interrupt,
    ) -> Context<'a, 'a> {
        let mut scope = Context::with_env(Arc::clone(&ENV));
        scope.set_interrupt(is_exhausted);
        if !self.patterns.is_empty() {
            self.add_matches(&mut scope);
        }
        self.variables.iter().for_each(|(name, get)| scope.add_variable_from_value(*name, get(message)));
        scope
    }

    /// Whether it reads a part of the message that can be large.
    pub(crate) fn reads_content(&self) -> bool {
        ["payload", "payload_text", "property"].iter().any(|name| self.variables.contains_key(name))
    }
}

/// The cause of an error for an operator. The texts of most errors repeat values.
pub(crate) fn cause_of(error: &ExecutionError) -> String {
    match error {
        ExecutionError::NoSuchKey(_) | ExecutionError::IndexOutOfBounds(_) => {
            "the message lacks a field that it reads".to_owned()
        }
        ExecutionError::Interrupted => "its loops run too long for a message of this size".to_owned(),
        ExecutionError::NoSuchOverload(_) | ExecutionError::IterationBudgetExceeded { .. } => {
            error.to_string()
        }
        _ => "a value has the wrong type or range for its operation; numbers in a payload are doubles"
            .to_owned(),
    }
}

/// The variables and patterns of an expression.
#[derive(Default)]
struct References {
    variables: BTreeMap<&'static str, Getter>,
    patterns: BTreeMap<String, Regex>,
}

impl References {
    /// Fails for an unknown name. `bound` are the variables of the loops around the expression.
    fn collect(&mut self, expression: &IdedExpr, bound: &[&str]) -> Result<(), String> {
        match &expression.expr {
            Expr::Ident(name) if !bound.iter().chain(&TYPES).any(|known| known == name) => {
                let unknown = || {
                    format!(
                        "there is no variable `{name}`, only {}",
                        VARIABLES.map(|(name, _)| name).join(", ")
                    )
                };
                self.variables
                    .extend([VARIABLES.into_iter().find(|(known, _)| known == name).ok_or_else(unknown)?]);
            }
            Expr::Call(call) => self.add_call(call)?,
            Expr::Comprehension(fold) => {
                let inner = [bound, &[&fold.iter_var, &fold.accu_var]].concat();
                [&fold.loop_cond, &fold.loop_step, &fold.result]
                    .into_iter()
                    .try_for_each(|part| self.collect(part, &inner))?;
            }
            Expr::Struct(value) => return Err(format!("there is no type `{}`", value.type_name)),
            _ => {}
        }
        operands(expression).into_iter().try_for_each(|part| self.collect(part, bound))
    }

    fn add_call(&mut self, call: &CallExpr) -> Result<(), String> {
        match (call.func_name.as_str(), call.args.last().map(|last| &last.expr)) {
            ("matches", Some(Expr::Literal(LiteralValue::String(pattern)))) => {
                let regex = RegexBuilder::new(pattern.inner())
                    .size_limit(PATTERN_BYTES_MAX)
                    .build()
                    .map_err(|error| error.to_string())?;
                self.patterns.insert(pattern.inner().to_owned(), regex);
                Ok(())
            }
            ("matches", _) => Err("the pattern of `matches` must be a quoted string".to_owned()),
            (name, _) if name.starts_with(char::is_alphabetic) && ENV.function(name).is_none() => {
                Err(format!("there is no function `{name}`"))
            }
            _ => Ok(()),
        }
    }
}

/// The direct parts of an expression, except those that see the variables of its loop.
pub(crate) fn operands(expression: &IdedExpr) -> Vec<&IdedExpr> {
    match &expression.expr {
        Expr::Call(call) => call.target.as_deref().into_iter().chain(&call.args).collect(),
        Expr::Comprehension(fold) => vec![&fold.iter_range, &fold.accu_init],
        Expr::List(list) => list.elements.iter().collect(),
        Expr::Map(map) => map
            .entries
            .iter()
            .flat_map(|entry| match &entry.expr {
                EntryExpr::MapEntry(entry) => vec![&entry.key, &entry.value],
                EntryExpr::StructField(field) => vec![&field.value],
            })
            .collect(),
        Expr::Select(select) => vec![&select.operand],
        Expr::Struct(_) | Expr::Ident(_) | Expr::Literal(_) | Expr::Unspecified => Vec::new(),
    }
}

fn user_properties(message: &Message<'_>) -> Value {
    let mut first = HashMap::new();
    for property in RawProperties::new(message.properties).iter() {
        if let Property::UserProperty(name, value) = property {
            first.entry(name.to_owned()).or_insert_with(|| Value::from(value));
        }
    }
    first.into()
}

/// The payload as JSON, or else as a text, or else as bytes.
fn payload(message: &Message<'_>) -> Value {
    let Ok(text) = std::str::from_utf8(message.payload) else { return message.payload.to_vec().into() };
    serde_json::from_str(text).map_or_else(|_| text.into(), from_json)
}

/// Each number is a double, as the language definition says under "JSON Data Conversion".
pub(crate) fn from_json(json: Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(value),
        Json::Number(number) => number.as_f64().map_or(Value::Null, Value::Float),
        Json::String(text) => text.into(),
        Json::Array(items) => items.into_iter().map(from_json).collect::<Vec<_>>().into(),
        Json::Object(fields) => {
            fields.into_iter().map(|(name, value)| (name, from_json(value))).collect::<HashMap<_, _>>().into()
        }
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
            .map_err(|failure| failure.reason)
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
            ("payload[0] * 2 > 1", "skipped"),
            ("payload.all(a, payload.all(b, a == b))", "budget"),
            (&"(".repeat(2_000), "column"),
            (&format!("qos{}", "+1".repeat(1_000)), "column"),
            (&" ".repeat(3_000), "2048 bytes"),
        ] {
            let error = result(source, &payload).expect_err(source);
            assert!(error.contains(part) && !error.contains("secret"), "{source}: {error}");
        }
    }
}
