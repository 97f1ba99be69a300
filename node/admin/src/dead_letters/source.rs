//! The source of dead letters, as routes, commands and findings name it.

use holdfast_node_base::characters::has_disallowed;
use holdfast_node_base::topic::{DEAD_LETTERS, SHARED_DEAD_LETTERS};

use crate::context::input::checked_name;
use crate::http::problem::Problem;

/// What has given the messages up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SourceKind {
    Integration,
    Share,
    Rule,
    /// An entrance, for one sender.
    Refused,
}

impl SourceKind {
    /// The start of the names of such sources. The name of no integration has a colon.
    pub(crate) const fn prefix(self) -> &'static str {
        match self {
            Self::Integration => "",
            Self::Share => "share:",
            Self::Rule => "rule:",
            Self::Refused => "refused:",
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) kind: SourceKind,
    /// Without the prefix of its kind.
    pub(crate) name: String,
}

impl Source {
    /// The source that a route with this prefix names in its path. [`ANY_KIND`] lets the name say the kind.
    pub(crate) fn parse(prefix: &str, name: &str) -> Result<Self, Problem> {
        let source = if prefix == ANY_KIND {
            Self::named(name)
        } else {
            Self { name: name.to_owned(), ..Self::named(prefix) }
        };
        let name = &source.name;
        match source.kind {
            SourceKind::Integration => crate::integrations::check_name(name)?,
            SourceKind::Rule => drop(checked_name(name.clone())?),
            _ if name.is_empty() || name.contains(['/', '+', '#', '\0']) || has_disallowed(name) => {
                return Err(Problem::bad_request(
                    "expected a name without /, +, # and control characters".to_owned(),
                ));
            }
            SourceKind::Share | SourceKind::Refused => {}
        }
        Ok(source)
    }

    /// The source of the letters whose topics begin with these two levels.
    pub(crate) fn of_topic(levels: &str) -> Self {
        match levels.strip_prefix(SHARED_DEAD_LETTERS) {
            Some(name) => Self { kind: SourceKind::Share, name: name.to_owned() },
            None => Self::named(levels.strip_prefix(DEAD_LETTERS).unwrap_or(levels)),
        }
    }

    fn named(text: &str) -> Self {
        let kinds = [SourceKind::Share, SourceKind::Rule, SourceKind::Refused];
        let kind =
            kinds.into_iter().find(|kind| text.starts_with(kind.prefix())).unwrap_or(SourceKind::Integration);
        Self { kind, name: text[kind.prefix().len()..].to_owned() }
    }

    /// Its name with the prefix.
    pub(crate) fn full_name(&self) -> String {
        [self.kind.prefix(), &self.name].concat()
    }

    /// The Topic Filter of its letters.
    pub(crate) fn topics(&self) -> String {
        match self.kind {
            SourceKind::Share => format!("{SHARED_DEAD_LETTERS}{}/#", self.name),
            SourceKind::Refused => format!("{DEAD_LETTERS}{}/#", self.full_name()),
            SourceKind::Integration | SourceKind::Rule => format!("{DEAD_LETTERS}{}", self.full_name()),
        }
    }
}

/// Stands for the prefix of a route that takes sources of all kinds.
pub(super) const ANY_KIND: &str = "*";
