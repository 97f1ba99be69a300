//! The rule that decides about a topic, for operators.

use std::net::IpAddr;
use std::sync::Arc;

use crate::action::Action;
use crate::first_match::{FirstMatch, FirstMatchRule};
use crate::ordered::PacketFlags;
use crate::role::Verdict;
use crate::role_document::{RoleDocument, RoleFault, RuleDocument};
use crate::stored_role::{ClientRoles, StoredRole};
use crate::template::{Names, UnusableName};

/// A decision, and the role and rule that have decided.
#[derive(Debug)]
pub struct Explanation {
    /// Whether the action is allowed.
    pub allowed: bool,
    /// Name of the role, and the rule; no rule: one of the role's patterns. `None`: nothing matches.
    pub by: Option<(Box<str>, Option<RuleDocument>)>,
    /// The rule, if it is one of `first_match`.
    pub first_match: Option<FirstMatchRule>,
}

/// Decides about one topic as a client with these roles would see it, and names the rule: the first that denies, else the first
/// that allows.
///
/// # Errors
/// [`ExplainFault`] if a rule cannot be used, or names what the client does not have.
pub fn explain(
    roles: &[(Box<str>, RoleDocument)],
    client: Names<'_>,
    address: Option<IpAddr>,
    action: Action,
    topic: &str,
    flags: Option<PacketFlags>,
) -> Result<Explanation, ExplainFault> {
    let prepared = roles.iter().map(|(_, role)| StoredRole::new(role, 0)).collect::<Result<Vec<_>, _>>()?;
    let first_match = FirstMatch::new(prepared.iter().flat_map(|role| &role.first_match), client, address)
        .explain(action, topic, flags)
        .cloned();
    let of_rule = |rule| roles.iter().find(|(_, role)| role.first_match.contains(rule));
    let mut allowing = first_match.as_ref().and_then(of_rule).map(|(name, _)| (name.clone(), None));
    if first_match.as_ref().is_some_and(|rule| rule.allow.is_empty()) {
        return Ok(Explanation { allowed: false, by: allowing, first_match });
    }
    for (name, role) in roles {
        let single = role.rules.iter().map(|rule| (Some(rule), RoleDocument::of_rule(rule.clone())));
        let patterns = RoleDocument { rules: Vec::new(), first_match: Vec::new(), ..role.clone() };
        for (rule, part) in single.chain([(None, patterns)]) {
            let decides = ClientRoles::new([Arc::new(StoredRole::new(&part, 0)?)].into(), client, None)?;
            let by = || Some((name.clone(), rule.cloned()));
            match decides.decide(action, topic) {
                Verdict::Denied => return Ok(Explanation { allowed: false, by: by(), first_match: None }),
                Verdict::Allowed if allowing.is_none() => allowing = by(),
                _ => {}
            }
        }
    }
    Ok(Explanation { allowed: allowing.is_some(), by: allowing, first_match })
}

/// Reason why there is no explanation.
#[derive(Debug, thiserror::Error)]
pub enum ExplainFault {
    /// A role cannot be used.
    #[error(transparent)]
    Role(#[from] RoleFault),
    /// The client would be refused.
    #[error("a client with these names is refused: {0}")]
    Name(#[from] UnusableName),
}
