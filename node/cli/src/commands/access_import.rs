//! Stores the users and rules of another broker through the admin API, after the node has checked all of them.

use std::collections::{BTreeSet, HashSet};
use std::path::Path;

use holdfast_node_access::ANONYMOUS_ROLE;
use holdfast_node_api::answer::Cluster;
use holdfast_node_api::harm::Ask;
use holdfast_node_import::{AccessPlan, ImportFailed, Source, User, mosquitto, tbmq};
use holdfast_node_state::access::AccessKind;
use serde_json::{Value, json};
use ureq::http::Method;

use super::access::{AccessCommandError, all_rows, encode, pending};
use crate::client::{ApiClient, CallError};
use crate::harm::print_harm;

/// Bytes at which a request is sent, half of what the API takes.
const REQUEST_BYTES: usize = 1 << 20;
/// Users whose harm is checked in one request. Each has up to 8 KiB, and the request up to 32 MiB.
const CHECKED_USERS_MAX: usize = 2_000;

/// Reads a password file and an ACL file.
pub fn plan_mosquitto(passwords: &Path, acl: Option<&Path>) -> AccessPlan {
    let mut plan = AccessPlan::default();
    plan.acknowledges_refused_3x = true;
    if let [Some(passwords), acl] =
        [Some(passwords), acl].map(|path| Source::read(path?, Some(b'#'), &mut plan.report))
    {
        mosquitto::read_access_files(&passwords, acl.as_ref(), &mut plan);
    }
    plan
}

/// Reads a file of TBMQ.
pub(crate) fn plan_tbmq(file: &Path, allow_no_password: bool) -> AccessPlan {
    let mut plan = AccessPlan::default();
    if let Some(source) = Source::read(file, None, &mut plan.report) {
        tbmq::read(&source, allow_no_password, &mut plan);
    }
    plan
}

/// Checks a plan and stores it. Returns the counts, and in further lines the report.
pub fn store(api: &ApiClient, mut plan: AccessPlan, dry_run: bool) -> Result<String, AccessCommandError> {
    plan.report.check(false)?;
    let rules = if plan.certificate_rules.is_empty() {
        String::new()
    } else {
        format!("{} certificate rules, ", plan.certificate_rules.len())
    };
    let counts = format!("{rules}{} credentials and {} roles", plan.users.len(), plan.roles.len());
    let cluster: Cluster = match api.get("/api/v1/cluster") {
        Err(error @ CallError::Unreachable { .. }) if dry_run => {
            return Ok(format!(
                "{counts} would be stored; only the files are checked ({error})\n{}",
                plan.report
            )
            .trim_end()
            .to_owned());
        }
        other => other?,
    };
    check_room(api, "roles", AccessKind::Role, plan.roles.keys())?;
    check_room(api, "certificates", AccessKind::CertificateRule, plan.certificate_rules.keys())?;
    let providers = missing_providers(api, &plan)?;
    for (user, error) in send_users(api, "import/check", &plan.users)?.refused {
        plan.report.error(&user.place, error);
    }
    plan.report.check(false)?;
    let mut text = plan.report.to_string();
    text.extend(providers.iter().map(|kind| format!("these clients need the new provider `{kind}`\n")));
    text += if plan.roles.contains_key(ANONYMOUS_ROLE) {
        "the rules for clients without a user name replace the role `anonymous`\n"
    } else {
        "nothing is imported for clients without a user name; beside stored users they need the role `anonymous`\n"
    };
    text += keep_acknowledgements(&mut plan);
    if dry_run {
        return Ok(format!("{counts} would be stored\n{text}").trim_end().to_owned());
    }
    plan.hash_passwords(&cluster.cluster_id);
    let api = &confirm(api, &plan)?;
    let unconfirmed = write(api, &plan, &providers)
        .map_err(|error| ImportFailed(format!("the import is not complete, and can be repeated: {error}")))?;
    let done = pending(api, &json!({ "pending": unconfirmed }), &format!("{counts} are stored"));
    Ok(format!("{done}\n{text}").trim_end().to_owned())
}

/// Keeps the source's answer to forbidden messages of MQTT 3.x clients. Returns a line for the report, or nothing.
fn keep_acknowledgements(plan: &mut AccessPlan) -> &'static str {
    if !plan.acknowledges_refused_3x {
        return "";
    }
    plan.acknowledge_refused_3x();
    "the roles have refused_3x = \"acknowledge\": forbidden messages of MQTT 3.x clients are acknowledged and dropped as before\n"
}

/// Gets the yes for the side effects of all requests before the first one is sent. Returns the client that sends them.
fn confirm(api: &ApiClient, plan: &AccessPlan) -> Result<ApiClient, CallError> {
    let roles = plan
        .roles
        .iter()
        .map(|(name, role)| (Method::PUT, format!("access/roles/{}", encode(name)), json!(role)));
    let lines = |users: &[User]| json!(users.iter().map(line).collect::<String>());
    let users = plan
        .users
        .chunks(CHECKED_USERS_MAX)
        .map(|users| (Method::POST, "access/import".to_owned(), lines(users)));
    // One yes is for all, so it is asked for the harm that most have to agree to.
    let mut worst = None;
    for (method, path, body) in roles.chain(users) {
        let harm = api.harm_of(&method, &path, Some(&body))?;
        if harm.needs_confirmation {
            worst = Some(harm);
            break;
        }
        if harm.ask == Ask::AnyPerson && !harm.is_none() {
            worst.get_or_insert(harm);
        }
    }
    if let Some(harm) = worst {
        print_harm(&harm);
        api.confirm_harm(&harm, "Import all the same?")?;
    }
    Ok(api.confirmed())
}

fn refusal(cause: String) -> AccessCommandError {
    ImportFailed(format!("nothing was imported: {cause}")).into()
}

fn check_room<'a>(
    api: &ApiClient,
    path: &str,
    kind: AccessKind,
    new: impl Iterator<Item = &'a String>,
) -> Result<(), AccessCommandError> {
    let mut names: HashSet<_> = all_rows(api, path, |row| row["name"].clone())?.into_iter().collect();
    names.extend(new.map(|name| json!(name)));
    if names.len() > kind.rows_max() {
        return Err(refusal(format!(
            "there would be {} {path}, and {} fit; remove unused ones",
            names.len(),
            kind.rows_max()
        )));
    }
    Ok(())
}

/// The kinds of providers that the plan needs and the cluster lacks. Each gets its kind as its name.
fn missing_providers(api: &ApiClient, plan: &AccessPlan) -> Result<Vec<String>, AccessCommandError> {
    let stored = all_rows(api, "providers", Value::clone)?;
    let has_users = |with_scram| plan.users.iter().any(|user| user.credential.scram.is_empty() != with_scram);
    let needed = [
        ("basic", has_users(false) && !stored.is_empty(), "users"),
        ("scram", has_users(true), ""),
        ("certificate", !plan.certificate_rules.is_empty(), "certificates"),
    ];
    let mut missing = Vec::new();
    for (kind, _, rows) in needed
        .into_iter()
        .filter(|(kind, is_needed, _)| *is_needed && stored.iter().all(|provider| provider[kind].is_null()))
    {
        let admits_others =
            !rows.is_empty() && api.pages(&format!("/api/v1/access/{rows}"), 1)?["items"].get(0).is_some();
        if admits_others || stored.iter().any(|provider| provider["name"] == kind) {
            return Err(refusal(format!(
                "these clients need a provider of the kind `{kind}`, which would also concern what is stored already; add it first"
            )));
        }
        missing.push(kind.to_owned());
    }
    check_room(api, "providers", AccessKind::Provider, missing.iter())?;
    Ok(missing)
}

/// Roles come before those who have them, so that no client is without a `deny` for a moment.
/// Returns the nodes that have not confirmed the roles and users.
fn write(
    api: &ApiClient,
    plan: &AccessPlan,
    providers: &[String],
) -> Result<BTreeSet<u64>, AccessCommandError> {
    let put_provider =
        |kind: &String| api.put(&format!("/api/v1/access/providers/{kind}"), &json!({ kind: {} })).map(drop);
    let mut unconfirmed = BTreeSet::new();
    for (name, role) in &plan.roles {
        let answer = api.put(&format!("/api/v1/access/roles/{}", encode(name)), &json!(role))?;
        unconfirmed.extend(pending_nodes(&answer));
    }
    providers.iter().filter(|kind| *kind == "basic").try_for_each(put_provider)?;
    let sent = send_users(api, "import", &plan.users)?;
    if let Some((user, error)) = sent.refused.first() {
        return Err(ImportFailed(format!("{}: {error}", user.place)).into());
    }
    unconfirmed.extend(sent.unconfirmed);
    // Behind the users, the first provider brings that for their passwords along.
    providers.iter().filter(|kind| *kind != "basic").try_for_each(put_provider)?;
    let stored = all_rows(api, "certificates", Value::clone)?;
    for (name, rule) in plan.certificate_rules.iter().map(|(name, rule)| (name, json!(rule))) {
        // A rule that is written again closes its connections.
        let is_same = |old: &Value| {
            old["name"] == **name
                && rule.as_object().into_iter().flatten().all(|(field, value)| old[field] == *value)
        };
        if !stored.iter().any(is_same) {
            api.put(&format!("/api/v1/access/certificates/{name}"), &rule)?;
        }
    }
    Ok(unconfirmed)
}

fn pending_nodes(answer: &Value) -> impl Iterator<Item = u64> {
    answer["pending"].as_array().into_iter().flatten().filter_map(Value::as_u64)
}

fn line(User { id, credential, plain_password, .. }: &User) -> String {
    // Only the check sees a user whose password is not hashed yet.
    let (no_password, scram) = (credential.no_password || plain_password.is_some(), &credential.scram);
    let line = json!({
        "user": id.user, "client_id": id.client_id, "password_hash": credential.password, "scram_keys": scram,
        "no_password": no_password, "roles": credential.roles, "rules": credential.rules, "note": credential.note,
    });
    format!("{line}\n")
}

/// What the node has answered to all requests of [`send_users`].
struct SentUsers<'a> {
    /// The users that it refuses, with the reasons.
    refused: Vec<(&'a User, String)>,
    /// The nodes that have not confirmed the others.
    unconfirmed: BTreeSet<u64>,
}

fn send_users<'a>(api: &ApiClient, path: &str, users: &'a [User]) -> Result<SentUsers<'a>, CallError> {
    let mut unconfirmed = BTreeSet::new();
    let (mut refused, mut body, mut first) = (Vec::new(), String::new(), 0);
    for (count, user) in (1..).zip(users) {
        body += &line(user);
        if body.len() >= REQUEST_BYTES || count == users.len() {
            let answer = api.send_text(&format!("/api/v1/access/{path}"), std::mem::take(&mut body))?;
            for error in answer["errors"].as_array().into_iter().flatten() {
                let named = users.get(first + error["line"].as_u64().unwrap_or(1) as usize - 1);
                refused.push((named.unwrap_or(user), error["error"].as_str().unwrap_or_default().to_owned()));
            }
            unconfirmed.extend(pending_nodes(&answer));
            first = count;
        }
    }
    Ok(SentUsers { refused, unconfirmed })
}
