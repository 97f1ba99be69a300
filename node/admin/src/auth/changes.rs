//! Changes of access control: preconditions of a request, the proposal, and its answer.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode, header};
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_channel::query::{AccessError, AccessScope, Query};
use holdfast_node_state::access::{AccessChange, AccessKind, AccessOp, AccessOutcome, AuditedAction, Author};
use serde::Serialize;

use super::requester::ADMINISTERED;
use crate::context::removals::Removals;
use crate::context::state::ApiState;
use crate::given_up_backlogs;
use crate::http::problem::Problem;

/// Time that a change may take. The broker itself waits five seconds for nodes that do not confirm it.
pub(crate) const CHANGE_MAX: Duration = Duration::from_secs(20);
/// Levels of objects and lists in a stored document. JSON is read up to 127, and a row or an export wraps a document in up to three.
const DEPTH_MAX: usize = 124;

impl ApiState {
    /// Writes an audit record of actions that change no row.
    ///
    /// # Errors
    /// [`Problem`] if the record is not committed. The caller does not carry out the actions.
    pub(crate) async fn audit(&self, author: &Author, actions: Vec<AuditedAction>) -> Result<(), Problem> {
        let op = AccessOp { author: Some(author.clone()), actions, ..AccessOp::default() };
        self.ask(|reply| Query::ChangeAccess { op, confirm: false, reply }).await??;
        Ok(())
    }

    /// Makes all of these changes or none, and returns when they are in force. `None` as author: no audit record.
    ///
    /// # Errors
    /// [`Problem`] if they are refused, or the broker does not answer.
    pub(crate) async fn change(
        &self,
        author: Option<&Author>,
        changes: Vec<AccessChange>,
    ) -> Result<AccessAnswer, Problem> {
        self.propose(AccessOp { changes, author: author.cloned(), ..AccessOp::default() }).await
    }

    /// Like [`ApiState::change`], but leaves out what is stored already: a new version of a row may disconnect its clients.
    pub(crate) async fn save(
        &self,
        author: &Author,
        changes: Vec<AccessChange>,
    ) -> Result<AccessAnswer, Problem> {
        if self.compare(changes.clone()).await?.1.is_none() {
            return self.change(Some(author), changes).await;
        }
        // This replica may lag. After an empty operation it has every change that was acknowledged before.
        let barrier = self.change(None, Vec::new()).await?;
        match self.compare(changes).await? {
            (rest, Some(version)) if rest.is_empty() => Ok(AccessAnswer { version, ..barrier }),
            (rest, version) => {
                let answer = self.change(Some(author), rest).await?;
                Ok(AccessAnswer { version: version.unwrap_or(answer.version), ..answer })
            }
        }
    }

    /// Returns the nodes that do not confirm rows as they are stored. A request that changes nothing may repeat one that got 202.
    ///
    /// # Errors
    /// [`Problem`] if the broker or the leader of a row does not answer.
    pub(crate) async fn unconfirmed(&self, scope: AccessScope) -> Result<Vec<u64>, Problem> {
        Ok(self.confirm(scope).await?.pending)
    }

    /// Answers the removal of a row that does not exist: with the nodes that may still use it, or else with `missing`.
    pub(crate) async fn removed_already(
        &self,
        kind: AccessKind,
        name: &str,
        missing: Problem,
    ) -> Result<AccessAnswer, Problem> {
        let scope = match kind {
            AccessKind::Credential => AccessScope::Credentials(vec![name.to_owned()]),
            _ => AccessScope::Meta,
        };
        let answer = self.confirm(scope).await?;
        if answer.pending.is_empty() { Err(missing) } else { Ok(answer) }
    }

    async fn confirm(&self, scope: AccessScope) -> Result<AccessAnswer, Problem> {
        let mut version = 0;
        let mut pending = BTreeSet::new();
        for of_group in self.ask(|reply| Query::ConfirmAccess { scope, reply }).await?? {
            let answer = tokio::time::timeout(CHANGE_MAX, of_group).await.ok().and_then(Result::ok);
            let answer =
                answer.ok_or_else(|| Problem::unavailable("the broker did not respond in time"))??;
            version = version.max(answer.version);
            pending.extend(answer.pending);
        }
        Ok(AccessAnswer { version, pending: Vec::from_iter(pending) })
    }

    /// Returns the changes that would change something or be refused, and the version of a row that stays as it is.
    async fn compare(&self, changes: Vec<AccessChange>) -> Result<(Vec<AccessChange>, Option<u64>), Problem> {
        let mut rest = Vec::new();
        let mut unchanged = None;
        for change in changes {
            // A user of the password file has version 0.
            let row = self.row(change.kind(), &change.name).await?.filter(|row| row.version > 0);
            let row = row.filter(|row| change.expected.is_none_or(|version| version == row.version));
            match row.zip(change.document.as_ref()) {
                Some((row, new)) if is_same_json(&row.document, new) => unchanged = Some(row.version),
                _ => rest.push(change),
            }
        }
        Ok((rest, unchanged))
    }

    /// Like [`ApiState::change`], for a whole operation.
    pub(crate) async fn propose(&self, mut op: AccessOp) -> Result<AccessAnswer, Problem> {
        let events = given_up_backlogs::events(self, &op.changes).await?;
        op.actions.extend_from_slice(&events);
        let removed = Removals::owners(&op.changes);
        let answer =
            self.ask_within(CHANGE_MAX, |reply| Query::ChangeAccess { op, confirm: true, reply }).await;
        self.removals.end_sessions(removed).await;
        let answer = answer??;
        events.iter().for_each(|event| tracing::warn!("{}", event.name));
        Ok(answer)
    }
}

/// Whether two documents differ only in white space and in the order of their fields.
pub(crate) fn is_same_json(one: &str, other: &str) -> bool {
    let parse = |text| serde_json::from_str::<serde_json::Value>(text).ok();
    one == other || parse(one).is_some_and(|one| Some(one) == parse(other))
}

/// Refuses the valid JSON of a document that could be stored, but not be read again.
pub(crate) fn check_nesting(json: &str) -> Result<(), Problem> {
    let mut depth = 0;
    let mut is_in_string = false;
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b'{' | b'[' if !is_in_string => depth += 1,
            b'}' | b']' if !is_in_string => depth -= 1,
            _ => {}
        }
        if depth > DEPTH_MAX {
            return Err(Problem::bad_request(format!("it is nested deeper than {DEPTH_MAX} levels")));
        }
    }
    Ok(())
}

/// A change that stores `document` under this name.
pub(crate) fn document_change(kind: AccessKind, name: &str, document: &impl Serialize) -> AccessChange {
    let text = serde_json::to_string(document).expect("a document has only texts as keys");
    AccessChange::new(kind, name, Some(text))
}

/// Change that belongs to the creation of the first administrator. Only one of several that are made at once succeeds.
pub(crate) fn first_administrator() -> AccessChange {
    AccessChange::new(AccessKind::Setting, ADMINISTERED, Some("true".to_owned())).expecting(Some(0))
}

/// Version that a row must have, from `If-Match` and `If-None-Match`; 0: it must not exist. `None`: any.
///
/// # Errors
/// [`Problem`] with status 400 if a header is neither a version nor `*`.
pub(crate) fn expected_version(headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    match (text(header::IF_MATCH), text(header::IF_NONE_MATCH)) {
        (None, None) => Ok(None),
        (None, Some("*")) => Ok(Some(0)),
        (Some(tag), None) => {
            let version = tag.strip_prefix('"').and_then(|tag| tag.strip_suffix('"')?.parse().ok());
            let fault = || Problem::bad_request(format!("{tag} is not an ETag of this API"));
            version.filter(|version| *version > 0).map(Some).ok_or_else(fault)
        }
        _ => Err(Problem::bad_request("send either If-Match with an ETag, or If-None-Match: *".to_owned())),
    }
}

impl From<AccessError> for Problem {
    fn from(error: AccessError) -> Self {
        let conflict = |code, detail: &str| Self::new(StatusCode::CONFLICT, detail).with_code(code);
        match error {
            AccessError::NotServing => Self::unavailable("this node is not serving; try another node"),
            AccessError::InFile => conflict(
                "in_file",
                "the password file has this user; change it there, or remove it from the file",
            ),
            AccessError::TooMany => {
                let detail = "too many changes in this second; send the request again";
                Self::new(StatusCode::TOO_MANY_REQUESTS, detail).with_code("too_many_changes")
            }
            AccessError::Refused(AccessOutcome::OtherVersion { name, .. }) if name == ADMINISTERED => {
                conflict("first_admin", "somebody else has created the first administrator; log in")
            }
            AccessError::Refused(AccessOutcome::OtherVersion { name, found }) => {
                let detail = match found {
                    Some(version) => format!("\"{name}\" exists, and has version {version}"),
                    None => format!("\"{name}\" does not exist"),
                };
                Self::new(StatusCode::PRECONDITION_FAILED, detail).with_code("version_mismatch")
            }
            AccessError::Refused(AccessOutcome::LastAdministrator) => {
                conflict("last_admin", "nobody else has the role `admin`; create another administrator first")
            }
            AccessError::Refused(AccessOutcome::Full(kind)) => {
                let detail = format!(
                    "a cluster stores at most {} {}; remove some first",
                    kind.rows_max(),
                    plural(kind)
                );
                conflict("full", &detail)
            }
            AccessError::Refused(AccessOutcome::Applied(_)) => Self::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the change was applied, but reported as refused",
            ),
        }
    }
}

/// The rows of a kind, as docs/reference/limits.md calls them.
fn plural(kind: AccessKind) -> &'static str {
    match kind {
        AccessKind::Setting => "stored settings",
        AccessKind::Provider => "authentication providers",
        AccessKind::Role => "roles",
        AccessKind::CertificateRule => "certificate rules",
        AccessKind::Block => "blocks",
        AccessKind::Administrator => "administrators",
        AccessKind::Token => "API tokens",
        AccessKind::Login => "logins",
        AccessKind::Credential => "users",
        AccessKind::Integration => "integrations",
        AccessKind::View => "Kafka views",
        AccessKind::SharePolicy => "policies of shared subscriptions",
        AccessKind::TopicRule => "topic rules",
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderName;

    use super::*;

    #[test]
    fn a_request_may_name_the_version_that_it_changes() {
        let expected = |name: HeaderName, value: &'static str| {
            expected_version(&HeaderMap::from_iter([(name, value.parse().expect("a value"))])).ok()
        };
        assert_eq!(expected_version(&HeaderMap::new()).expect("none"), None);
        assert_eq!(expected(header::IF_MATCH, "\"7\""), Some(Some(7)));
        assert_eq!(expected(header::IF_NONE_MATCH, "*"), Some(Some(0)));
        for (name, value) in [
            (header::IF_MATCH, "*"),
            (header::IF_MATCH, "7"),
            (header::IF_MATCH, "\"0\""),
            (header::IF_NONE_MATCH, "\"7\""),
        ] {
            assert_eq!(expected(name.clone(), value), None, "{name}: {value}");
        }
    }

    #[test]
    fn brackets_in_strings_are_no_nesting() {
        let nested = |depth| format!(r#"{}"\"[[\\",1{}"#, "[".repeat(depth), "]".repeat(depth));
        assert!(check_nesting(&nested(DEPTH_MAX)).is_ok());
        assert!(check_nesting(&format!(r#"["]]",{}]"#, nested(DEPTH_MAX))).is_err());
    }

    #[test]
    fn a_full_table_names_its_limit_and_the_manual_lists_it() {
        let page = include_str!("../../../../docs/reference/limits.md").replace(',', "");
        let kinds = (0..).map_while(|number| AccessKind::try_from(number).ok());
        // Only Holdfast writes settings, and users have no limit.
        for kind in kinds.filter(|kind| !matches!(kind, AccessKind::Setting | AccessKind::Credential)) {
            let problem = Problem::from(AccessError::Refused(AccessOutcome::Full(kind)));
            assert_eq!(problem.code(), Some("full"));
            assert!(problem.detail().contains(&format!("at most {} {};", kind.rows_max(), plural(kind))));
            assert!(page.contains(&format!("| {} | {} |", plural(kind), kind.rows_max())), "{kind:?}");
        }
    }
}
