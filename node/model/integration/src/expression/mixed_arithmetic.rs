//! For the comparison with the library, finds the arithmetic that only its interpreter fails on: integers with doubles, and `%` of doubles.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, Expr, LiteralValue, operators};

use super::references::operands;

/// The numbers that a part of an expression gives, or that its list or map has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Numbers {
    Integers,
    Doubles,
}

pub(super) fn has_mixed_arithmetic(expression: &IdedExpr) -> bool {
    let mut search = Search::default();
    search.numbers(expression);
    search.is_found
}

#[derive(Default)]
struct Search<'a> {
    /// The variables of loops, the innermost last.
    locals: Vec<(&'a str, Option<Numbers>)>,
    is_found: bool,
}

impl<'a> Search<'a> {
    fn numbers(&mut self, expression: &'a IdedExpr) -> Option<Numbers> {
        let parts = Vec::from_iter(operands(expression).into_iter().map(|part| self.numbers(part)));
        match &expression.expr {
            Expr::Literal(LiteralValue::Int(_) | LiteralValue::UInt(_)) => Some(Numbers::Integers),
            Expr::Literal(LiteralValue::Double(_)) => Some(Numbers::Doubles),
            Expr::Ident(name) => self.of_variable(name),
            Expr::Call(call) => self.of_call(call, &parts),
            Expr::Comprehension(fold) => {
                self.locals.extend([(&*fold.iter_var, parts[0]), (&*fold.accu_var, parts[1])]);
                let of_step = self.numbers(&fold.loop_step);
                let of_result = self.numbers(&fold.result);
                self.locals.truncate(self.locals.len() - 2);
                of_result.or(of_step).filter(|_| !matches!(fold.accu_init.expr, Expr::Literal(_)))
            }
            // The last part of a map is a value.
            _ => parts.last().copied().flatten(),
        }
    }

    fn of_variable(&self, name: &str) -> Option<Numbers> {
        if let Some((_, numbers)) = self.locals.iter().rfind(|(local, _)| *local == name) {
            return *numbers;
        }
        match name {
            "payload" | "item" => Some(Numbers::Doubles),
            "qos" | "timestamp" | "index" => Some(Numbers::Integers),
            _ => None,
        }
    }

    fn of_call(&mut self, call: &CallExpr, parts: &[Option<Numbers>]) -> Option<Numbers> {
        let has = |numbers| parts.contains(&Some(numbers));
        let first = parts.iter().flatten().next().copied();
        let joins_lists = call.args.iter().any(|argument| matches!(argument.expr, Expr::List(_)));
        match call.func_name.as_str() {
            operators::MODULO => self.is_found |= has(Numbers::Doubles),
            operators::ADD if joins_lists => {}
            operators::ADD | operators::SUBSTRACT | operators::MULTIPLY | operators::DIVIDE => {
                self.is_found |= has(Numbers::Doubles) && has(Numbers::Integers);
            }
            operators::INDEX | operators::OPT_INDEX | operators::OPT_SELECT => return parts[0],
            operators::CONDITIONAL => return parts[1].or(parts[2]),
            "int" | "uint" | "size" => return Some(Numbers::Integers),
            "double" => return Some(Numbers::Doubles),
            operators::NEGATE | "dyn" | "value" | "or" | "orValue" | "optional.of" => {}
            _ => return None,
        }
        first
    }
}
