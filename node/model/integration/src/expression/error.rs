//! Why an expression has no result. No text has a part of the message, because viewers without the permission for payloads read it.

use crate::failure::Failure;

/// The result of a part of an expression.
pub(crate) type Evaluated<T> = Result<T, EvaluationError>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum EvaluationError {
    #[error("the message lacks a field that it reads")]
    Missing,
    #[error("`{operation}` does not take {types}")]
    Types { operation: String, types: String },
    /// The types are right, and a value is not.
    #[error("{0}")]
    Value(&'static str),
    /// It has the fault and its position.
    #[error("the payload is not JSON: {0}")]
    NotJson(String),
    /// The message needs too much memory or work. No operator hides this error.
    #[error("{0}")]
    Bound(&'static str),
}

impl EvaluationError {
    #[cold]
    pub(super) fn types(operation: &str, types: &[&str]) -> Self {
        Self::Types { operation: operation.to_owned(), types: types.join(" and ") }
    }

    /// The failure of an integration whose reason begins with `subject`.
    pub(crate) fn to_failure(&self, subject: &str) -> Failure {
        let failure = Failure::refused(format!("{subject}: {self}"));
        // The position differs from message to message.
        let code = matches!(self, Self::NotJson(_)).then(|| format!("{subject}: not JSON"));
        Failure { code, ..failure }
    }

    pub(crate) fn is_bound(&self) -> bool {
        matches!(self, Self::Bound(_))
    }
}
