//! Checks the names in an expression.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use cel::common::ast::{CallExpr, EntryExpr, Expr, LiteralValue};
use cel::{Env, IdedExpr};

use super::patterns::Patterns;
use super::{functions, variables};

pub(crate) const TYPES: [&str; 10] =
    ["bool", "bytes", "double", "int", "list", "map", "null_type", "string", "type", "uint"];

/// The macros and the names of the standard functions.
pub(super) static STANDARD: LazyLock<Env> = LazyLock::new(Env::stdlib);

/// What an expression uses.
#[derive(Default)]
pub(super) struct References {
    pub(super) variables: BTreeSet<&'static str>,
    pub(super) patterns: Patterns,
}

impl References {
    /// Fails for an unknown name. `bound` are the variables of the loops around the expression.
    pub(super) fn collect(&mut self, expression: &IdedExpr, bound: &[&str]) -> Result<(), String> {
        match &expression.expr {
            Expr::Ident(name) if !bound.iter().chain(&TYPES).any(|known| known == name) => {
                let unknown =
                    || format!("there is no variable `{name}`, only {}", variables::NAMES.join(", "));
                self.variables
                    .insert(variables::NAMES.into_iter().find(|known| known == name).ok_or_else(unknown)?);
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
        let name = call.func_name.as_str();
        if let Some((_, counts)) = functions::EXTENDED.iter().find(|(known, _)| *known == name) {
            let count = call.args.len() + usize::from(call.target.is_some());
            return counts
                .contains(&count)
                .then_some(())
                .ok_or_else(|| format!("`{name}` has the wrong number of arguments"));
        }
        match (name, call.args.last().map(|last| &last.expr)) {
            ("matches", Some(Expr::Literal(LiteralValue::String(pattern)))) => {
                self.patterns.add(pattern.inner())
            }
            ("matches", _) => Err("the pattern of `matches` must be a quoted string".to_owned()),
            _ if name.starts_with(char::is_alphabetic) && STANDARD.function(name).is_none() => {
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
