//! Credentials in bulk, one JSON document a line. An import may be repeated.

use std::sync::Arc;

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use futures_util::future::try_join_all;
use holdfast_node_access::{Credential, RoleDocument, ScramKeys, StoredRole};
use holdfast_node_access::{CredentialId, PasswordHash};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_channel::query::{AccessScope, Query};
use holdfast_node_state::access::{AccessChange, AccessKind, PASSWORDLESS_IN_USE};
use holdfast_node_state::access::{AccessOp, Author};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use super::users;
use crate::auth::routes::Routes;
use crate::context::input::Shared;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::TextBody;
use crate::openapi::{Operation, RouteHarm};
use crate::simulation::spawn_blocking;

/// Changes that are under way at a time.
const AT_ONCE: usize = 512;
/// Lines with errors that the answer names.
const ERRORS_MAX: usize = 100;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        import,
        Operation::new(Method::POST, "/api/v1/access/import", ADMIN).harm(RouteHarm::Import)
            .named("importCredentials", "Stores many credentials. The request is safe to repeat.")
            .description(
                "One credential per line, as JSON: the fields of a credential, with `user`, `client_id` or both. Its \
                 secret is `password_hash`, `scram_keys`, or `no_password`; `rules` is a role for it alone. A stored \
                 credential keeps `disabled` and `client_ids` unless the line has them.",
            )
            .fails(413, "The body is too large; send fewer lines.")
            .fails(429, "Too many changes in this second."),
    );
    routes.add(
        check,
        Operation::new(Method::POST, "/api/v1/access/import/check", ADMIN)
            .harm(RouteHarm::None)
            .named("checkCredentials", "Names the lines that an import would refuse, and stores nothing.")
            .fails(413, "The body is too large; send fewer lines."),
    );
}

/// One line.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    user: Option<Box<str>>,
    client_id: Option<Box<str>>,
    password_hash: Option<String>,
    #[serde(default)]
    scram_keys: Vec<ScramKeys>,
    #[serde(default)]
    no_password: bool,
    rules: Option<RoleDocument>,
    #[serde(default)]
    roles: Vec<Box<str>>,
    client_ids: Option<Vec<Box<str>>>,
    disabled: Option<bool>,
    #[serde(default)]
    note: String,
}

/// The result of an import.
#[derive(Serialize, ToSchema)]
pub(super) struct Imported {
    written: u64,
    failed: usize,
    errors: Vec<LineError>,
    /// Nodes that have not confirmed the credentials that existed before. It is left out if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pending: Vec<u64>,
}

/// A line that was not stored.
#[derive(Serialize, ToSchema)]
struct LineError {
    line: usize,
    error: String,
}

/// A line that can be stored.
struct CheckedLine {
    number: usize,
    id: CredentialId,
    credential: Credential,
    /// Whether the line leaves out `client_ids`, so that those of a stored credential stay.
    keeps_client_ids: bool,
    /// The same for `disabled`.
    keeps_disabled: bool,
}

impl CheckedLine {
    /// The credential to store in place of `old`.
    fn into_successor_of(self, old: &Credential) -> Credential {
        let mut credential = self.credential;
        if self.keeps_client_ids {
            credential.client_ids.clone_from(&old.client_ids);
        }
        if self.keeps_disabled {
            credential.disabled = old.disabled;
        }
        succeed(old, &mut credential);
        credential
    }
}

impl Imported {
    fn new(written: u64, mut errors: Vec<LineError>, pending: Vec<u64>) -> Json<Self> {
        let failed = errors.len();
        errors.sort_unstable_by_key(|error| error.line);
        errors.truncate(ERRORS_MAX);
        Json(Self { written, failed, errors, pending })
    }
}

async fn check(State(api): Shared, body: TextBody<String>) -> Result<Json<Imported>, Problem> {
    Ok(Imported::new(0, check_lines(&api, body.text).await?.1, Vec::new()))
}

async fn import(
    State(api): Shared,
    Extension(author): Extension<Author>,
    body: TextBody<String>,
) -> Result<Json<Imported>, Problem> {
    let (lines, mut errors) = check_lines(&api, body.text).await?;
    begin(&api, &author, lines.iter().any(|line| line.credential.no_password)).await?;
    let (mut written, mut lines) = (0, lines.into_iter());
    let mut existing = Vec::new();
    while lines.len() > 0 {
        let writes = lines.by_ref().take(AT_ONCE).map(|line| write(Arc::clone(&api), author.clone(), line));
        for result in tokio::task::JoinSet::from_iter(writes).join_all().await {
            written += u64::from(result.is_ok());
            match result {
                Ok(name) => existing.extend(name),
                Err(error) => errors.push(error),
            }
        }
    }
    // No client has the rights of a new user yet, so no node has to confirm it.
    let pending = api.unconfirmed(AccessScope::Credentials(existing)).await?;
    Ok(Imported::new(written, errors, pending))
}

/// The credentials that an import would store, each with the stored one. A line with an error is left out.
pub(crate) async fn planned(
    api: &ApiState,
    text: String,
) -> Result<Vec<(CredentialId, Option<Credential>, Credential)>, Problem> {
    let (lines, _) = check_lines(api, text).await?;
    let mut stored = Vec::new();
    for part in lines.chunks(AT_ONCE) {
        let mut reads = Vec::new();
        for line in part {
            reads.push(users::stored(api, &line.id));
        }
        stored.extend(try_join_all(reads).await?);
    }
    let planned = lines.into_iter().zip(stored).map(|(line, (_, old))| {
        let id = line.id.clone();
        let new = line.into_successor_of(&old.clone().unwrap_or_default());
        (id, old, new)
    });
    Ok(planned.collect())
}

/// Notes that credentials are in use, and whether some of them need no password.
pub(crate) async fn begin(api: &ApiState, author: &Author, has_passwordless: bool) -> Result<(), Problem> {
    users::begin_credentials(api, author).await?;
    if has_passwordless && api.row(AccessKind::Setting, PASSWORDLESS_IN_USE).await?.is_none() {
        let change = AccessChange::new(AccessKind::Setting, PASSWORDLESS_IN_USE, Some("true".into()));
        api.change(Some(author), vec![change]).await?;
    }
    Ok(())
}

/// The text to store for a line in place of `stored`. Unlike an import, it resets what the line leaves out.
pub(crate) async fn stored_form(
    api: &ApiState,
    line: String,
    stored: Option<&str>,
) -> Result<String, Problem> {
    let (mut lines, mut errors) = check_lines(api, line).await?;
    let Some(CheckedLine { id, mut credential, .. }) = lines.pop() else {
        return Err(Problem::bad_request(errors.pop().map(|line| line.error).unwrap_or_default()));
    };
    succeed(&stored.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default(), &mut credential);
    Ok(users::change(&id, &credential, None)?.document.unwrap_or_default())
}

async fn check_lines(api: &ApiState, text: String) -> Result<(Vec<CheckedLine>, Vec<LineError>), Problem> {
    let policy = api.ask(|reply| Query::Policy { reply }).await?;
    // Patterns are compiled, which takes longer than other requests may wait.
    let checked = spawn_blocking(move || {
        let (mut lines, mut errors) = (Vec::new(), Vec::new());
        for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
            match check_line(number, line) {
                Ok(line) if policy.iter().zip(&line.id.user).any(|(policy, user)| policy.is_user(user)) => {
                    errors.push(LineError {
                        line: number,
                        error: "the password file of the node has this user".into(),
                    })
                }
                Ok(line) => lines.push(line),
                Err(error) => errors.push(LineError { line: number, error }),
            }
        }
        (lines, errors)
    });
    checked.await.map_err(|_| Problem::unavailable("the node is stopping"))
}

/// Keeps the secret of the stored credential if the new one has the same, so that its clients stay.
fn succeed(old: &Credential, new: &mut Credential) {
    let fingerprint = new.password.as_ref().and_then(|hash| PasswordHash::parse(hash).ok()?.fingerprint());
    if fingerprint.is_some() && fingerprint == old.replaced_hash {
        (new.password, new.replaced_hash) = (old.password.clone(), fingerprint);
    }
    if new.password.is_some() && new.password == old.password && new.scram.is_empty() {
        new.scram.clone_from(&old.scram);
    }
    new.secret_changed = old.secret_changed;
    if (&new.password, &new.scram, new.no_password, &new.client_ids)
        != (&old.password, &old.scram, old.no_password, &old.client_ids)
    {
        users::end_connections(new);
    }
}

/// Stores a line. Returns the name of its row if that existed before.
async fn write(api: Arc<ApiState>, author: Author, line: CheckedLine) -> Result<Option<String>, LineError> {
    let number = line.number;
    let id = line.id.clone();
    let failed = |problem: Problem| LineError { line: number, error: problem.detail().to_owned() };
    let (version, old) = users::stored(&api, &id).await.map_err(failed)?;
    let existing = old.is_some().then(|| id.row_name());
    let old = old.unwrap_or_default();
    let credential = line.into_successor_of(&old);
    if credential == old {
        return Ok(existing);
    }
    let change = users::change(&id, &credential, Some(version)).map_err(failed)?;
    let op = AccessOp { changes: vec![change], author: Some(author), ..AccessOp::default() };
    let answer = api.ask(|reply| Query::ChangeAccess { op, confirm: false, reply }).await;
    answer.map_err(failed)?.map_err(|error| failed(error.into()))?;
    Ok(existing)
}

/// Names the field of a mistake. The parser names only a position, and calls each line the first.
fn mistake_in(line: &str, error: &serde_json::Error) -> String {
    let Ok(fields) = serde_json::from_str::<Map<String, Value>>(line) else {
        return error.to_string().replace(" at line 1 column ", " at column ");
    };
    let found = fields.into_iter().find_map(|(name, value)| {
        let alone = Value::from_iter([(name.clone(), value)]);
        Some((format!("`{name}`"), serde_json::from_value::<Line>(alone).err()?.to_string()))
    });
    match found {
        Some((field, cause)) if cause.starts_with(&format!("unknown field {field}")) => cause,
        Some((field, cause)) => format!("{field}: {cause}"),
        None => error.to_string().replace(" at line 1 column ", " at column "),
    }
}

fn check_line(number: usize, line: &str) -> Result<CheckedLine, String> {
    let Line {
        user,
        client_id,
        password_hash: password,
        scram_keys: scram,
        no_password,
        rules,
        roles,
        client_ids,
        disabled,
        note,
    } = serde_json::from_str(line).map_err(|error| mistake_in(line, &error))?;
    let id = CredentialId { user, client_id };
    if id.group_name().is_empty() {
        return Err("`user` or `client_id` is missing".to_owned());
    } else if no_password == (password.is_some() || !scram.is_empty()) {
        return Err("it needs either `password_hash` or `scram_keys`, or else `no_password`".to_owned());
    } else if !scram.iter().all(ScramKeys::is_usable) {
        return Err("`scram_keys` are damaged".to_owned());
    }
    password
        .as_deref()
        .map(PasswordHash::parse)
        .transpose()
        .map_err(|fault| format!("`password_hash` {fault}"))?;
    let rules = rules.map(|rules| {
        rules.translated().and_then(|rules| StoredRole::new(&rules, 0).map(|_| Box::new(rules)))
    });
    let rules = rules.transpose().map_err(|fault| format!("`rules`: {fault}"))?;
    let keeps_client_ids = client_ids.is_none();
    let credential = Credential {
        password,
        scram,
        no_password,
        rules,
        roles,
        client_ids: client_ids.unwrap_or_default(),
        disabled: disabled.unwrap_or_default(),
        note,
        secret_changed: u64::MAX,
        replaced_hash: None,
    };
    users::check_name(&id)
        .and_then(|()| users::change(&id, &credential, None))
        .map_err(|problem| problem.detail().to_owned())?;
    Ok(CheckedLine { number, id, credential, keeps_client_ids, keeps_disabled: disabled.is_none() })
}
