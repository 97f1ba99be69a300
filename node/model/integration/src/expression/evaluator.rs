//! Walks the tree of an expression for one message.

use std::cmp::Ordering;
use std::rc::Rc;

use cel::IdedExpr;
use cel::common::ast::{
    CallExpr, ComprehensionExpr, EntryExpr, Expr, ListExpr, LiteralValue, MapExpr, operators as names,
};

use super::budget::Budget;
use super::collections::{Collections, Members};
use super::error::{Evaluated, EvaluationError};
use super::number::{Arithmetic, Number};
use super::parsed::Expression;
use super::references::TYPES;
use super::value::{Owned, Shared, Value, wrong_types};
use super::variables::Variables;
use super::{functions, json, operators, output};
use crate::batch::Message;
use crate::format::json_payload;

/// Steps of all loops for one result.
const ITERATIONS_MAX: u32 = 10_000;
/// Work for one operator or operand.
const NODE_WORK: usize = 10;
/// The variable in which the parser lets a macro collect its result. No source can name it.
const ACCUMULATOR: &str = "@result";

/// Gives the results of an expression for one message. They share one budget.
pub(crate) struct Evaluator<'a> {
    expression: &'a Expression,
    variables: Variables<'a>,
    collections: Collections,
    /// The variables of loops and of `each`, the innermost last.
    locals: Vec<(&'a str, Value<'a>)>,
    iterations: u32,
    /// Asked before each step of a loop.
    may_iterate: &'a dyn Fn() -> bool,
}

impl<'a> Evaluator<'a> {
    /// The unit of `work_max` is one byte that is read.
    pub(crate) fn new(
        expression: &'a Expression,
        message: Message<'a>,
        work_max: usize,
        may_iterate: &'a dyn Fn() -> bool,
    ) -> Self {
        let budget = Budget::new(message.payload.len() + message.properties.len(), work_max);
        Self {
            expression,
            variables: Variables::new(message),
            collections: Collections::new(budget),
            locals: Vec::new(),
            iterations: 0,
            may_iterate,
        }
    }

    /// The result of a condition.
    pub(crate) fn condition(&mut self) -> Evaluated<bool> {
        match self.result()? {
            Value::Bool(truth) => Ok(truth),
            _ => Err(EvaluationError::Value("its result is neither true nor false")),
        }
    }

    /// The result as a payload. `element` has `index` and `item`; the latter is a slice of the message.
    pub(crate) fn payload(&mut self, element: Option<(u64, &str)>) -> Evaluated<Vec<u8>> {
        self.locals.clear();
        if let Some((index, item)) = element {
            let payload = self.variables.message.payload;
            let start = item.as_ptr().addr() - payload.as_ptr().addr();
            let item = json_payload::checked(&payload[start..start + item.len()]).map_err(|_| {
                EvaluationError::Value("an element is too deep, or has an invalid number or string")
            })?;
            self.locals.push(("item", json::read(item, &mut self.collections.budget)?));
            self.locals.push(("index", Value::int(index.cast_signed())));
        }
        let result = self.result()?;
        output::payload(&result, &mut self.collections)
    }

    fn result(&mut self) -> Evaluated<Value<'a>> {
        self.iterations = 0;
        self.value(self.expression.tree()).map_err(|error| self.variables.explain(error))
    }

    fn value(&mut self, expression: &'a IdedExpr) -> Evaluated<Value<'a>> {
        self.collections.budget.spend(NODE_WORK)?;
        match &expression.expr {
            Expr::Literal(literal) => Ok(literal_value(literal)),
            Expr::Ident(name) => self.variable(name),
            Expr::Select(select) => {
                let container = self.value(&select.operand)?;
                operators::select(&container, &select.field, select.test, &mut self.collections)
            }
            Expr::Call(call) => self.call(call),
            Expr::List(list) => self.list(list),
            Expr::Map(map) => self.map(map),
            Expr::Comprehension(fold) => self.fold(fold),
            Expr::Struct(_) | Expr::Unspecified => Err(EvaluationError::Value("it has an unknown type")),
        }
    }

    fn variable(&mut self, name: &str) -> Evaluated<Value<'a>> {
        if let Some((_, value)) = self.locals.iter().rfind(|(local, _)| *local == name) {
            return Ok(value.clone());
        }
        let as_type = || TYPES.into_iter().find(|known| *known == name).map(Value::Type);
        let found = self.variables.get(name, &mut self.collections.budget)?.or_else(as_type);
        found.ok_or(EvaluationError::Value("it names a variable outside of its loop"))
    }

    /// An operand that must be true or false.
    fn truth(&mut self, sign: &str, expression: &'a IdedExpr) -> Evaluated<bool> {
        match self.value(expression)? {
            Value::Bool(truth) => Ok(truth),
            other => Err(wrong_types(sign, [&other])),
        }
    }

    fn call(&mut self, call: &'a CallExpr) -> Evaluated<Value<'a>> {
        match (call.func_name.as_str(), &call.args[..]) {
            (names::CONDITIONAL, [condition, then, otherwise]) => {
                let branch = if self.truth("?", condition)? { then } else { otherwise };
                self.value(branch)
            }
            (names::LOGICAL_OR, [left, right]) => self.logical("||", true, left, right).map(Value::Bool),
            (names::LOGICAL_AND, [left, right]) => self.logical("&&", false, left, right).map(Value::Bool),
            (names::LOGICAL_NOT, [operand]) => Ok(Value::Bool(!self.truth("!", operand)?)),
            // `all` and `exists` ask this about their result so far, which is never an error.
            (names::NOT_STRICTLY_FALSE, [operand]) => self.value(operand),
            (names::NEGATE, [operand]) => match self.value(operand)? {
                Value::Number(number) => number.negated().map(Value::Number),
                other => Err(wrong_types("-", [&other])),
            },
            (name, [left, right]) if name.starts_with(['_', '@']) => self.binary(name, left, right),
            _ => self.function(call),
        }
    }

    /// `||` or `&&`. An operand with the `decisive` value hides an error of the other one.
    fn logical(
        &mut self,
        sign: &str,
        decisive: bool,
        left: &'a IdedExpr,
        right: &'a IdedExpr,
    ) -> Evaluated<bool> {
        let left = self.truth(sign, left);
        if left == Ok(decisive) || left.as_ref().is_err_and(EvaluationError::is_bound) {
            return left;
        }
        match self.value(right)? {
            Value::Bool(right) if right == decisive => Ok(decisive),
            Value::Bool(_) => left,
            other => left.and(Err(wrong_types(sign, [&other]))),
        }
    }

    fn binary(&mut self, name: &str, left: &'a IdedExpr, right: &'a IdedExpr) -> Evaluated<Value<'a>> {
        let left = match &left.expr {
            // The step of the loop replaces it, so its list can grow in place.
            Expr::Ident(variable) if variable == ACCUMULATOR && name == names::ADD => self.take_accumulator(),
            _ => self.value(left)?,
        };
        if matches!((name, &left), (names::INDEX | names::OPT_INDEX, Value::Optional(None))) {
            return Ok(left);
        }
        let right = self.value(right)?;
        let collections = &mut self.collections;
        let mut is_ordered = |sign, holds: fn(Ordering) -> bool| {
            operators::compare(sign, &left, &right, collections)
                .map(|order| Value::Bool(order.is_some_and(holds)))
        };
        match name {
            names::LESS => is_ordered("<", Ordering::is_lt),
            names::LESS_EQUALS => is_ordered("<=", Ordering::is_le),
            names::GREATER => is_ordered(">", Ordering::is_gt),
            names::GREATER_EQUALS => is_ordered(">=", Ordering::is_ge),
            names::EQUALS => collections.are_equal(&left, &right).map(Value::Bool),
            names::NOT_EQUALS => {
                collections.are_equal(&left, &right).map(|are_equal| Value::Bool(!are_equal))
            }
            names::IN => operators::contains(&right, &left, collections).map(Value::Bool),
            names::INDEX => operators::index(&left, &right, false, collections),
            names::OPT_INDEX | names::OPT_SELECT => operators::index(&left, &right, true, collections),
            names::ADD => operators::calculate(Arithmetic::Add, left, &right, collections),
            names::SUBSTRACT => operators::calculate(Arithmetic::Subtract, left, &right, collections),
            names::MULTIPLY => operators::calculate(Arithmetic::Multiply, left, &right, collections),
            names::DIVIDE => operators::calculate(Arithmetic::Divide, left, &right, collections),
            names::MODULO => operators::calculate(Arithmetic::Remainder, left, &right, collections),
            _ => Err(wrong_types(name, [&left, &right])),
        }
    }

    fn take_accumulator(&mut self) -> Value<'a> {
        let innermost = self.locals.iter_mut().rfind(|(name, _)| *name == ACCUMULATOR);
        innermost.map_or(Value::Null, |(_, value)| std::mem::replace(value, Value::Null))
    }

    fn function(&mut self, call: &'a CallExpr) -> Evaluated<Value<'a>> {
        let mut arguments =
            call.args.iter().map(|argument| self.value(argument)).collect::<Evaluated<Vec<_>>>()?;
        if let Some(target) = &call.target {
            arguments.insert(0, self.value(target)?);
        }
        // A leading dot only says that the name is in no namespace.
        let name = call.func_name.trim_start_matches('.');
        if let ("matches", [Value::Text(text), Value::Text(pattern)]) = (name, &arguments[..]) {
            self.collections.budget.spend(text.len())?;
            return Ok(Value::Bool(self.expression.is_match(pattern, text)));
        }
        functions::call(name, call.target.is_some(), &arguments, &mut self.collections)
    }

    /// The value of an element or an entry. `None`: it `is_optional`, as in `[?a]`, and absent.
    fn present(&mut self, expression: &'a IdedExpr, is_optional: bool) -> Evaluated<Option<Value<'a>>> {
        Ok(match self.value(expression)? {
            Value::Optional(inner) if is_optional => inner.map(Rc::unwrap_or_clone),
            value => Some(value),
        })
    }

    fn list(&mut self, list: &'a ListExpr) -> Evaluated<Value<'a>> {
        let mut elements = Owned::empty(&mut self.collections.budget)?;
        for (at, element) in list.elements.iter().enumerate() {
            if let Some(value) = self.present(element, list.optional_indices.contains(&at))? {
                elements.push(value, &mut self.collections.budget)?;
            }
        }
        Ok(Value::List(Rc::new(elements)))
    }

    fn map(&mut self, map: &'a MapExpr) -> Evaluated<Value<'a>> {
        let mut entries: Owned<Vec<_>> = Owned::empty(&mut self.collections.budget)?;
        for entry in &map.entries {
            let EntryExpr::MapEntry(entry) = &entry.expr else { continue };
            let key = self.value(&entry.key)?;
            if !matches!(
                key,
                Value::Text(_) | Value::Bool(_) | Value::Number(Number::Int(_) | Number::Uint(_))
            ) {
                return Err(wrong_types("{}", [&key]));
            }
            let Some(value) = self.present(&entry.value, entry.optional)? else { continue };
            if self.collections.find_entry(&entries.content, &key)?.is_some() {
                return Err(EvaluationError::Value("a map has a key twice"));
            }
            entries.push((key, value), &mut self.collections.budget)?;
        }
        Ok(Value::Map(Rc::new(entries)))
    }

    /// A macro such as `all` or `map`.
    fn fold(&mut self, fold: &'a ComprehensionExpr) -> Evaluated<Value<'a>> {
        let initial = self.value(&fold.accu_init)?;
        let range = self.value(&fold.iter_range)?;
        let members = self
            .collections
            .members(&range)?
            .ok_or_else(|| wrong_types("all, exists, filter or map", [&range]))?;
        let outer = self.locals.len();
        self.locals.push((&fold.accu_var, initial));
        let ended = self.iterate(fold, &members, outer);
        self.locals.truncate(outer + 1);
        let result = ended.and_then(|()| self.value(&fold.result));
        self.locals.truncate(outer);
        result
    }

    /// Runs the steps of a loop. `accumulator` is the place of its result in `locals`.
    fn iterate(
        &mut self,
        fold: &'a ComprehensionExpr,
        members: &Members<'a>,
        accumulator: usize,
    ) -> Evaluated<()> {
        // As with `&&` and `||`, one element can decide `all` and `exists`, and hide the errors of the others.
        let decisive = match &fold.loop_step.expr {
            Expr::Call(step) if step.func_name == names::LOGICAL_AND => Some(false),
            Expr::Call(step) if step.func_name == names::LOGICAL_OR => Some(true),
            _ => None,
        };
        let mut outcome = Ok(());
        for at in 0..members.len() {
            self.count_iteration()?;
            self.locals.truncate(accumulator + 1);
            self.locals.push((&fold.iter_var, members.item(at, &mut self.collections.budget)?));
            if !self.truth("?", &fold.loop_cond)? {
                break;
            }
            match self.value(&fold.loop_step) {
                Err(error) if error.is_bound() || decisive.is_none() => return Err(error),
                Err(error) => outcome = Err(error),
                Ok(Value::Bool(truth)) if outcome.is_err() && Some(truth) != decisive => {}
                Ok(value) => {
                    outcome = Ok(());
                    self.locals[accumulator].1 = value;
                }
            }
        }
        outcome
    }

    fn count_iteration(&mut self) -> Evaluated<()> {
        self.iterations += 1;
        if self.iterations > ITERATIONS_MAX {
            return Err(EvaluationError::Bound("its loops exceed their budget of 10000 steps"));
        }
        if !(self.may_iterate)() {
            return Err(EvaluationError::Bound("its loops run too long for a message of this size"));
        }
        Ok(())
    }
}

fn literal_value(literal: &LiteralValue) -> Value<'_> {
    match literal {
        LiteralValue::Null => Value::Null,
        LiteralValue::Boolean(truth) => Value::Bool(*truth.inner()),
        LiteralValue::Int(number) => Value::int(*number.inner()),
        LiteralValue::UInt(number) => Value::Number(Number::Uint(*number.inner())),
        LiteralValue::Double(number) => Value::Number(Number::Double(*number.inner())),
        LiteralValue::String(text) => Value::text(text.inner()),
        LiteralValue::Bytes(bytes) => Value::Bytes(Shared::Borrowed(bytes.inner())),
    }
}
