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
pub struct Marks<'a> {
    /// For the Client Identifier.
    pub client_id: &'a str,
    /// For the user name.
    pub user: &'a str,
    /// For the Common Name of the certificate, if there is such a placeholder.
    pub common_name: Option<&'a str>,
}

/// The name of a client cannot be part of a Topic Filter: it is empty, contains `/` or a wildcard, or would form a
/// topic that begins with `$`. Without the rule, a topic that it denies could be allowed, so the client is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a rule names the user or the client id of this client, which cannot be part of a topic")]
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
    pub fn parse(rule: &Rule, marks: Marks<'_>) -> Option<Self> {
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
    /// [`UnusableName`] if a name cannot be part of a filter. The caller refuses the client.
    pub fn fill(&self, names: Names<'_>) -> Result<Option<Rule>, UnusableName> {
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
            let Some(value) = value else { return Ok(None) };
            let reserved = filter.is_empty() && value.starts_with('$');
            if value.is_empty() || reserved || value.contains(['+', '#', '/', '\0']) {
                return Err(UnusableName);
            }
            filter.push_str(value);
        }
        Ok(Some(Rule { allows: self.allows, actions: self.actions, filter: filter.into() }))
    }
}
