//! The functions, except `matches`. docs/reference/conditions.md lists them.

use std::borrow::Cow;
use std::ops::RangeInclusive;
use std::rc::Rc;

use super::budget::Budget;
use super::collections::Collections;
use super::error::{Evaluated, EvaluationError};
use super::number::{Number, OUT_OF_RANGE};
use super::value::{Owned, Shared, Value, wrong_types};

/// The functions that the standard library of CEL lacks, with the numbers of their arguments. The first argument may stand
/// before a dot.
pub(super) const EXTENDED: [(&str, RangeInclusive<usize>); 4] =
    [("abs", 1..=1), ("round", 1..=2), ("split", 2..=2), ("trim", 1..=1)];

/// A double has no more decimal places.
const PLACES_MAX: u8 = 15;

/// Calls a function. If it `is_method`, the first argument stood before the dot.
pub(super) fn call<'a>(
    name: &str,
    is_method: bool,
    arguments: &[Value<'a>],
    collections: &mut Collections,
) -> Evaluated<Value<'a>> {
    let budget = &mut collections.budget;
    let wrong = || wrong_types(name, arguments);
    let count = |count: usize| Value::int(count as i64);
    Ok(match (name, is_method, arguments) {
        ("size", _, [Value::Text(text)]) => count(read(text, budget)?.chars().count()),
        ("size", _, [Value::Bytes(bytes)]) => count(bytes.len()),
        ("size", _, [other]) => count(collections.members(other)?.ok_or_else(wrong)?.len()),
        ("contains", true, [Value::Text(text), Value::Text(part)]) => {
            Value::Bool(read(text, budget)?.contains(&**part))
        }
        ("startsWith", true, [Value::Text(text), Value::Text(part)]) => {
            Value::Bool(text.starts_with(read(part, budget)?))
        }
        ("endsWith", true, [Value::Text(text), Value::Text(part)]) => {
            Value::Bool(text.ends_with(read(part, budget)?))
        }
        ("trim", _, [Value::Text(text)]) => part_of(text, read(text, budget)?.trim(), budget)?,
        ("split", _, [Value::Text(text), Value::Text(separator)]) => split(text, separator, budget)?,
        ("abs", _, [Value::Number(number)]) if number.double().is_sign_negative() => {
            Value::Number(number.negated()?)
        }
        ("abs", _, [number @ Value::Number(_)]) => number.clone(),
        ("round", _, [Value::Number(number)]) => Value::Number(number.rounded(0)),
        ("round", _, [Value::Number(number), Value::Number(places)]) => {
            Value::Number(number.rounded(checked_places(*places)?))
        }
        ("hasValue", true, [Value::Optional(value)]) => Value::Bool(value.is_some()),
        ("value", true, [Value::Optional(None)]) => {
            return Err(EvaluationError::Value("an optional has no value"));
        }
        ("value", true, [Value::Optional(Some(value))])
        | ("orValue", true, [Value::Optional(Some(value)), _]) => (**value).clone(),
        ("orValue", true, [Value::Optional(None), other])
        | ("or", true, [Value::Optional(None), other @ Value::Optional(_)])
        | ("or", true, [other @ Value::Optional(_), Value::Optional(_)])
        | ("dyn", false, [other]) => other.clone(),
        // `optMap` and `optFlatMap` are made of these two.
        ("optional.of", false, [value]) => Value::optional(Some(value.clone())),
        ("optional.none", false, []) => Value::Optional(None),
        ("type", false, [value]) => Value::Type(value.type_name()),
        (_, false, [value]) => convert(value, name, budget)?.ok_or_else(wrong)?,
        _ => return Err(wrong()),
    })
}

/// Counts the work to read a string.
fn read<'a>(text: &'a str, budget: &mut Budget) -> Evaluated<&'a str> {
    budget.spend(text.len()).map(|()| text)
}

/// A slice of `whole` as a value. It needs no memory if `whole` is a part of the message.
fn part_of<'a>(whole: &Shared<'a, str>, part: &str, budget: &mut Budget) -> Evaluated<Value<'a>> {
    let Shared::Borrowed(whole) = whole else { return Value::computed_text(part.to_owned(), budget) };
    let start = part.as_ptr().addr() - whole.as_ptr().addr();
    Ok(Value::text(&whole[start..start + part.len()]))
}

pub(super) fn split<'a>(
    text: &Shared<'a, str>,
    separator: &str,
    budget: &mut Budget,
) -> Evaluated<Value<'a>> {
    let mut parts = Owned::empty(budget)?;
    // An empty separator gives the characters, and Rust adds an empty part at each end of them.
    for part in read(text, budget)?.split(separator).filter(|part| !(part.is_empty() && separator.is_empty()))
    {
        parts.push(part_of(text, part, budget)?, budget)?;
    }
    Ok(Value::List(Rc::new(parts)))
}

fn checked_places(places: Number<'_>) -> Evaluated<u8> {
    let whole = places.truncated().filter(|_| places.double().fract() == 0.0);
    let checked = whole.and_then(|places| u8::try_from(places).ok()).filter(|places| *places <= PLACES_MAX);
    checked.ok_or(EvaluationError::Value("`round` takes from 0 to 15 places"))
}

/// A value as the type with this name. `None`: there is no such conversion.
fn convert<'a>(value: &Value<'a>, type_name: &str, budget: &mut Budget) -> Evaluated<Option<Value<'a>>> {
    const NO_NUMBER: EvaluationError =
        EvaluationError::Value("a string is not a number of the type that it is converted to");
    let number = match (type_name, value) {
        ("int", Value::Number(number)) => {
            Number::Int(number.truncated().and_then(|whole| whole.try_into().ok()).ok_or(OUT_OF_RANGE)?)
        }
        ("uint", Value::Number(number)) => {
            let whole = number.truncated().filter(|_| number.double() >= 0.0);
            Number::Uint(whole.and_then(|whole| whole.try_into().ok()).ok_or(OUT_OF_RANGE)?)
        }
        ("double", Value::Number(number)) => Number::Double(number.double()),
        ("int", Value::Text(text)) => Number::Int(read(text, budget)?.parse().map_err(|_| NO_NUMBER)?),
        ("uint", Value::Text(text)) => Number::Uint(read(text, budget)?.parse().map_err(|_| NO_NUMBER)?),
        ("double", Value::Text(text)) => Number::Double(read(text, budget)?.parse().map_err(|_| NO_NUMBER)?),
        _ => return convert_to_other(value, type_name, budget),
    };
    Ok(Some(Value::Number(number)))
}

/// The same for the types that are no numbers.
fn convert_to_other<'a>(
    value: &Value<'a>,
    type_name: &str,
    budget: &mut Budget,
) -> Evaluated<Option<Value<'a>>> {
    Ok(Some(match (type_name, value) {
        ("bool", Value::Bool(_)) | ("string", Value::Text(_)) | ("bytes", Value::Bytes(_)) => value.clone(),
        ("bool", Value::Text(text)) => Value::Bool(match &**text {
            "1" | "t" | "true" | "TRUE" | "True" => true,
            "0" | "f" | "false" | "FALSE" | "False" => false,
            _ => return Err(EvaluationError::Value("a string is neither true nor false")),
        }),
        ("string", Value::Bool(truth)) => Value::text(if *truth { "true" } else { "false" }),
        ("string", Value::Number(number)) => Value::computed_text(number.text(), budget)?,
        ("string", Value::Bytes(bytes)) => {
            budget.spend(bytes.len())?;
            let text = str::from_utf8(bytes).map_err(|_| EvaluationError::Value("bytes are not UTF-8"))?;
            Value::computed_text(text.to_owned(), budget)?
        }
        ("bytes", Value::Text(Shared::Borrowed(text))) => Value::Bytes(Shared::Borrowed(text.as_bytes())),
        ("bytes", Value::Text(text)) => {
            Value::Bytes(Shared::new(Cow::Owned(text.as_bytes().to_vec()), budget)?)
        }
        _ => return Ok(None),
    }))
}
