//! The setting `require`: a condition that runs on the thread of the publisher, and so has a budget.
//!
//! The unit of work is about one comparison. Work is counted and not timed, so all nodes decide alike.

use std::borrow::Cow;
use std::cell::{Cell, OnceCell};

use cel::IdedExpr;
use cel::common::ast::{Expr, LiteralValue, operators};
use regex_syntax::hir::{Hir, HirKind};

use super::duplicate_keys::has_duplicate_key;
use crate::batch::Message;
use crate::expression::{EvaluationError, Evaluator, Expression, TYPES, operands};
use crate::format::json_payload;

/// Work of all rules for one message, at most.
pub const MESSAGE_WORK_MAX: usize = 4_000_000;
/// Budget of an empty message.
const MESSAGE_WORK_MIN: usize = 50_000;
/// Budget for each byte of a message. Many small messages in one read must not cost the maximum each.
const BUDGET_PER_BYTE: usize = 500;
/// Size of a payload that a condition reads.
const PAYLOAD_BYTES_MAX: usize = 64 * 1024;
/// Work to prepare an evaluation.
const START_WORK: usize = 200;
/// Work to turn one byte into a value.
const DECODE_WORK: usize = 10;
/// Work for one operator or operand.
const NODE_WORK: usize = 10;
/// Positions of all patterns of a condition. At worst, a search tries each position for each byte.
const POSITIONS_MAX: usize = 200;
/// Positions that count as one unit of work for each byte. Most searches try very few of them.
const POSITIONS_PER_WORK: usize = 4;

/// Bytes that one evaluation may read and write. The estimates above pay for ordinary ones in advance, and this ends the others.
const EVALUATION_WORK_MAX: usize = 8 * MESSAGE_WORK_MAX;

const TOO_MUCH_WORK: &str = "`require` needs too many steps for this message";

/// A message, and what all its rules share while they check it.
pub(super) struct Evaluation<'a> {
    pub(super) message: Message<'a>,
    budget: Budget,
    has_duplicate_key: OnceCell<bool>,
}

impl<'a> Evaluation<'a> {
    pub(super) fn new(message: Message<'a>) -> Self {
        Self { budget: Budget::new(&message), message, has_duplicate_key: OnceCell::new() }
    }

    /// The work of all rules so far.
    pub(super) fn work(&self) -> usize {
        self.budget.used()
    }

    /// Only the first rule that asks pays for the parse.
    fn has_duplicate_key(&self) -> Result<bool, &'static str> {
        let payload = self.message.payload;
        let is_parsed = self.has_duplicate_key.get().is_some();
        if !is_parsed && !self.budget.spend(payload.len() * DECODE_WORK) {
            return Err(TOO_MUCH_WORK);
        }
        Ok(*self.has_duplicate_key.get_or_init(|| has_duplicate_key(json_payload::unframed(payload))))
    }
}

/// The work that all rules together do for one message.
struct Budget {
    used: Cell<usize>,
    max: usize,
}

impl Budget {
    fn new(message: &Message<'_>) -> Self {
        let bytes = message.topic.len() + message.properties.len() + message.payload.len();
        let max = MESSAGE_WORK_MIN + bytes * BUDGET_PER_BYTE;
        Self { used: Cell::new(0), max: max.min(MESSAGE_WORK_MAX) }
    }

    fn used(&self) -> usize {
        self.used.get().min(self.max)
    }

    /// Counts work. Returns whether it may be done.
    fn spend(&self, work: usize) -> bool {
        self.used.set(self.used.get() + work);
        self.used.get() <= self.max
    }
}

/// A checked `require`.
#[derive(Debug)]
pub(super) struct Requirement {
    pub(super) condition: Expression,
    cost: Cost,
}

impl Requirement {
    pub(super) fn parse(source: &str) -> Result<Self, String> {
        let condition = Expression::parse("require", source, &[]).map_err(|invalid| invalid.reason)?;
        let mut cost = Cost::default();
        cost.add(condition.tree(), &[])?;
        if cost.positions > POSITIONS_MAX {
            return Err(format!(
                "its patterns have more than {POSITIONS_MAX} characters with all repetitions; check a length with size()"
            ));
        }
        Ok(Self { condition, cost })
    }

    /// Fails with the cause unless the condition is true. The cause has no part of the payload, because viewers read it.
    pub(super) fn check(&self, evaluation: &Evaluation<'_>) -> Result<(), Cow<'static, str>> {
        let Evaluation { message, budget, .. } = evaluation;
        let cost = &self.cost;
        let payload_bytes = if cost.reads_payload { message.payload.len() } else { 0 };
        if payload_bytes > PAYLOAD_BYTES_MAX {
            return Err("the payload is larger than the 64 KiB that `require` reads".into());
        }
        let bytes = message.topic.len() + message.properties.len() + payload_bytes;
        let search_work = cost.positions / POSITIONS_PER_WORK;
        let byte_work = DECODE_WORK + cost.reads + search_work;
        if !budget.spend(START_WORK + cost.nodes * NODE_WORK + bytes * byte_work) {
            return Err(TOO_MUCH_WORK.into());
        }
        let step_work = cost.loop_nodes * NODE_WORK + bytes * cost.loop_reads * (1 + search_work);
        let may_iterate = || budget.spend(step_work);
        let result = Evaluator::new(&self.condition, *message, EVALUATION_WORK_MAX, &may_iterate).condition();
        Err(match result {
            // The condition has read the last value of the key, and a subscriber may read the first.
            Ok(true) if cost.reads_json && evaluation.has_duplicate_key()? => {
                "an object in the payload has a duplicate key".into()
            }
            Ok(true) => return Ok(()),
            Ok(false) => "`require` is false".into(),
            Err(EvaluationError::Bound(_)) => TOO_MUCH_WORK.into(),
            Err(EvaluationError::Missing) => "the message lacks a field that `require` reads".into(),
            Err(error) => format!("`require` fails: {error}").into(),
        })
    }
}

/// The parts of an expression that cost work.
#[derive(Debug, Default)]
struct Cost {
    /// Operators and operands.
    nodes: usize,
    /// Those that are inside of loops.
    loop_nodes: usize,
    /// Uses of variables. Each may read the whole message.
    reads: usize,
    /// Those that may do so in every step of a loop. The element of the step is no such use.
    loop_reads: usize,
    /// Characters and classes of all patterns, with counted repetitions written out.
    positions: usize,
    reads_payload: bool,
    /// Whether it reads the payload as JSON.
    reads_json: bool,
}

impl Cost {
    /// `locals` are the variables of the innermost loop around the expression.
    fn add(&mut self, expression: &IdedExpr, locals: &[&str]) -> Result<(), &'static str> {
        let is_in_loop = !locals.is_empty();
        self.nodes += 1;
        self.loop_nodes += usize::from(is_in_loop);
        match &expression.expr {
            Expr::Ident(name) => {
                let is_outer = !locals.contains(&name.as_str()) && !TYPES.contains(&name.as_str());
                self.reads += 1;
                self.loop_reads += usize::from(is_in_loop && is_outer);
                self.reads_payload |= matches!(name.as_str(), "payload" | "payload_text");
                self.reads_json |= name == "payload";
            }
            Expr::Call(call) if call.func_name == "matches" => {
                if let Some(Expr::Literal(LiteralValue::String(pattern))) =
                    call.args.last().map(|last| &last.expr)
                {
                    let pattern = regex_syntax::parse(pattern.inner()).map_err(|_| "a pattern is invalid")?;
                    self.positions += positions(&pattern);
                }
            }
            Expr::Comprehension(fold) => {
                // Loops over computed values can double a string in each of a few steps.
                if !is_field_or_constant(&fold.iter_range) {
                    return Err("a loop must run over a field of the message or over a constant list");
                }
                for part in [&fold.loop_cond, &fold.loop_step] {
                    self.add(part, &[&fold.iter_var, &fold.accu_var])?;
                }
            }
            _ => {}
        }
        operands(expression).into_iter().try_for_each(|part| self.add(part, locals))
    }
}

fn is_field_or_constant(expression: &IdedExpr) -> bool {
    match &expression.expr {
        Expr::Ident(_) => true,
        Expr::Select(select) => is_field_or_constant(&select.operand),
        Expr::Call(call) => {
            call.func_name == operators::INDEX && call.args.first().is_some_and(is_field_or_constant)
        }
        Expr::List(list) => list.elements.iter().all(|element| matches!(element.expr, Expr::Literal(_))),
        _ => false,
    }
}

/// The pattern has been compiled within a size limit, so the number is small.
fn positions(pattern: &Hir) -> usize {
    match pattern.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(_) => 1,
        HirKind::Repetition(repetition) => {
            let copies = repetition.max.unwrap_or(repetition.min).max(1);
            copies as usize * positions(&repetition.sub)
        }
        other => other.subs().iter().map(positions).sum(),
    }
}
