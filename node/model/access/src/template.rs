//! Topic Filters with placeholders for the name of the user and the client id.

use crate::action::Actions;
use crate::role::Rule;

/// Names of a client that replace the placeholders.
#[derive(Clone, Copy, Debug)]
pub struct Names<'a> {
    /// User name; `None` for an anonymous client.
    pub user: Option<&'a str>,
    /// Client Identifier.
    pub client_id: &'a str,
    /// Common Name of its certificate; `None`: it has none.
    pub common_name: Option<&'a str>,
}

/// The texts that stand for names of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Marks<'a> {
    /// For the Client Identifier.
    pub client_id: &'a str,
    /// For the user name.
    pub user: &'a str,
    /// For the Common Name of the certificate, if there is such a placeholder.
    pub common_name: Option<&'a str>,
}

/// Placeholders of stored rules.
pub(crate) const MARKS: Marks<'_> =
    Marks { client_id: "${client_id}", user: "${user}", common_name: Some("${cn}") };

/// The name of a client cannot be part of a Topic Filter: it is empty, contains `/` or a wildcard, or would form a
/// topic that begins with `$`. Or a role names what the client lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a rule has a placeholder whose value is missing for this client or cannot be part of a topic")]
pub struct UnusableName;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(Box<str>),
    ClientId,
    User,
    CommonName,
}

/// A rule with placeholders. They stand for literal text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    allows: bool,
    actions: Actions,
    pieces: Vec<Piece>,
}

impl Template {
    /// The rule as a template with these placeholders. `None`: it has none.
    pub(crate) fn parse(rule: &Rule, marks: Marks<'_>) -> Option<Self> {
        let mut pieces = Vec::new();
        let mut rest = &*rule.filter;
        loop {
            let common_name = marks.common_name.map(|mark| (mark, Piece::CommonName));
            let next = [(marks.client_id, Piece::ClientId), (marks.user, Piece::User)]
                .into_iter()
                .chain(common_name)
                .filter_map(|(mark, piece)| Some((rest.find(mark)?, mark.len(), piece)))
                .min_by_key(|(at, ..)| *at);
            let Some((at, length, piece)) = next else { break };
            if at > 0 {
                pieces.push(Piece::Text(rest[..at].into()));
            }
            pieces.push(piece);
            rest = &rest[at + length..];
        }
        if pieces.is_empty() {
            return None;
        }
        if !rest.is_empty() {
            pieces.push(Piece::Text(rest.into()));
        }
        Some(Self { allows: rule.allows, actions: rule.actions, pieces })
    }

    /// Replaces the escapes between the placeholders.
    pub(crate) fn unescape(&mut self) {
        for piece in &mut self.pieces {
            if let Piece::Text(text) = piece {
                *text = crate::placeholders::unescape(text);
            }
        }
    }

    /// The rule for one client. `None`: it has a name that the client lacks, so it says nothing of any topic.
    ///
    /// # Errors
    /// [`UnusableName`] if a name cannot be part of a filter.
    pub fn fill(&self, names: Names<'_>) -> Result<Option<Rule>, UnusableName> {
        self.fill_literally(names)
            .map(|(rule, is_usable)| is_usable.then_some(rule).ok_or(UnusableName))
            .transpose()
    }

    /// The rule for a client with any names. With one that is not a single level an `allow` grants nothing, and a `deny` denies
    /// all that the name may stand for.
    pub(crate) fn fill_safely(&self, names: Names<'_>) -> Option<Rule> {
        let (rule, is_usable) = self.fill_literally(names)?;
        if is_usable || rule.allows {
            return is_usable.then_some(rule);
        }
        let mut levels = Vec::new();
        for level in rule.filter.split('/') {
            if level.contains('#') {
                levels.push("#");
                break;
            }
            levels.push(if level.contains(['+', '\0']) { "+" } else { level });
        }
        Some(Rule { filter: levels.join("/").into(), ..rule })
    }

    /// Whether it has a name that the client lacks.
    pub(crate) fn lacks_name(&self, names: Names<'_>) -> bool {
        names.user.is_none() && self.pieces.contains(&Piece::User)
            || names.common_name.is_none() && self.pieces.contains(&Piece::CommonName)
    }

    /// The rule with the names as they are, and whether each stays within its level.
    fn fill_literally(&self, names: Names<'_>) -> Option<(Rule, bool)> {
        let mut is_usable = true;
        let mut filter = String::new();
        for piece in &self.pieces {
            let value = match piece {
                Piece::Text(text) => {
                    filter.push_str(text);
                    continue;
                }
                Piece::ClientId => Some(names.client_id),
                Piece::User => names.user,
                Piece::CommonName => names.common_name,
            };
            let value = value?;
            let reserved = filter.is_empty() && value.starts_with('$');
            is_usable &= !(value.is_empty() || reserved || value.contains(['+', '#', '/', '\0']));
            filter.push_str(value);
        }
        Some((Rule { allows: self.allows, actions: self.actions, filter: filter.into() }, is_usable))
    }
}
