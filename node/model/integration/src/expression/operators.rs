//! The operators whose operands are all evaluated first.

use std::cmp::Ordering;
use std::rc::Rc;

use super::collections::Collections;
use super::error::{Evaluated, EvaluationError};
use super::number::Arithmetic;
use super::value::{Owned, Value, wrong_types};

/// The order of two values for the operator with this sign. `None`: one of two numbers is NaN.
pub(super) fn compare<'a>(
    sign: &str,
    left: &Value<'a>,
    right: &Value<'a>,
    collections: &mut Collections,
) -> Evaluated<Option<Ordering>> {
    let (left, right): (&[u8], &[u8]) = match (left, right) {
        (Value::Number(left), Value::Number(right)) => return Ok(left.compare(*right)),
        (Value::Bool(left), Value::Bool(right)) => return Ok(Some(left.cmp(right))),
        (Value::Text(left), Value::Text(right)) => (left.as_bytes(), right.as_bytes()),
        (Value::Bytes(left), Value::Bytes(right)) => (left, right),
        _ => return Err(wrong_types(sign, [left, right])),
    };
    collections.budget.spend(left.len().min(right.len()))?;
    Ok(Some(left.cmp(right)))
}

pub(super) fn calculate<'a>(
    operation: Arithmetic,
    left: Value<'a>,
    right: &Value<'a>,
    collections: &mut Collections,
) -> Evaluated<Value<'a>> {
    let adds = operation == Arithmetic::Add;
    let budget = &mut collections.budget;
    match (left, right) {
        (Value::Number(left), Value::Number(right)) => left.calculate(operation, *right).map(Value::Number),
        (Value::Text(left), Value::Text(right)) if adds => {
            left.joined(right, String::push_str, budget).map(Value::Text)
        }
        (Value::Bytes(left), Value::Bytes(right)) if adds => {
            left.joined(right, Vec::extend_from_slice, budget).map(Value::Bytes)
        }
        (left, _) if adds && left.is_list() && right.is_list() => join_lists(left, right, collections),
        (left, _) => Err(wrong_types(operation.sign(), [&left, right])),
    }
}

fn join_lists<'a>(left: Value<'a>, right: &Value<'a>, collections: &mut Collections) -> Evaluated<Value<'a>> {
    // `map` and `filter` add each element to a list that nobody else has.
    let unique = match left {
        Value::List(list) => Rc::try_unwrap(list).map_err(Value::List),
        other => Err(other),
    };
    let mut joined = unique.or_else(|shared| {
        let mut copy = Owned::empty(&mut collections.budget)?;
        append(&mut copy, &shared, collections).map(|()| copy)
    })?;
    append(&mut joined, right, collections)?;
    Ok(Value::List(Rc::new(joined)))
}

fn append<'a>(
    list: &mut Owned<Vec<Value<'a>>>,
    more: &Value<'a>,
    collections: &mut Collections,
) -> Evaluated<()> {
    let Some(members) = collections.members(more)? else { return Ok(()) };
    let budget = &mut collections.budget;
    (0..members.len()).try_for_each(|at| list.push(members.item(at, budget)?, budget))
}

/// The operator `in`.
pub(super) fn contains<'a>(
    container: &Value<'a>,
    wanted: &Value<'a>,
    collections: &mut Collections,
) -> Evaluated<bool> {
    if container.is_map() {
        return Ok(collections.get(container, wanted)?.is_some());
    }
    let members = collections.members(container)?.ok_or_else(|| wrong_types("in", [wanted, container]))?;
    for at in 0..members.len() {
        let element = members.item(at, &mut collections.budget)?;
        if collections.are_equal(&element, wanted)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// `container[key]` or `container.key`, by the `sign`. `None`: it has no such member.
fn member<'a>(
    sign: &str,
    container: &Value<'a>,
    key: &Value<'a>,
    collections: &mut Collections,
) -> Evaluated<Option<Value<'a>>> {
    match key {
        Value::Text(_) | Value::Number(_) | Value::Bool(_) if container.is_map() => {
            collections.get(container, key)
        }
        Value::Number(number) if container.is_list() => {
            let at = number.truncated().filter(|_| number.double().fract() == 0.0);
            let at = at.ok_or(EvaluationError::Value("an index is not a whole number"))?;
            let Some(members) = collections.members(container)? else { return Ok(None) };
            let at = usize::try_from(at).ok().filter(|at| *at < members.len());
            at.map(|at| members.item(at, &mut collections.budget)).transpose()
        }
        _ if sign == "." => Err(wrong_types(sign, [container])),
        _ => Err(wrong_types(sign, [container, key])),
    }
}

/// `container[key]`. It gives an optional if it `is_optional`, as `[?key]` and `.?key` are, or if the container is one.
pub(super) fn index<'a>(
    container: &Value<'a>,
    key: &Value<'a>,
    is_optional: bool,
    collections: &mut Collections,
) -> Evaluated<Value<'a>> {
    match container {
        Value::Optional(None) => Ok(Value::Optional(None)),
        Value::Optional(Some(inner)) => member("[]", inner, key, collections).map(Value::optional),
        _ if is_optional => member("[]", container, key, collections).map(Value::optional),
        _ => member("[]", container, key, collections)?.ok_or(EvaluationError::Missing),
    }
}

/// `container.field`, or `has(container.field)` if it `is_test`.
pub(super) fn select<'a>(
    container: &Value<'a>,
    field: &'a str,
    is_test: bool,
    collections: &mut Collections,
) -> Evaluated<Value<'a>> {
    let key = Value::text(field);
    let found = match container {
        Value::Optional(None) => None,
        Value::Optional(Some(inner)) if !inner.is_map() && !inner.is_list() => {
            return Err(EvaluationError::Missing);
        }
        Value::Optional(Some(inner)) => member(".", inner, &key, collections)?,
        _ => member(".", container, &key, collections)?,
    };
    match container {
        _ if is_test => Ok(Value::Bool(found.is_some())),
        Value::Optional(_) => Ok(Value::optional(found)),
        _ => found.ok_or(EvaluationError::Missing),
    }
}
