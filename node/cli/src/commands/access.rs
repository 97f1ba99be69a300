//! `holdfast user`, `role`, `block` and `access`: commands that change access control through the admin API.

use std::fmt::Write;
use std::path::Path;

use holdfast_node_api::format::listed;
use holdfast_node_api::harm::Harm;
use holdfast_node_base::clock::format_rfc_3339;
use holdfast_node_base::units::duration;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use ureq::http::Method;

use super::files::read_document;
use super::node_names::names;
use super::status::columns;
use crate::client::{ApiClient, CallError};
use crate::harm::print_harm;

/// Rows that a list asks for at a time.
const PAGE: usize = 1_000;

/// A command that has failed. It is printed, and the process ends with 1.
#[derive(Debug, thiserror::Error)]
pub enum AccessCommandError {
    /// The node refused the request, or does not answer.
    #[error(transparent)]
    Call(#[from] CallError),
    /// A file cannot be read.
    #[error("cannot read {path}: {source}")]
    Read {
        /// The file.
        path: String,
        /// Error of the system.
        source: std::io::Error,
    },
    /// A file has errors, in these lines.
    #[error("{path} cannot be imported:\n{faults}")]
    Content {
        /// The file.
        path: String,
        /// The errors.
        faults: String,
    },
    /// An import has stored nothing, or not all.
    #[error(transparent)]
    Import(#[from] holdfast_node_import::ImportFailed),
}

/// A credential that is to be added or changed.
#[derive(Debug, Default)]
pub struct UserChange {
    /// Roles; `None`: as before.
    pub roles: Option<Vec<String>>,
    /// Client ids that the user may use; `None`: as before.
    pub client_ids: Option<Vec<String>>,
    /// New password; `None`: the node generates one for a new user.
    pub password: Option<String>,
    /// Whether the node generates a new password.
    pub generate: bool,
    /// Whether the user may connect; `None`: as before.
    pub enabled: Option<bool>,
}

/// Adds a user, or changes one. Returns the result for the operator.
///
/// A user that is added again is only changed, so that it keeps its restrictions.
///
/// # Errors
/// [`AccessCommandError`] if the node refuses it or does not answer.
pub fn change_user(
    api: &ApiClient,
    name: &str,
    new: bool,
    change: UserChange,
) -> Result<String, AccessCommandError> {
    let path = format!("/api/v1/access/users/{}", encode(name));
    let mut existing = if new { api.find(&path)?.filter(|user| user["source"] == "stored") } else { None };
    // An empty list would admit any client id.
    let client_ids = change.client_ids.filter(|ids| !new || !ids.is_empty());
    let mut body = json!({});
    let fields = [
        ("roles", change.roles.map(|roles| json!(roles))),
        ("client_ids", client_ids.map(|ids| json!(ids))),
        ("password", change.password.map(|password| json!(password))),
        ("generate_password", change.generate.then_some(json!(true))),
        ("disabled", change.enabled.map(|enabled| json!(!enabled))),
    ];
    for (key, value) in fields {
        if let Some(value) = value {
            body[key] = value;
        }
    }
    let answer = if new && existing.is_none() {
        match api.create(&path, &body) {
            // Another command has created the user meanwhile.
            Err(CallError::Refused { status, .. }) if status.starts_with("412") => {
                existing = api.find(&path)?;
                change_existing(api, &path, existing.as_ref(), &body)?
            }
            created => created?,
        }
    } else {
        change_existing(api, &path, existing.as_ref(), &body)?
    };
    let mut done =
        pending(api, &answer, &format!("the user {name} is {}", if new { "stored" } else { "changed" }));
    if let Some(old) = existing {
        done = format!("{done}\n{}", describe_overwrite(&old, &body));
        let mut result = answer.as_object().cloned().unwrap_or_default();
        result.insert("message".to_owned(), json!(done));
        result.insert("existed".to_owned(), json!(true));
        result.insert("removed_roles".to_owned(), removed_roles(&old, &body).into());
        api.set_result(result.into());
    }
    Ok(match answer["password"].as_str() {
        Some(password) => format!("{done}\npassword, shown only now: {password}"),
        None => done,
    })
}

/// `added_again` is the stored user, if the command was meant to add one. Taking its permissions is then a side effect.
fn change_existing(
    api: &ApiClient,
    path: &str,
    added_again: Option<&Value>,
    body: &Value,
) -> Result<Value, CallError> {
    let Some(old) = added_again.filter(|old| !removed_roles(old, body).is_empty() || loses_rules(old, body))
    else {
        return api.send(Method::PATCH, path, Some(body));
    };
    let mut taken: Vec<_> =
        removed_roles(old, body).iter().map(|role| format!("the role {}", cell(role))).collect();
    taken.extend(loses_rules(old, body).then(|| "its imported rules".to_owned()));
    let mut harm = api.harm_of(&Method::PATCH, path, Some(body))?;
    harm.effects.insert(0, format!("the user exists already, and loses {}", listed(&taken)));
    print_harm(&harm);
    api.confirm("Make this change?")?;
    api.send_confirmed(Method::PATCH, path, Some(body))
}

fn loses_rules(old: &Value, change: &Value) -> bool {
    old["rules"].is_object() && change["roles"] == json!([])
}

fn removed_roles(old: &Value, change: &Value) -> Vec<Value> {
    let Some(kept) = change["roles"].as_array() else { return Vec::new() };
    old["roles"].as_array().into_iter().flatten().filter(|role| !kept.contains(role)).cloned().collect()
}

/// Says what a user has lost and kept that was added again.
fn describe_overwrite(old: &Value, change: &Value) -> String {
    let has_password = change["password"].is_string() || change["generate_password"] == true;
    let password = if has_password { "has a new password" } else { "keeps its password" };
    let mut lines = vec![format!("the user existed already, and {password}")];
    let removed = removed_roles(old, change);
    if !removed.is_empty() {
        lines.push(format!("removed roles: {}", cell(&removed.into())));
    }
    if loses_rules(old, change) {
        lines.push("its imported rules are removed".to_owned());
    }
    let client_ids = &old["client_ids"];
    if *client_ids != json!([]) {
        lines.push(match change.get("client_ids").filter(|ids| *ids != client_ids) {
            Some(ids) => format!("its client ids are now {}, in place of {}", cell(ids), cell(client_ids)),
            None => format!("it keeps its client ids: {}", cell(client_ids)),
        });
    }
    if old["disabled"] == true && change["disabled"] != false {
        lines.push("it stays disabled until `holdfast user enable`".to_owned());
    }
    lines.join("\n")
}

/// Removes a row under `/api/v1/access`. `path` is what follows, encoded.
///
/// # Errors
/// [`AccessCommandError`] if the node refuses it or does not answer.
pub fn remove_access(api: &ApiClient, path: &str) -> Result<String, AccessCommandError> {
    let answer = api.send(Method::DELETE, &format!("/api/v1/access/{path}"), None)?;
    Ok(pending(api, &answer, "it is removed"))
}

/// One row under `/api/v1/access` as indented JSON.
///
/// # Errors
/// [`AccessCommandError`] if there is no such row, or the node does not answer.
pub(crate) fn show_access(api: &ApiClient, path: &str) -> Result<String, AccessCommandError> {
    let answer = api.send(Method::GET, &format!("/api/v1/access/{path}"), None)?;
    Ok(serde_json::to_string_pretty(&answer).unwrap_or_default())
}

/// All rows under `/api/v1/access/PATH` as a table with these fields.
///
/// # Errors
/// [`AccessCommandError`] if the node refuses it or does not answer.
pub(crate) fn list_access(
    api: &ApiClient,
    path: &str,
    fields: &[&str],
) -> Result<String, AccessCommandError> {
    Ok(table(&api.pages(&format!("/api/v1/access/{path}"), usize::MAX)?, fields))
}

/// Sets a field of each item of a page.
pub(super) fn with_column(mut page: Value, name: &str, text: impl Fn(&Value) -> String) -> Value {
    for item in page["items"].as_array_mut().into_iter().flatten().filter(|item| item.is_object()) {
        item[name] = text(item).into();
    }
    page
}

/// Marks each `waiting` of a page that is only a lower bound.
pub(super) fn with_waiting(page: Value) -> Value {
    with_column(page, "waiting", |item: &Value| {
        match (item["waiting"].as_u64(), item["waiting_is_more"] == true) {
            (None, _) | (Some(0), true) => "unknown".to_owned(),
            (Some(count), true) => format!("{count}+"),
            (Some(count), false) => count.to_string(),
        }
    })
}

/// Some fields of the items of a page.
pub fn table(page: &Value, fields: &[&str]) -> String {
    let items = page["items"].as_array().into_iter().flatten();
    let more = if page["next_cursor"].is_null() { "" } else { "there may be more: raise --limit\n" };
    columns(fields, items.map(|item| fields.iter().map(|field| cell(&item[*field])).collect()).collect())
        + more
}

/// A path with those parameters that have a value.
pub(super) fn with_query(path: &str, parameters: &[(&str, Option<&str>)]) -> String {
    let pairs: Vec<_> =
        parameters.iter().filter_map(|(name, value)| Some(format!("{name}={}", encode((*value)?)))).collect();
    format!("/api/v1/{path}{}{}", if pairs.is_empty() { "" } else { "?" }, pairs.join("&"))
}

/// Something of each row under `/api/v1/access/PATH`.
pub(super) fn all_rows<T>(
    api: &ApiClient,
    path: &str,
    select: impl Fn(&Value) -> T,
) -> Result<Vec<T>, CallError> {
    let mut rows = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = format!("/api/v1/access/{path}?limit={PAGE}{cursor}");
        let page = api.send(Method::GET, &page, None)?;
        rows.extend(page["items"].as_array().into_iter().flatten().map(&select));
        let Some(next) = page["next_cursor"].as_str() else { break };
        cursor = format!("&cursor={next}");
    }
    Ok(rows)
}

pub(super) fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) if items.is_empty() => "-".to_owned(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

/// Saves the role in a TOML or JSON file, which may be what `show` has printed.
///
/// # Errors
/// [`AccessCommandError`] if the file cannot be read, or the node refuses the role.
pub fn set_role(api: &ApiClient, name: &str, file: &Path) -> Result<String, AccessCommandError> {
    save_role(api, name, &read_document(file)?)
}

/// Saves a role whose users may publish and subscribe to the topics of these filters.
///
/// # Errors
/// [`AccessCommandError`] if the node refuses the role, or does not answer.
pub(crate) fn allow_topics(
    api: &ApiClient,
    name: &str,
    filters: &[String],
    replay: bool,
) -> Result<String, AccessCommandError> {
    let rules: Vec<Value> = filters.iter().map(|topic| json!({ "allow": "both", "topic": topic })).collect();
    let mut role = json!({ "rules": rules });
    if replay {
        role["replay"] = true.into();
    }
    // Unlike a file, the flags cannot keep a restriction, so its end is a side effect.
    let lifted = api.find(&role_path(name))?.as_ref().map(restrictions).unwrap_or_default();
    if !lifted.is_empty() {
        let effects = vec![format!("the role exists already, and loses {}", listed(&lifted))];
        print_harm(&Harm { effects, ..Harm::default() });
        api.confirm("Replace the role?")?;
    }
    save_role(api, name, &role)
}

/// The parts of a role that keep its users from topics.
fn restrictions(role: &Value) -> Vec<String> {
    let mut rules = ["rules", "first_match"].into_iter().filter_map(|field| role[field].as_array()).flatten();
    let denies = rules.any(|rule| !rule["deny"].is_null() && rule["deny"] != json!([]));
    let parts = [(denies, "its deny rules"), (role["mount_point"].is_string(), "its mount point")];
    parts.into_iter().filter(|(has, _)| *has).map(|(_, words)| words.to_owned()).collect()
}

fn role_path(name: &str) -> String {
    format!("/api/v1/access/roles/{}", encode(name))
}

fn save_role(api: &ApiClient, name: &str, role: &Value) -> Result<String, AccessCommandError> {
    let answer = api.send(Method::PUT, &role_path(name), Some(role))?;
    Ok(pending(api, &answer, &format!("the role {name} is saved")))
}

/// Blocks clients. `kind` is one of client_id, user, address and pattern. `until` may be a length, such as `1h`.
///
/// # Errors
/// [`AccessCommandError`] if the node refuses it or does not answer.
pub(crate) fn add_block(
    api: &ApiClient,
    (kind, value): (&str, &str),
    block: &Value,
) -> Result<String, AccessCommandError> {
    let path = format!("/api/v1/access/blocks/{}/{}", encode(kind), encode(value));
    let mut block = block.clone();
    if let Some(length) = block["until"].as_str().and_then(duration) {
        let end = api.date()?.saturating_add(length);
        block["until"] = format_rfc_3339(u64::try_from(end.as_millis()).unwrap_or(u64::MAX)).into();
    }
    let answer = api.send(Method::PUT, &path, Some(&block))?;
    Ok(pending(api, &answer, &format!("{kind} {value} is blocked")))
}

/// Asks whether a client may publish or subscribe.
///
/// # Errors
/// [`AccessCommandError`] if the node refuses the question or does not answer.
pub(crate) fn test_access(api: &ApiClient, question: &Value) -> Result<String, AccessCommandError> {
    let answer = api.send(Method::POST, "/api/v1/access/test", Some(question))?;
    let mut text = if answer["allowed"] == true { "allowed" } else { "refused" }.to_owned();
    match (&answer["role"], answer.get("first_match").unwrap_or(&answer["rule"])) {
        _ if answer["refusal"].is_string() => {
            text.extend([": ", answer["refusal"].as_str().unwrap_or_default()])
        }
        _ if answer["by_file"] == true => {
            text.push_str(": the password file has the user, so access.acl_file decides")
        }
        (Value::Null, _) => text.push_str(": no rule matches"),
        (role, Value::Null) if role == "" => text.push_str(" by a pattern of the user"),
        (role, rule) if role == "" => {
            write!(text, " by a rule of the user: {rule}").expect("a string takes it")
        }
        (role, Value::Null) => write!(text, " by a pattern of the role {role}").expect("a string takes it"),
        (role, rule) => write!(text, " by the role {role}: {rule}").expect("a string takes it"),
    }
    if let Some(remedy) = answer["remedy"].as_str() {
        text.extend([". ", remedy]);
    }
    Ok(text)
}

/// The result, with the nodes that have not confirmed a change.
pub(crate) fn pending(api: &ApiClient, answer: &Value, done: &str) -> String {
    match answer["pending"].as_array() {
        Some(nodes) if !nodes.is_empty() => {
            let names = names(api);
            let nodes: Vec<String> =
                nodes.iter().filter_map(Value::as_u64).map(|node| names.of(node)).collect();
            format!("{done}; not confirmed by node {}, which stops serving or follows soon", nodes.join(", "))
        }
        _ => done.to_owned(),
    }
}

/// Encodes one part of a path. RFC 3986, 2.1.
pub fn encode(part: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(part, ENCODED).to_string()
}
