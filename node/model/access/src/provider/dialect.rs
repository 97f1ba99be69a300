//! What the answer of a service means, for services that were written for Holdfast, EMQX or TBMQ.

use std::error::Error;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

use super::{Identity, ProviderAnswer, emqx_acl};
use crate::template::Names;

/// The broker for which a service was written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Dialect {
    /// Holdfast.
    #[default]
    Holdfast,
    /// EMQX 5 or later.
    Emqx,
    /// TBMQ.
    Tbmq,
}

/// The answer of a service. Unknown fields are errors: a rule that is misspelt must not give more rights.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ServiceAnswer {
    result: ServiceResult,
    #[serde(default)]
    reason: Option<String>,
    /// The lasting name of a client whose user name is a credential.
    #[serde(default)]
    user: Option<Box<str>>,
    #[serde(default)]
    roles: Option<Vec<Box<str>>>,
    #[serde(default)]
    rules: Option<Value>,
    #[serde(default)]
    patterns: Option<Value>,
    /// Seconds since 1970.
    #[serde(default)]
    expires: Option<f64>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ServiceResult {
    Success,
    Failure,
    Skipped,
}

#[derive(Deserialize)]
struct EmqxAnswer {
    result: Option<String>,
    #[serde(default)]
    is_superuser: Value,
    acl: Option<Value>,
    /// Seconds since 1970.
    expire_at: Option<f64>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct TbmqAnswer {
    result: Option<String>,
    auth_rules: Option<TbmqRules>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TbmqRules {
    pub_auth_rule_patterns: Option<Vec<String>>,
    sub_auth_rule_patterns: Option<Vec<String>>,
}

type Understood = Result<ProviderAnswer, Box<dyn Error>>;

/// Bytes of the user name in a response, at most. Stored users have the same limit.
const USER_BYTES_MAX: usize = 1_024;

const DENIED: &str = "the service denies the client";
const IGNORED: &str = "the service does not know the client";

impl Dialect {
    /// The body of a request if the settings have none.
    pub(super) fn default_body(self) -> Value {
        let (client_id, user) = match self {
            Self::Holdfast => ("client_id", "user"),
            Self::Emqx => ("clientid", "username"),
            Self::Tbmq => ("clientId", "username"),
        };
        json!({ client_id: "${client_id}", user: "${user}", "password": "${password}" })
    }

    /// `client` is who the client is unless the response says otherwise, and `names` are those that it has sent.
    pub(super) fn answer(
        self,
        status: StatusCode,
        body: &[u8],
        client: Identity,
        names: Names<'_>,
    ) -> ProviderAnswer {
        let by_status = || format!("the service responded with {status}").into();
        let understood = match (self, status.as_u16()) {
            (Self::Holdfast, 200) => of_holdfast(body, client),
            (Self::Emqx, 200) => of_emqx(body, client, names),
            (Self::Emqx, 204) => Ok(ProviderAnswer::Success(Box::new(client))),
            (Self::Tbmq, 200..300) => of_tbmq(body, client),
            // Those brokers also skip a service that is down. Here `on_error` decides that.
            (Self::Emqx | Self::Tbmq, code @ 400..500) if code != 408 && code != 429 => {
                Ok(ProviderAnswer::Skipped(by_status()))
            }
            _ => Ok(ProviderAnswer::Unavailable(by_status())),
        };
        understood.unwrap_or_else(|error| {
            ProviderAnswer::Unavailable(
                format!("the service's response is invalid: {error} (http.dialect)").into(),
            )
        })
    }
}

fn success(client: Identity, rules: Option<Value>, expires: Option<f64>) -> ProviderAnswer {
    ProviderAnswer::Success(Box::new(Identity {
        rules,
        expires_at: expires.map(|seconds| (seconds * 1_000.0) as u64),
        ..client
    }))
}

fn of_holdfast(body: &[u8], client: Identity) -> Understood {
    let ServiceAnswer { result, reason, user, roles, rules, patterns, expires } =
        serde_json::from_slice(body)?;
    let reason = reason.unwrap_or_else(|| "the service gives no reason".to_owned());
    let rules = (rules.is_some() || patterns.is_some())
        .then(|| json!({ "rules": rules.unwrap_or(json!([])), "patterns": patterns.unwrap_or(json!({})) }));
    Ok(match result {
        ServiceResult::Failure => ProviderAnswer::Failure(reason.into()),
        ServiceResult::Skipped => ProviderAnswer::Skipped(reason.into()),
        ServiceResult::Success => success(Identity { roles, ..named(client, user)? }, rules, expires),
    })
}

/// The client with the user name of the response, if that has one.
fn named(client: Identity, user: Option<Box<str>>) -> Result<Identity, String> {
    let Some(user) = user else { return Ok(client) };
    // U+0000 separates the parts of a subject.
    if !(1..=USER_BYTES_MAX).contains(&user.len()) || user.contains(char::is_control) {
        return Err(format!("`user` must have from 1 to {USER_BYTES_MAX} bytes, and no control characters"));
    }
    Ok(Identity { subject: user.clone(), user: Some(user), ..client })
}

fn of_emqx(body: &[u8], client: Identity, names: Names<'_>) -> Understood {
    let EmqxAnswer { result, is_superuser, acl, expire_at } = serde_json::from_slice(body)?;
    let is_superuser = is_superuser == true || is_superuser == "true" || is_superuser == 1;
    let acl = if is_superuser { Some(json!({ "all": ["#", "$SYS/#"] })) } else { acl };
    Ok(match (result.as_deref(), acl.map(|acl| emqx_acl::rules(&acl, names)).transpose()) {
        (Some("allow"), Ok(rules)) => success(client, rules, expire_at),
        (Some("allow"), Err(fault)) => ProviderAnswer::Failure(fault.into()),
        (Some("deny"), _) => ProviderAnswer::Failure(DENIED.into()),
        (Some("ignore") | None, _) => ProviderAnswer::Skipped(IGNORED.into()),
        (Some(_), _) => return Err("`result` must be allow, deny or ignore".into()),
    })
}

/// For TBMQ an answer without a result is a success.
fn of_tbmq(body: &[u8], client: Identity) -> Understood {
    let answer =
        if body.trim_ascii().is_empty() { TbmqAnswer::default() } else { serde_json::from_slice(body)? };
    let rules = answer.auth_rules.map(|rules| {
        let (publish, subscribe) = (rules.pub_auth_rule_patterns, rules.sub_auth_rule_patterns);
        json!({ "patterns": { "publish": publish.unwrap_or_default(), "subscribe": subscribe.unwrap_or_default() } })
    });
    Ok(match answer.result.map(|result| result.to_ascii_lowercase()).as_deref() {
        Some("success") | None => success(client, rules, None),
        Some("failure") => ProviderAnswer::Failure(DENIED.into()),
        Some(_) => ProviderAnswer::Skipped(IGNORED.into()),
    })
}
