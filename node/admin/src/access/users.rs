//! Credentials of users, of client ids, and of users with one client id.

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_access::{Credential, CredentialId, Mechanism, PasswordHash, ScramKeys, generate_password};
use holdfast_node_api::page::PageAnswer;
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_base::cluster_time::date;
use holdfast_node_channel::query::AccessScope;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_state::access::{AccessChange, AccessKind, Author, CREDENTIALS_IN_USE};
use serde::Deserialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::credential_answers::{CredentialChanged, ShownCredential};
use super::grants;
use super::rows::{ListQuery, list_rows};
use crate::auth::changes::{check_nesting, expected_version};
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, Url, checked_body, checked_id};
use crate::context::state::ApiState;
use crate::http::passwords::is_hash_of;
use crate::http::problem::Problem;
use crate::http::typed::{Preconditions, Versioned, parse_json};
use crate::openapi::{Operation, RouteHarm};
use crate::simulation::spawn_blocking;

const KIND: AccessKind = AccessKind::Credential;

type Both = Result<Path<(String, String)>, PathRejection>;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/access/users", OPERATOR)
            .named("credentials", "Credentials in the order of user names and client ids, without secrets."),
    );
    routes.add(
        get_user,
        Operation::new(Method::GET, "/api/v1/access/users/{user}", OPERATOR)
            .named("credentialOfUser", "The credential of a user, without its secret.")
            .fails(404, "No such credential."),
    );
    routes.add(
        put_user,
        Operation::new(Method::PUT, "/api/v1/access/users/{user}", OPERATOR).harm(RouteHarm::Resource(ResourceKind::Users)).named(
            "putCredentialOfUser",
            "Creates or replaces the credential of a user. Omitted fields get their defaults, but the secret is kept.",
        ),
    );
    routes.add(
        patch_user,
        Operation::new(Method::PATCH, "/api/v1/access/users/{user}", OPERATOR)
            .harm(RouteHarm::Resource(ResourceKind::Users))
            .named("changeCredentialOfUser", "Changes the given fields of the credential of a user.")
            .fails(404, "No such credential."),
    );
    routes.add(
        delete_user,
        Operation::new(Method::DELETE, "/api/v1/access/users/{user}", OPERATOR)
            .harm(RouteHarm::Resource(ResourceKind::Users))
            .named("removeCredentialOfUser", "Removes the credential of a user, and closes its connections.")
            .fails(404, "No such credential."),
    );
    add_with_client_id(routes);
}

fn add_with_client_id(routes: &mut Routes) {
    routes.add(
        get_client,
        Operation::new(Method::GET, "/api/v1/access/client_ids/{client_id}", OPERATOR)
            .named("credentialOfClientId", "The credential of a client id, without its secret.")
            .fails(404, "No such credential."),
    );
    routes.add(
        put_client,
        Operation::new(Method::PUT, "/api/v1/access/client_ids/{client_id}", OPERATOR).harm(RouteHarm::Resource(ResourceKind::Users)).named(
            "putCredentialOfClientId",
            "Creates or replaces the credential of a client id. Omitted fields get their defaults, but the secret is \
             kept.",
        ),
    );
    routes.add(
        patch_client,
        Operation::new(Method::PATCH, "/api/v1/access/client_ids/{client_id}", OPERATOR)
            .harm(RouteHarm::Resource(ResourceKind::Users))
            .named("changeCredentialOfClientId", "Changes the given fields of the credential of a client id.")
            .fails(404, "No such credential."),
    );
    routes.add(
        delete_client,
        Operation::new(Method::DELETE, "/api/v1/access/client_ids/{client_id}", OPERATOR)
            .harm(RouteHarm::Resource(ResourceKind::Users))
            .named(
                "removeCredentialOfClientId",
                "Removes the credential of a client id, and closes its connections.",
            )
            .fails(404, "No such credential."),
    );
    routes.add(
        get_both,
        Operation::new(Method::GET, "/api/v1/access/users/{user}/client_ids/{client_id}", OPERATOR)
            .named(
                "credentialOfUserAndClientId",
                "The credential of a user with one client id, without its secret.",
            )
            .fails(404, "No such credential."),
    );
    routes.add(
        put_both,
        Operation::new(Method::PUT, "/api/v1/access/users/{user}/client_ids/{client_id}", OPERATOR).harm(RouteHarm::Resource(ResourceKind::Users)).named(
            "putCredentialOfUserAndClientId",
            "Creates or replaces the credential of a user with one client id. Omitted fields get their defaults, but \
             the secret is kept.",
        ),
    );
    routes.add(
        patch_both,
        Operation::new(Method::PATCH, "/api/v1/access/users/{user}/client_ids/{client_id}", OPERATOR)
            .harm(RouteHarm::Resource(ResourceKind::Users))
            .named(
                "changeCredentialOfUserAndClientId",
                "Changes the given fields of the credential of a user with one client id.",
            )
            .fails(404, "No such credential."),
    );
    routes.add(
        delete_both,
        Operation::new(Method::DELETE, "/api/v1/access/users/{user}/client_ids/{client_id}", OPERATOR)
            .harm(RouteHarm::Resource(ResourceKind::Users))
            .named(
                "removeCredentialOfUserAndClientId",
                "Removes the credential of a user with one client id, and closes its connections.",
            )
            .fails(404, "No such credential."),
    );
}

/// Body of PUT and PATCH. PUT resets omitted fields to their defaults, but keeps the secret. Creating or enabling a user, setting a
/// password, and granting topics need the permission `payloads`.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = CredentialChange)]
pub(super) struct CredentialBody {
    /// A password that a person has chosen.
    #[schema(min_length = 1)]
    pub(super) password: Option<String>,
    /// The hash of a password, in a form that a password file can have.
    pub(super) password_hash: Option<String>,
    /// Whether the node generates a password, which the response contains. A new credential without a secret gets one too.
    #[serde(default)]
    pub(super) generate_password: bool,
    /// Whether clients may also authenticate by SCRAM with the new password.
    #[serde(default)]
    pub(super) scram: bool,
    pub(super) roles: Option<Vec<Box<str>>>,
    /// Client ids that the user may use; empty: any.
    pub(super) client_ids: Option<Vec<Box<str>>>,
    pub(super) disabled: Option<bool>,
    pub(super) note: Option<String>,
    /// Whether to keep the rules that an import stored with the credential. By default they are deleted only when its roles are
    /// set to none.
    pub(super) keep_rules: Option<bool>,
}

impl CredentialBody {
    fn sets_password(&self) -> bool {
        self.password.is_some() || self.password_hash.is_some() || self.generate_password || self.scram
    }
}

async fn list(State(api): Shared, url: Url<ListQuery>) -> Result<Json<PageAnswer<ShownCredential>>, Problem> {
    list_rows(&api, KIND, url, |row| {
        ShownCredential::of(row).unwrap_or_else(|| ShownCredential::names_of(row))
    })
    .await
}

async fn get_user(State(api): Shared, id: Id) -> Result<Versioned<ShownCredential>, Problem> {
    get(&api, &CredentialId::of_user(&checked_id(id)?)).await
}

async fn get_client(State(api): Shared, id: Id) -> Result<Versioned<ShownCredential>, Problem> {
    get(&api, &of_client(checked_id(id)?)).await
}

async fn get_both(State(api): Shared, id: Both) -> Result<Versioned<ShownCredential>, Problem> {
    get(&api, &of_both(id)?).await
}

async fn put_user(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
    Preconditions(headers): Preconditions,
    new: Body<CredentialBody>,
) -> Result<CredentialChanged, Problem> {
    let id = CredentialId::of_user(&checked_id(id)?);
    write(
        &api,
        requester,
        Write { id, merge: false, expected: expected_version(&headers)? },
        checked_body(new)?,
    )
    .await
}

async fn put_client(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
    Preconditions(headers): Preconditions,
    new: Body<CredentialBody>,
) -> Result<CredentialChanged, Problem> {
    let id = of_client(checked_id(id)?);
    write(
        &api,
        requester,
        Write { id, merge: false, expected: expected_version(&headers)? },
        checked_body(new)?,
    )
    .await
}

async fn put_both(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Both,
    Preconditions(headers): Preconditions,
    new: Body<CredentialBody>,
) -> Result<CredentialChanged, Problem> {
    let id = of_both(id)?;
    write(
        &api,
        requester,
        Write { id, merge: false, expected: expected_version(&headers)? },
        checked_body(new)?,
    )
    .await
}

async fn patch_user(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
    Preconditions(headers): Preconditions,
    new: Body<CredentialBody>,
) -> Result<CredentialChanged, Problem> {
    let id = CredentialId::of_user(&checked_id(id)?);
    write(
        &api,
        requester,
        Write { id, merge: true, expected: expected_version(&headers)? },
        checked_body(new)?,
    )
    .await
}

async fn patch_client(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
    Preconditions(headers): Preconditions,
    new: Body<CredentialBody>,
) -> Result<CredentialChanged, Problem> {
    let id = of_client(checked_id(id)?);
    write(
        &api,
        requester,
        Write { id, merge: true, expected: expected_version(&headers)? },
        checked_body(new)?,
    )
    .await
}

async fn patch_both(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Both,
    Preconditions(headers): Preconditions,
    new: Body<CredentialBody>,
) -> Result<CredentialChanged, Problem> {
    let id = of_both(id)?;
    write(
        &api,
        requester,
        Write { id, merge: true, expected: expected_version(&headers)? },
        checked_body(new)?,
    )
    .await
}

async fn delete_user(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
) -> Result<AccessAnswer, Problem> {
    delete(&api, author, CredentialId::of_user(&checked_id(id)?), expected_version(&headers)?).await
}

async fn delete_client(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
) -> Result<AccessAnswer, Problem> {
    delete(&api, author, of_client(checked_id(id)?), expected_version(&headers)?).await
}

async fn delete_both(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Both,
    Preconditions(headers): Preconditions,
) -> Result<AccessAnswer, Problem> {
    delete(&api, author, of_both(id)?, expected_version(&headers)?).await
}

fn of_client(client_id: String) -> CredentialId {
    CredentialId { user: None, client_id: Some(client_id.into()) }
}

fn of_both(id: Both) -> Result<CredentialId, Problem> {
    let Path((user, client_id)) = id.map_err(|rejection| Problem::bad_request(rejection.body_text()))?;
    Ok(CredentialId { user: Some(user.into()), client_id: Some(client_id.into()) })
}

async fn get(api: &ApiState, id: &CredentialId) -> Result<Versioned<ShownCredential>, Problem> {
    let row = api.row(KIND, &id.row_name()).await?.ok_or_else(|| missing(id))?;
    let value = ShownCredential::of(&row)
        .ok_or_else(|| Problem::unavailable("this version cannot read the credential"))?;
    Ok(Versioned::new(row.version, value))
}

async fn delete(
    api: &ApiState,
    author: Author,
    id: CredentialId,
    expected: Option<u64>,
) -> Result<AccessAnswer, Problem> {
    let Some(row) = api.row(KIND, &id.row_name()).await? else {
        return api.removed_already(KIND, &id.row_name(), missing(&id)).await;
    };
    let change = AccessChange::new(KIND, id.row_name(), None).expecting(expected.or(Some(row.version)));
    api.change(Some(&author), vec![change]).await
}

/// A credential that is to be written.
struct Write {
    id: CredentialId,
    /// What the body leaves out stays as it is.
    merge: bool,
    expected: Option<u64>,
}

async fn write(
    api: &ApiState,
    requester: Requester,
    write: Write,
    new: CredentialBody,
) -> Result<CredentialChanged, Problem> {
    let Write { id, merge, expected } = write;
    check_name(&id)?;
    let (version, old) = stored(api, &id).await?;
    if merge && old.is_none() {
        return Err(missing(&id));
    }
    let old_text = old.as_ref().and_then(|old| serde_json::to_string(old).ok());
    let Requester { author, rights, .. } = requester;
    if old.is_none() || new.sets_password() {
        grants::check_password(rights)?;
    }
    let (credential, password) = successor(old.clone(), new, merge).await?;
    grants::check_topics(api, rights, &old.unwrap_or_default(), &credential).await?;
    check_roles(api, &credential.roles).await?;
    begin_credentials(api, &author).await?;
    // Without a condition of the client the row must still be the one that was read, because its secret may be kept.
    let change = change(&id, &credential, expected.or(Some(version)))?;
    // The row was read from the leader of its group, so it is current.
    let is_unchanged =
        old_text.as_ref() == change.document.as_ref() && expected.is_none_or(|expected| expected == version);
    if is_unchanged {
        let pending = api.unconfirmed(AccessScope::Credentials(vec![id.row_name()])).await?;
        return Ok(CredentialChanged { version, password, pending });
    }
    let answer = api.change(Some(&author), vec![change]).await?;
    Ok(CredentialChanged { version: answer.version, password, pending: answer.pending })
}

/// The credential that the body of a PUT, or with `merge` of a PATCH, would store in place of `old`.
pub(crate) async fn planned(old: &Credential, body: &Value, merge: bool) -> Result<Credential, Problem> {
    let new = parse_json(&body.to_string())?;
    Ok(successor(Some(old.clone()), new, merge).await?.0)
}

/// The credential to store, and its password if the node has generated one.
async fn successor(
    old: Option<Credential>,
    new: CredentialBody,
    merge: bool,
) -> Result<(Credential, Option<String>), Problem> {
    let is_same_password = match (old.as_ref().and_then(|old| old.password.as_ref()), &new.password) {
        (Some(hash), Some(password)) => is_hash_of(hash, password).await,
        _ => false,
    };
    let (mut credential, password) = merged(old.as_ref(), new, merge).await?;
    // A new hash of the same password would disconnect its clients. With other keys for SCRAM it is a change.
    if let Some(old) = old.filter(|old| is_same_password && old.scram.len() == credential.scram.len()) {
        if old.client_ids == credential.client_ids {
            credential.secret_changed = old.secret_changed;
        }
        credential = Credential {
            password: old.password,
            scram: old.scram,
            replaced_hash: old.replaced_hash,
            ..credential
        };
    }
    Ok((credential, password))
}

/// A stored credential and its version; 0: there is none.
pub(crate) async fn stored(api: &ApiState, id: &CredentialId) -> Result<(u64, Option<Credential>), Problem> {
    let row = api.row(KIND, &id.row_name()).await?.filter(|row| row.version > 0);
    let old = row.as_ref().and_then(|row| serde_json::from_str(&row.document).ok());
    Ok((row.map_or(0, |row| row.version), old))
}

pub(super) fn change(
    id: &CredentialId,
    new: &Credential,
    expected: Option<u64>,
) -> Result<AccessChange, Problem> {
    let text = serde_json::to_string(new).expect("it has no maps");
    let bytes_max =
        if new.rules.is_some() { Credential::WITH_RULES_BYTES_MAX } else { KIND.document_bytes_max() };
    if text.len() > bytes_max {
        return Err(Problem::bad_request(format!("the credential is larger than {} KiB", bytes_max / 1024)));
    }
    check_nesting(&text)?;
    Ok(AccessChange::new(KIND, id.row_name(), Some(text)).expecting(expected))
}

/// Notes that credentials are in use, before the first one is stored. From then on clients have to authenticate.
pub(super) async fn begin_credentials(api: &ApiState, author: &Author) -> Result<(), Problem> {
    if api.row(AccessKind::Setting, CREDENTIALS_IN_USE).await?.is_none() {
        let change = AccessChange::new(AccessKind::Setting, CREDENTIALS_IN_USE, Some("true".into()));
        api.change(Some(author), vec![change]).await?;
        tracing::info!("the first credential is stored: from now on clients have to authenticate");
    }
    Ok(())
}

pub(super) fn check_name(id: &CredentialId) -> Result<(), Problem> {
    if !id.is_valid() {
        return Err(Problem::bad_request("a name must have from 1 to 1024 bytes, and no U+0000".into()));
    }
    Ok(())
}

async fn check_roles(api: &ApiState, roles: &[Box<str>]) -> Result<(), Problem> {
    for role in roles {
        if api.row(AccessKind::Role, role).await?.is_none() {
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
    let keeps_rules = new.keep_rules.unwrap_or(new.roles.as_ref().map_or(merge, |roles| !roles.is_empty()));
    let mut credential = Credential {
        rules: old.filter(|_| keeps_rules).and_then(|old| old.rules.clone()),

        roles: new.roles.unwrap_or_else(|| kept.roles.clone()),
        client_ids: new.client_ids.unwrap_or_else(|| kept.client_ids.clone()),
        disabled: new.disabled.unwrap_or(kept.disabled),
        note: new.note.unwrap_or_else(|| kept.note.clone()),
        ..old.cloned().unwrap_or_default()
    };
    let mut generated = None;
    let chosen = new.password.clone();
    let hash = match (new.password, new.password_hash) {
        (Some(_), Some(_)) => {
            return Err(Problem::bad_request("give either `password` or `password_hash`".into()));
        }
        (Some(password), None) if password.is_empty() => {
            return Err(Problem::bad_request(
                "the password is empty, so no client could log in with it".into(),
            ));
        }
        (Some(password), None) => Some(hash(move || PasswordHash::of_chosen(password.as_bytes())).await?),
        (None, Some(hash)) => {
            let checked = PasswordHash::parse(&hash);
            checked.map_err(|fault| Problem::bad_request(format!("`password_hash` {fault}")))?;
            Some(hash).filter(|hash| credential.password.as_ref() != Some(hash))
        }
        (None, None) if new.generate_password || old.is_none() => {
            let password = generate_password().map_err(|_| no_random())?;
            generated = Some(password.clone());
            Some(hash(move || PasswordHash::of_generated(&password)).await?)
        }
        (None, None) => None,
    };
    let ends_connections = hash.is_some() || old.is_some_and(|old| old.client_ids != credential.client_ids);
    if hash.is_some() {
        (credential.no_password, credential.replaced_hash) = (false, None);
    }
    if new.scram {
        let password = chosen.or_else(|| generated.clone());
        let missing = || Problem::bad_request("`scram` needs a new password".into());
        (credential.password, credential.scram) = (hash, scram_keys(password.ok_or_else(missing)?).await?);
    } else if hash.is_some() {
        (credential.password, credential.scram) = (hash, Vec::new());
    }
    if ends_connections {
        end_connections(&mut credential);
    }
    Ok((credential, generated))
}

/// Marks the secret as changed.
pub(super) fn end_connections(credential: &mut Credential) {
    credential.secret_changed = date().max(credential.secret_changed + 1);
}

/// Hashes a password on another thread, because it may take 20 ms.
async fn hash(
    run: impl FnOnce() -> Result<PasswordHash, getrandom::Error> + Send + 'static,
) -> Result<String, Problem> {
    let hashed = spawn_blocking(run).await;
    Ok(hashed.map_err(|_| no_random())?.map_err(|_| no_random())?.to_text())
}

/// Keys for all mechanisms of SCRAM, made on another thread. Those after SASLprep come last.
async fn scram_keys(password: String) -> Result<Vec<ScramKeys>, Problem> {
    let keys = move || {
        let of_password = |mechanism| ScramKeys::of_password(mechanism, password.as_bytes());
        let verbatim = Mechanism::ALL.into_iter().map(of_password).collect::<Result<Vec<_>, _>>()?;
        let prepared = verbatim.iter().filter_map(|keys| keys.after_saslprep(&password)).collect();
        Ok([verbatim, prepared].concat())
    };
    spawn_blocking(keys).await.map_err(|_| no_random())?.map_err(|_: getrandom::Error| no_random())
}

fn no_random() -> Problem {
    Problem::unavailable("the system's random number generator failed")
}

fn missing(id: &CredentialId) -> Problem {
    let of = match (&id.user, &id.client_id) {
        (Some(user), Some(client_id)) => format!("user \"{user}\" with the client id \"{client_id}\""),
        (Some(user), None) => format!("user \"{user}\""),
        (None, client_id) => format!("client id \"{}\"", client_id.as_deref().unwrap_or_default()),
    };
    Problem::new(StatusCode::NOT_FOUND, format!("there is no credential for the {of}"))
}
