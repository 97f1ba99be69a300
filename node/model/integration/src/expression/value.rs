//! The values of an expression. They borrow from the message, and what they own counts against the budget.

use std::borrow::{Borrow, Cow};
use std::ops::Deref;
use std::rc::Rc;

use super::budget::{Budget, Reservation};
use super::error::{Evaluated, EvaluationError};
use super::number::Number;

/// Bytes of an [`Owned`] beside its content.
const OWNED_BYTES: usize = 80;

#[derive(Clone)]
pub(super) enum Value<'a> {
    Null,
    Bool(bool),
    Number(Number<'a>),
    Text(Shared<'a, str>),
    Bytes(Shared<'a, [u8]>),
    List(Rc<Owned<Vec<Value<'a>>>>),
    /// No two keys are equal.
    Map(Rc<Owned<Vec<(Value<'a>, Value<'a>)>>>),
    /// A list in valid JSON: the text from its bracket on. It is read only where an expression looks.
    Array(&'a str),
    /// A map in the same form.
    Object(&'a str),
    Type(&'static str),
    Optional(Option<Rc<Value<'a>>>),
}

/// Something that an expression has computed.
pub(super) struct Owned<T> {
    pub(super) content: T,
    reservation: Reservation,
}

/// A string or bytes.
pub(super) enum Shared<'a, T: ToOwned + ?Sized> {
    Borrowed(&'a T),
    Owned(Rc<Owned<T::Owned>>),
}

impl<T: Default> Owned<T> {
    pub(super) fn empty(budget: &mut Budget) -> Evaluated<Self> {
        Ok(Self { content: T::default(), reservation: budget.reserve(OWNED_BYTES)? })
    }

    /// The content, to add so many bytes to it.
    pub(super) fn grow(&mut self, bytes: usize, budget: &mut Budget) -> Evaluated<&mut T> {
        budget.grow(&mut self.reservation, bytes)?;
        Ok(&mut self.content)
    }
}

impl<T> Owned<Vec<T>> {
    pub(super) fn push(&mut self, item: T, budget: &mut Budget) -> Evaluated<()> {
        self.grow(size_of::<T>(), budget)?.push(item);
        Ok(())
    }
}

impl<'a, T: ToOwned + ?Sized> Shared<'a, T> {
    pub(super) fn new(content: Cow<'a, T>, budget: &mut Budget) -> Evaluated<Self> {
        let reserved = OWNED_BYTES + size_of_val(&*content);
        Ok(match content {
            Cow::Borrowed(content) => Self::Borrowed(content),
            Cow::Owned(content) => {
                Self::Owned(Rc::new(Owned { content, reservation: budget.reserve(reserved)? }))
            }
        })
    }

    /// With `more` at its end. A string that nobody else has grows in place, so a chain of `+` copies each part once.
    pub(super) fn joined(
        self,
        more: &T,
        append: fn(&mut T::Owned, &T),
        budget: &mut Budget,
    ) -> Evaluated<Self>
    where
        T::Owned: Default,
    {
        let unique = match self {
            Self::Owned(owned) => Rc::try_unwrap(owned).map_err(Self::Owned),
            borrowed @ Self::Borrowed(_) => Err(borrowed),
        };
        let mut joined = unique.or_else(|shared| {
            let mut copy = Owned::empty(budget)?;
            append(copy.grow(size_of_val(&*shared), budget)?, &shared);
            Ok(copy)
        })?;
        append(joined.grow(size_of_val(more), budget)?, more);
        Ok(Self::Owned(Rc::new(joined)))
    }
}

impl<T: ToOwned + ?Sized> Clone for Shared<'_, T> {
    fn clone(&self) -> Self {
        match self {
            Self::Borrowed(content) => Self::Borrowed(content),
            Self::Owned(owned) => Self::Owned(Rc::clone(owned)),
        }
    }
}

impl<T: ToOwned + ?Sized> Deref for Shared<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        match self {
            Self::Borrowed(content) => content,
            Self::Owned(owned) => owned.content.borrow(),
        }
    }
}

impl<'a> Value<'a> {
    pub(super) fn text(text: &'a str) -> Self {
        Self::Text(Shared::Borrowed(text))
    }

    pub(super) fn computed_text(text: impl Into<Cow<'a, str>>, budget: &mut Budget) -> Evaluated<Self> {
        Shared::new(text.into(), budget).map(Self::Text)
    }

    pub(super) fn int(number: i64) -> Self {
        Self::Number(Number::Int(number))
    }

    pub(super) fn optional(value: Option<Self>) -> Self {
        Self::Optional(value.map(Rc::new))
    }

    pub(super) fn is_list(&self) -> bool {
        matches!(self, Self::List(_) | Self::Array(_))
    }

    pub(super) fn is_map(&self) -> bool {
        matches!(self, Self::Map(_) | Self::Object(_))
    }

    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null_type",
            Self::Bool(_) => "bool",
            Self::Number(number) => number.type_name(),
            Self::Text(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::List(_) | Self::Array(_) => "list",
            Self::Map(_) | Self::Object(_) => "map",
            Self::Type(_) => "type",
            Self::Optional(_) => "optional_type",
        }
    }
}

/// The error of an operation that is not defined for these values.
#[cold]
pub(super) fn wrong_types<'a>(
    operation: &str,
    operands: impl IntoIterator<Item = &'a Value<'a>>,
) -> EvaluationError {
    EvaluationError::types(operation, &Vec::from_iter(operands.into_iter().map(Value::type_name)))
}
