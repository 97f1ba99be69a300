//! Credentials of users, of client ids, and of users with one client id.

use std::time::{SystemTime, UNIX_EPOCH};

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use holdfast_node_access::{Credential, CredentialId, Mechanism, PasswordHash, ScramKeys, generate_password};
use holdfast_node_api::answer::Time;
use holdfast_node_channel::query::AccessDocument;
use holdfast_node_channel::query::access_answer::{AccessAnswer, etag};
use holdfast_node_state::access::{AccessChange, AccessKind, Author, CREDENTIALS_IN_USE};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Body, ListQuery, body, found};
use crate::auth::changes::expected_version;
use crate::context::input::{Id, Shared, Url, checked_id};
use crate::context::state::Setup;
use crate::http::problem::Problem;

const KIND: AccessKind = AccessKind::Credential;

type Both = Result<Path<(String, String)>, PathRejection>;

/// Body of PUT and PATCH. PUT replaces everything that is left out by its default, but keeps the secret.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CredentialBody {
    /// A password that a person has chosen.
    pub(super) password: Option<String>,
    /// The hash of a password, in a form that a password file can have.
    pub(super) password_hash: Option<String>,
    /// Whether the node generates a password, which the answer shows. A new credential without a secret gets one too.
    #[serde(default)]
    pub(super) generate_password: bool,
    /// Whether clients may also authenticate by SCRAM with the new password.
    #[serde(default)]
    pub(super) scram: bool,
    pub(super) roles: Option<Vec<Box<str>>>,
    pub(super) client_ids: Option<Vec<Box<str>>>,
    pub(super) disabled: Option<bool>,
    pub(super) note: Option<String>,
}

pub(super) async fn list(State(setup): Shared, url: Url<ListQuery>) -> Result<Json<Value>, Problem> {
    super::list(&setup, KIND, url, str::to_owned, |row| item(row).unwrap_or_default()).await
}

pub(super) async fn get_user(State(setup): Shared, id: Id) -> Result<Response, Problem> {
    get(&setup, &CredentialId::of_user(&checked_id(id)?)).await
}

pub(super) async fn get_client(State(setup): Shared, id: Id) -> Result<Response, Problem> {
    get(&setup, &of_client(checked_id(id)?)).await
}

pub(super) async fn get_both(State(setup): Shared, id: Both) -> Result<Response, Problem> {
    get(&setup, &of_both(id)?).await
}

pub(super) async fn put_user(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
    new: Body<CredentialBody>,
) -> Result<Response, Problem> {
    let id = CredentialId::of_user(&checked_id(id)?);
    write(&setup, author, Write { id, merge: false, expected: expected_version(&headers)? }, body(new)?).await
}

pub(super) async fn put_client(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
    new: Body<CredentialBody>,
) -> Result<Response, Problem> {
    let id = of_client(checked_id(id)?);
    write(&setup, author, Write { id, merge: false, expected: expected_version(&headers)? }, body(new)?).await
}

pub(super) async fn put_both(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Both,
    headers: HeaderMap,
    new: Body<CredentialBody>,
) -> Result<Response, Problem> {
    let id = of_both(id)?;
    write(&setup, author, Write { id, merge: false, expected: expected_version(&headers)? }, body(new)?).await
}

pub(super) async fn patch_user(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
    new: Body<CredentialBody>,
) -> Result<Response, Problem> {
    let id = CredentialId::of_user(&checked_id(id)?);
    write(&setup, author, Write { id, merge: true, expected: expected_version(&headers)? }, body(new)?).await
}

pub(super) async fn patch_client(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
    new: Body<CredentialBody>,
) -> Result<Response, Problem> {
    let id = of_client(checked_id(id)?);
    write(&setup, author, Write { id, merge: true, expected: expected_version(&headers)? }, body(new)?).await
}

pub(super) async fn patch_both(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Both,
    headers: HeaderMap,
    new: Body<CredentialBody>,
) -> Result<Response, Problem> {
    let id = of_both(id)?;
    write(&setup, author, Write { id, merge: true, expected: expected_version(&headers)? }, body(new)?).await
}

pub(super) async fn delete_user(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
) -> Result<AccessAnswer, Problem> {
    delete(&setup, author, CredentialId::of_user(&checked_id(id)?), expected_version(&headers)?).await
}

pub(super) async fn delete_client(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    headers: HeaderMap,
) -> Result<AccessAnswer, Problem> {
    delete(&setup, author, of_client(checked_id(id)?), expected_version(&headers)?).await
}

pub(super) async fn delete_both(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    id: Both,
    headers: HeaderMap,
) -> Result<AccessAnswer, Problem> {
    delete(&setup, author, of_both(id)?, expected_version(&headers)?).await
}

fn of_client(client_id: String) -> CredentialId {
    CredentialId { user: None, client_id: Some(client_id.into()) }
}

fn of_both(id: Both) -> Result<CredentialId, Problem> {
    let Path((user, client_id)) = id.map_err(|rejection| Problem::bad_request(rejection.body_text()))?;
    Ok(CredentialId { user: Some(user.into()), client_id: Some(client_id.into()) })
}

async fn get(setup: &Setup, id: &CredentialId) -> Result<Response, Problem> {
    let row = setup.row(KIND, &id.row_name()).await?.ok_or_else(|| missing(id))?;
    let value = item(&row).ok_or_else(|| Problem::unavailable("this version cannot read the credential"))?;
    Ok(found(&row, value))
}

async fn delete(
    setup: &Setup,
    author: Author,
    id: CredentialId,
    expected: Option<u64>,
) -> Result<AccessAnswer, Problem> {
    let row = setup.row(KIND, &id.row_name()).await?.ok_or_else(|| missing(&id))?;
    let change = AccessChange::new(KIND, id.row_name(), None).expecting(expected.or(Some(row.version)));
    setup.change(Some(&author), vec![change]).await
}

/// A credential that is to be written.
struct Write {
    id: CredentialId,
    /// What the body leaves out stays as it is.
    merge: bool,
    expected: Option<u64>,
}

async fn write(
    setup: &Setup,
    author: Author,
    write: Write,
    new: CredentialBody,
) -> Result<Response, Problem> {
    let Write { id, merge, expected } = write;
    check_name(&id)?;
    let (version, old) = stored(setup, &id).await?;
    if merge && old.is_none() {
        return Err(missing(&id));
    }
    let (credential, password) = merged(old.as_ref(), new, merge).await?;
    check_roles(setup, &credential.roles).await?;
    begin_credentials(setup, &author).await?;
    // Without a condition of the client the row must still be the one that was read, because its secret may be kept.
    let change = change(&id, &credential, expected.or(Some(version)))?;
    let answer = setup.change(Some(&author), vec![change]).await?;
    let Some(password) = password else { return Ok(answer.into_response()) };
    let status = if answer.pending.is_empty() { StatusCode::OK } else { StatusCode::ACCEPTED };
    let body = json!({ "password": password, "pending": answer.pending });
    Ok((status, etag(answer.version), Json(body)).into_response())
}

/// The change that replaces a credential by one with another hash, or stores a new one. With the same hash its clients stay.
pub(super) async fn replacement(
    setup: &Setup,
    id: &CredentialId,
    new: CredentialBody,
) -> Result<AccessChange, Problem> {
    check_name(id)?;
    let (version, old) = stored(setup, id).await?;
    let (credential, _) = merged(old.as_ref(), new, false).await?;
    change(id, &credential, Some(version))
}

/// A stored credential and its version; 0: there is none.
async fn stored(setup: &Setup, id: &CredentialId) -> Result<(u64, Option<Credential>), Problem> {
    let row = setup.row(KIND, &id.row_name()).await?.filter(|row| row.version > 0);
    let old = row.as_ref().and_then(|row| serde_json::from_str(&row.document).ok());
    Ok((row.map_or(0, |row| row.version), old))
}

fn change(id: &CredentialId, new: &Credential, expected: Option<u64>) -> Result<AccessChange, Problem> {
    let text = serde_json::to_string(new).expect("it has no maps");
    if text.len() > KIND.document_bytes_max() {
        return Err(Problem::bad_request("the credential is larger than 4 KiB".into()));
    }
    Ok(AccessChange::new(KIND, id.row_name(), Some(text)).expecting(expected))
}

/// Notes that credentials are in use, before the first one is stored. From then on clients have to authenticate.
pub(super) async fn begin_credentials(setup: &Setup, author: &Author) -> Result<(), Problem> {
    if setup.row(AccessKind::Setting, CREDENTIALS_IN_USE).await?.is_none() {
        let change = AccessChange::new(AccessKind::Setting, CREDENTIALS_IN_USE, Some("true".into()));
        setup.change(Some(author), vec![change]).await?;
        tracing::info!("the first credential is stored: from now on clients have to authenticate");
    }
    Ok(())
}

fn check_name(id: &CredentialId) -> Result<(), Problem> {
    if !id.is_valid() {
        return Err(Problem::bad_request("a name has from 1 to 1024 bytes, and no U+0000".into()));
    }
    Ok(())
}

async fn check_roles(setup: &Setup, roles: &[Box<str>]) -> Result<(), Problem> {
    for role in roles {
        if setup.row(AccessKind::Role, role).await?.is_none() {
            let detail = format!("there is no role \"{role}\"");
            return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("unknown_role"));
        }
    }
    Ok(())
}

/// The new credential, and its password if the node has generated one.
async fn merged(
    old: Option<&Credential>,
    new: CredentialBody,
    merge: bool,
) -> Result<(Credential, Option<String>), Problem> {
    let default = Credential::default();
    let kept = old.filter(|_| merge).unwrap_or(&default);
    let mut credential = Credential {
        password: old.and_then(|old| old.password.clone()),
        secret_changed: old.map_or(0, |old| old.secret_changed),
        scram: old.map(|old| old.scram.clone()).unwrap_or_default(),
        roles: new.roles.unwrap_or_else(|| kept.roles.clone()),
        client_ids: new.client_ids.unwrap_or_else(|| kept.client_ids.clone()),
        disabled: new.disabled.unwrap_or(kept.disabled),
        note: new.note.unwrap_or_else(|| kept.note.clone()),
    };
    let mut generated = None;
    let chosen = new.password.clone();
    let hash = match (new.password, new.password_hash) {
        (Some(_), Some(_)) => {
            return Err(Problem::bad_request("give either `password` or `password_hash`".into()));
        }
        (Some(password), None) => Some(hash(move || PasswordHash::of_chosen(password.as_bytes())).await?),
        (None, Some(hash)) => {
            let checked = PasswordHash::parse(&hash);
            checked.map_err(|fault| Problem::bad_request(format!("`password_hash` {fault}")))?;
            Some(hash).filter(|hash| credential.password.as_ref() != Some(hash))
        }
        (None, None) if new.generate_password || credential.password.is_none() => {
            let password = generate_password().map_err(|_| no_random())?;
            generated = Some(password.clone());
            Some(hash(move || PasswordHash::of_generated(&password)).await?)
        }
        (None, None) => None,
    };
    let ends_connections = hash.is_some() || old.is_some_and(|old| old.client_ids != credential.client_ids);
    if new.scram {
        let password = chosen.or_else(|| generated.clone());
        let missing = || Problem::bad_request("`scram` needs a new password".into());
        (credential.password, credential.scram) = (hash, scram_keys(password.ok_or_else(missing)?).await?);
    } else if hash.is_some() {
        (credential.password, credential.scram) = (hash, Vec::new());
    }
    if ends_connections {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let now = u64::try_from(now).unwrap_or(u64::MAX);
        credential.secret_changed = now.max(credential.secret_changed + 1);
    }
    Ok((credential, generated))
}

/// Hashes a password on another thread, because it may take 20 ms.
async fn hash(
    run: impl FnOnce() -> Result<PasswordHash, getrandom::Error> + Send + 'static,
) -> Result<String, Problem> {
    let hashed = tokio::task::spawn_blocking(run).await;
    Ok(hashed.map_err(|_| no_random())?.map_err(|_| no_random())?.to_text())
}

/// Keys for all mechanisms of SCRAM, made on another thread.
async fn scram_keys(password: String) -> Result<Vec<ScramKeys>, Problem> {
    let keys = move || {
        let of_password = |mechanism| ScramKeys::of_password(mechanism, password.as_bytes());
        Mechanism::ALL.into_iter().map(of_password).collect::<Result<_, _>>()
    };
    tokio::task::spawn_blocking(keys)
        .await
        .map_err(|_| no_random())?
        .map_err(|_: getrandom::Error| no_random())
}

fn no_random() -> Problem {
    Problem::unavailable("the system gives no random numbers")
}

/// A credential without its secrets. `None`: it is of a later version.
fn item(row: &AccessDocument) -> Option<Value> {
    let id = CredentialId::from_row_name(&row.name)?;
    let mut item = json!({ "user": id.user, "client_id": id.client_id });
    if row.version == 0 {
        item["source"] = json!("file");
        return Some(item);
    }
    let credential: Credential = serde_json::from_str(&row.document).ok()?;
    let Credential { password, secret_changed, scram, roles, client_ids, disabled, note } = credential;
    let kind = password.as_deref().map(|hash| match hash.split('$').nth(1) {
        Some("6") => "sha512",
        Some("7") => "pbkdf2",
        _ => "argon2id",
    });
    let mechanisms: Vec<String> = scram.into_iter().map(|keys| keys.mechanism).collect();
    let fields = json!({
        "source": "stored",
        "secret": { "kind": kind, "scram": mechanisms, "changed": Time(secret_changed) },
        "roles": roles,
        "client_ids": client_ids,
        "disabled": disabled,
        "note": note,
        "version": row.version,
        "changed": row.changed,
    });
    let (Value::Object(item), Value::Object(fields)) = (&mut item, fields) else { return None };
    item.extend(fields);
    Some(Value::Object(item.clone()))
}

fn missing(id: &CredentialId) -> Problem {
    let of = match (&id.user, &id.client_id) {
        (Some(user), Some(client_id)) => format!("user \"{user}\" with the client id \"{client_id}\""),
        (Some(user), None) => format!("user \"{user}\""),
        (None, client_id) => format!("client id \"{}\"", client_id.as_deref().unwrap_or_default()),
    };
    Problem::new(StatusCode::NOT_FOUND, format!("there is no credential of the {of}"))
}
