//! Expressions in the Common Expression Language (CEL), for `when`, `require` and `publish.value`.
//!
//! The library `cel` parses them. Its interpreter needs a tree of the whole payload, with a hundred times its size, and has no bound
//! for memory. So this module evaluates them on the text of the payload, and a test compares the results of both.

mod evaluator;
mod parsed;
mod references;
mod patterns;
mod output;
mod variables;
mod functions;
mod operators;
mod collections;
mod json;
mod value;
mod number;
mod budget;
mod error;

#[cfg(test)]
mod mixed_arithmetic;
#[cfg(test)]
mod tests;

pub(crate) use error::EvaluationError;
pub(crate) use evaluator::Evaluator;
pub(crate) use parsed::Expression;
pub(crate) use references::{TYPES, operands};
