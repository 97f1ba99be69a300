//! The results of expressions, and a comparison with the interpreter of the library, which stored expressions rely on.

use std::collections::HashMap;
use std::sync::Arc;

use cel::{Context, Env, ExecutionError, Value as LibraryValue};
use serde_json::Value as Json;

use super::mixed_arithmetic::has_mixed_arithmetic;
use super::{EvaluationError, Evaluator, Expression};
use crate::batch::{Message, MessageId};

fn parse(source: &str) -> Expression {
    Expression::parse("when", source, &[]).unwrap_or_else(|invalid| panic!("{source}: {invalid}"))
}

fn evaluate(expression: &Expression, payload: &[u8]) -> Result<String, EvaluationError> {
    let message = Message {
        id: MessageId { partition: 0, offset: 0 },
        timestamp: 5,
        topic: "plant/7",
        payload,
        properties: &[],
        qos: holdfast_codec::Qos::AtLeastOnce,
        retain: false,
        client_id: None,
        user: None,
        common_name: None,
    };
    let bytes = Evaluator::new(expression, message, 256_000_000, &|| true).payload(None)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn assert_results(cases: &[(&str, &str, &str)]) {
    for (source, payload, expected) in cases {
        let result = evaluate(&parse(source), payload.as_bytes()).unwrap_or_else(|error| error.to_string());
        assert_eq!(result, *expected, "{source} for {payload}");
    }
}

#[test]
fn the_examples_of_the_manual_have_their_results() {
    let (_, table) =
        include_str!("../../../../../docs/reference/conditions.md").split_once("| example |").unwrap();
    let rows: Vec<Vec<_>> = table
        .lines()
        .skip(2)
        .take_while(|line| !line.is_empty())
        .map(|line| line.split(" | ").collect())
        .collect();
    assert!(rows.len() > 10);
    for row in rows {
        for example in row[0].split('`').skip(1).step_by(2) {
            assert_results(&[(example, "", row[1].trim_matches('`'))]);
        }
    }
}

#[test]
fn a_number_that_is_copied_keeps_its_value() {
    for exact in [
        "1795292668348461057",
        "-9223372036854775808",
        "18446744073709551615",
        "123456789012345678901234567890",
        "1000000000000000000",
        "14.649999618530273",
        "0.1234567890123456789012",
        "1e-999",
    ] {
        assert_results(&[
            ("payload[0]", &format!("[{exact}]"), exact),
            ("{'a': [payload]}", exact, &format!("{{\"a\":[{exact}]}}")),
        ]);
    }
    assert_results(&[
        ("payload", "[21.0, 1.50, 1e3, -0]", "[21,1.5,1000,0]"),
        ("string(payload)", "1795292668348461057", "1795292668348461057"),
        ("int(payload)", "1795292668348461057", "1795292668348461057"),
        ("uint(payload)", "18446744073709551615", "18446744073709551615"),
        ("-payload", "1795292668348461057", "-1795292668348461057"),
        ("payload[1] - payload[0]", "[1795292668348461057, 1795292668348461100]", "43"),
        ("round(payload)", "1795292668348461057", "1795292668348461057"),
    ]);
}

#[test]
fn integers_of_64_bits_compare_exactly_in_any_spelling() {
    let is_owner = "payload == 1795292668348461056";
    assert_results(&[
        (is_owner, "1795292668348461056", "true"),
        (is_owner, "1.795292668348461056e18", "true"),
        (is_owner, "1795292668348461100", "false"),
        (is_owner, "1795292668348461100.0", "false"),
        (is_owner, "1795292668348461056.5", "false"),
        ("payload < -1795292668348461057", "-1795292668348461058", "true"),
        ("payload in [18446744073709551615u]", "18446744073709551614", "false"),
        ("payload in {1795292668348461057: 1}", "1795292668348461058", "false"),
        ("payload[0] == payload[1]", "[[9007199254740992], [9007199254740993]]", "false"),
        ("payload == 1795292668348461057.0", "1795292668348461057", "true"),
    ]);
}

#[test]
fn whole_literals_mix_with_the_numbers_of_a_payload() {
    assert_results(&[
        ("payload * 9 / 5 + 32", "21", "69.8"),
        ("payload / 2", "7", "3.5"),
        ("7 / 2", "", "3"),
        ("payload % 2", "7", "1"),
        ("payload % 0", "7", "it divides by zero"),
        ("type(payload * 2) == double", "7", "true"),
        (
            "[round(payload), round(payload, 1), abs(payload), abs(-3), (2.5).round()]",
            "-21.46",
            "[-21,-21.5,21.46,3,3]",
        ),
        ("payload.map(n, round(n, 2))", "[1.005, 0.285, 2.675, -1.005, 1e-7]", "[1.01,0.29,2.68,-1.01,0]"),
        ("string(round(payload))", "-0.4", "0"),
        ("payload.split(',').map(part, part.trim())", " a, b,", r#"["a","b",""]"#),
        ("(payload + '\u{e4}').split('')", "a", "[\"a\",\"\u{e4}\"]"),
    ]);
}

#[test]
fn json_is_read_behind_a_byte_order_mark_and_before_nuls() {
    assert_results(&[
        ("payload.t", "\u{feff}{\"t\":1}", "1"),
        ("payload.t", "{\"t\":1}\r\n\0\0", "1"),
        ("payload == 'ON\\x00'", "ON\0", "true"),
        ("payload.t", r#"{"t":21.5,"h":nan}"#, "the payload is not JSON: expected ident at line 1 column 16"),
        ("payload.t > 1", r#"{"t":"21.5"}"#, "`>` does not take string and int"),
    ]);
    let error = evaluate(&parse("payload.t"), b"{\"t\":\"\xE4\"}").unwrap_err();
    assert_eq!(error.to_string(), "the payload is not JSON: invalid UTF-8 at byte 7");
}

#[test]
fn large_json_is_read_through_its_index_like_small_json() {
    let filler = (0..300).map(|number| format!("\"k{number}\":[{number}],")).collect::<String>();
    let payload = format!(r#"{{"a":1,{filler}"\u0061":2,"z":[{}7]}}"#, "0,".repeat(600));
    let source = "[payload.a, payload.a, payload.k17[0], has(payload.b), size(payload), payload.z[600], payload.z[600]]";
    assert_results(&[(source, &payload, "[2,2,17,false,302,7,7]")]);
}

#[test]
fn memory_and_steps_end_an_expression_that_grows_without_bounds() {
    let doubled = |step: &str| format!("[payload]{}", format!(".map(a, {step})").repeat(11));
    let large = "x".repeat(100_000);
    for (source, cause) in [
        (doubled("a + a + a + a"), "too much memory"),
        (doubled("[a, a, a, a, a, a]"), "too much memory"),
        (format!("{0} == {0} || true", doubled("[a, a, a, a, a, a]")), "too many steps"),
    ] {
        let error = evaluate(&parse(&source), large.as_bytes()).unwrap_err();
        assert!(error.is_bound() && error.to_string().contains(cause), "{source}: {error}");
    }
    // What a step has used is free again for the next one.
    assert_results(&[(&format!("{:?}.all(n, size(payload + payload) > n)", [1; 400]), &large, "true")]);
}

#[test]
fn classes_that_match_beyond_ascii_get_a_warning() {
    for (pattern, count) in [(r"^\d+$", 1), (r"\W\D", 2), (r"\\d[0-9]", 0), (r"(?-u)\d", 0)] {
        let warnings = Vec::from_iter(parse(&format!("topic.matches(r'{pattern}')")).warnings());
        assert_eq!(warnings.len(), count, "{pattern}");
        assert!(warnings.iter().all(|warning| warning.contains("[0-9]")));
    }
    assert_results(&[(r"payload_text.matches(r'^\d+$')", "\u{661}\u{662}", "true")]);
}

const PAYLOAD: &str = r#" {"n": 2, "x": -1.5, "s": "a\"\u00e4", "t": true, "z": null, "l": [1, 2.5, "a", [0]], "m": {"a": {"b": []}}, "n": 1} "#;
const LEAVES: [&str; 26] = [
    "payload",
    "payload.n",
    "payload.x",
    "payload.s",
    "payload.t",
    "payload.z",
    "payload.l",
    "payload.m",
    "payload.gone",
    "payload.?n",
    "payload.?gone",
    "payload.?m",
    "topic",
    "qos",
    "0",
    "1",
    "-7",
    "2u",
    "1.0",
    "'a'",
    "'1'",
    "b'a'",
    "false",
    "null",
    "double",
    "[1, 0]",
];
/// Each `#` is an operand, and each `$` one that may be the variable of the loop.
const FORMS: [&str; 53] = [
    "(# + #)",
    "(# - #)",
    "(# * #)",
    "(# / #)",
    "(# % #)",
    "(# == #)",
    "(# != #)",
    "(# < #)",
    "(# <= #)",
    "(# > #)",
    "(# >= #)",
    "(# && #)",
    "(# || #)",
    "(# in #)",
    "(# ? # : #)",
    "(!(#))",
    "(-(#))",
    "(#)[#]",
    "(#)[?#]",
    "(#).a",
    "(#).?a",
    "has((#).a)",
    "[#, #]",
    "[?#]",
    "{#: #}",
    "{'b': #, 'a': #}",
    "{?'a': #}",
    "size(#)",
    "(#).size()",
    "int(#)",
    "uint(#)",
    "double(#)",
    "string(#)",
    "bool(#)",
    "bytes(#)",
    "type(#)",
    "dyn(#)",
    "(#).contains(#)",
    "(#).startsWith(#)",
    "(#).endsWith(#)",
    "(#).hasValue()",
    "(#).value()",
    "(#).or(#)",
    "(#).orValue(#)",
    "(#).optMap(v, $)",
    "(#).optFlatMap(v, $)",
    "payload.l.all(v, $ > #)",
    "payload.l.exists(v, $ == #)",
    "payload.l.exists(v, $ < #)",
    "[#, #].exists_one(v, $)",
    "[#, #].filter(v, $)",
    "[#].map(v, $, $)",
    "payload.m.map(v, [$])",
];

struct Generator(u64);

impl Generator {
    fn below(&mut self, count: usize) -> usize {
        self.0 = holdfast_node_base::routing::hash(&self.0.to_le_bytes());
        self.0 as usize % count
    }

    fn source(&mut self, depth: usize) -> String {
        if depth == 0 {
            return LEAVES[self.below(LEAVES.len())].to_owned();
        }
        let mut source = String::new();
        for character in FORMS[self.below(FORMS.len())].chars() {
            match character {
                '$' if self.below(3) > 0 => source.push('v'),
                '#' | '$' => {
                    let depth = self.below(depth);
                    source += &self.source(depth);
                }
                other => source.push(other),
            }
        }
        source
    }
}

fn to_library(json: Json) -> LibraryValue {
    match json {
        Json::Null => LibraryValue::Null,
        Json::Bool(truth) => truth.into(),
        Json::Number(number) => number.as_f64().into(),
        Json::String(text) => text.into(),
        Json::Array(items) => Vec::from_iter(items.into_iter().map(to_library)).into(),
        Json::Object(fields) => {
            HashMap::<_, _>::from_iter(fields.into_iter().map(|(name, value)| (name, to_library(value))))
                .into()
        }
    }
}

fn from_library(value: &LibraryValue) -> Option<Json> {
    Some(match value {
        LibraryValue::Null => Json::Null,
        LibraryValue::Bool(truth) => (*truth).into(),
        LibraryValue::Int(number) => (*number).into(),
        LibraryValue::UInt(number) => (*number).into(),
        LibraryValue::Float(number) if number.fract() == 0.0 => (*number as i64).into(),
        LibraryValue::Float(number) => serde_json::Number::from_f64(*number)?.into(),
        LibraryValue::String(text) => text.as_str().into(),
        LibraryValue::List(items) => items.iter().map(from_library).collect::<Option<_>>()?,
        LibraryValue::Map(map) => {
            let mut fields = map
                .map
                .iter()
                .map(|(key, value)| Some((key.to_string(), from_library(value)?)))
                .collect::<Option<Vec<_>>>()?;
            fields.sort_by(|(one, _), (other, _)| one.cmp(other));
            fields.into_iter().collect()
        }
        _ => return None,
    })
}

#[test]
fn generated_expressions_have_the_results_of_the_library() {
    let mut context = Context::with_env(Arc::new(Env::stdlib()));
    context.add_variable_from_value("payload", to_library(serde_json::from_str(PAYLOAD).unwrap()));
    context.add_variable_from_value("topic", "plant/7");
    context.add_variable_from_value("qos", 1);
    let mut generator = Generator(1);
    let mut results = 0;
    for _ in 0..10_000 {
        let source = generator.source(3);
        let Ok(expression) = Expression::parse("when", &source, &[]) else { continue };
        let expected = match context.resolve(expression.tree()) {
            Ok(LibraryValue::String(text)) => Ok(text.to_string()),
            Ok(LibraryValue::Bytes(bytes)) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            Ok(other) => from_library(&other).map(|json| json.to_string()).ok_or(false),
            Err(error) => {
                Err(matches!(error, ExecutionError::NoSuchKey(_) | ExecutionError::IndexOutOfBounds(_)))
            }
        };
        // An error is told only as whether a field is missing, because that alone makes `when` false.
        let found =
            evaluate(&expression, PAYLOAD.as_bytes()).map_err(|error| error == EvaluationError::Missing);
        let has_new_result = expected == Err(false) && has_mixed_arithmetic(expression.tree());
        assert!(found == expected || has_new_result, "{source}: {found:?}, and in the library {expected:?}");
        results += usize::from(found.is_ok());
    }
    assert!(results > 1_000, "only {results} have a result");
}
