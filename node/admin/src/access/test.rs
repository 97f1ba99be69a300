//! Decisions on request: may this client publish to that topic, and which rule says so?

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use holdfast_node_access::explain_at;
use holdfast_node_access::first_match::FirstMatchRule;
use holdfast_node_access::{
    Action, Admission, Credential, CredentialId, Grant, Names, Policy, Principal, RoleDocument, RuleDocument,
    SecurityContext,
};
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_channel::query::Query;
use holdfast_node_state::access::AccessKind;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, checked_body};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Roles of one question.
const ROLES_MAX: usize = 32;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        test,
        Operation::new(Method::POST, "/api/v1/access/test", OPERATOR)
            .named("testAccess", "Tests whether an action is allowed, without performing it.")
            .fails(404, "The client has no credential, and the request names no roles."),
    );
}

/// The action to test.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Question {
    user: Option<String>,
    client_id: String,
    common_name: Option<String>,
    /// The client's address. Without it, a rule with addresses applies only if it denies.
    #[schema(value_type = Option<String>)]
    address: Option<std::net::IpAddr>,
    /// Roles to test. If omitted, the roles of the credential apply.
    roles: Option<Vec<Box<str>>>,
    /// An additional role that is not saved.
    role: Option<RoleDocument>,
    action: ActionName,
    topic: String,
}

#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum ActionName {
    Publish,
    Subscribe,
}

/// The result, with the rule that decided. If no rule matches, the action is refused.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Decision {
    allowed: bool,
    #[schema(required)]
    role: Option<Box<str>>,
    #[schema(required)]
    rule: Option<RuleDocument>,
    /// In place of `rule`. The role is empty if the user itself has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    first_match: Option<FirstMatchRule>,
    /// Whether the password file has the user, so that `access.acl_file` decides.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    by_file: bool,
}

async fn test(State(api): Shared, question: Body<Question>) -> Result<Json<Decision>, Problem> {
    let question = checked_body(question)?;
    if let Some(allowed) =
        api.ask(|reply| Query::Policy { reply }).await?.and_then(|policy| decide_by_file(&policy, &question))
    {
        return Ok(Json(Decision { allowed, role: None, rule: None, first_match: None, by_file: true }));
    }
    let Credential { roles: names, rules, .. } = match question.roles.clone() {
        Some(roles) => Credential { roles, ..Credential::default() },
        None if question.role.is_some() => Credential::default(),
        None => credential_of(&api, question.user.as_deref(), &question.client_id).await?,
    };
    if names.len() > ROLES_MAX {
        return Err(Problem::bad_request(format!("a request may have at most {ROLES_MAX} roles")));
    }
    let mut roles: Vec<(Box<str>, RoleDocument)> = Vec::from_iter(rules.map(|rules| ("".into(), *rules)));
    for name in names {
        let row = api.row(AccessKind::Role, &name).await?;
        let role = row.and_then(|row| serde_json::from_str(&row.document).ok());
        roles.extend(role.map(|role| (name, role)));
    }
    let Question { user, client_id, common_name, address, role, action, topic, .. } = question;
    let role = role
        .map(RoleDocument::translated)
        .transpose()
        .map_err(|fault| Problem::bad_request(fault.to_string()))?;
    roles.extend(role.map(|role| ("".into(), role)));
    let action = match action {
        ActionName::Publish => Action::Publish,
        ActionName::Subscribe => Action::Subscribe,
    };
    // The patterns are compiled for it, which takes longer than other requests may wait.
    let decision = tokio::task::spawn_blocking(move || {
        let client =
            Names { user: user.as_deref(), client_id: &client_id, common_name: common_name.as_deref() };
        explain_at(&roles, client, address, action, &topic)
    });
    let decision = decision.await.map_err(|_| Problem::unavailable("the node is stopping"))?;
    let decision = decision.map_err(|fault| Problem::bad_request(fault.to_string()))?;
    let (allowed, by) = (decision.allowed, decision.by);
    let (role, rule) = by.map_or((None, None), |(role, rule)| (Some(role), rule));
    Ok(Json(Decision { allowed, role, rule, first_match: decision.first_match, by_file: false }))
}

/// The credential that a client would authenticate by.
async fn credential_of(api: &ApiState, user: Option<&str>, client_id: &str) -> Result<Credential, Problem> {
    for id in CredentialId::candidates(user, client_id) {
        let row = api.row(AccessKind::Credential, &id.row_name()).await?.filter(|row| row.version > 0);
        if let Some(credential) = row.and_then(|row| serde_json::from_str::<Credential>(&row.document).ok()) {
            return Ok(credential);
        }
    }
    let cause = match user {
        Some(user) => format!("there is no user {user:?}"),
        None => format!("the client id {client_id:?} has no credential"),
    };
    Err(Problem::new(StatusCode::NOT_FOUND, format!("{cause}; check the name, or name the roles to test")))
}

/// `None`: the question names roles, or no user of the password file.
fn decide_by_file(policy: &Arc<Policy>, question: &Question) -> Option<bool> {
    let user = question.user.as_deref().filter(|_| question.roles.is_none() && question.role.is_none())?;
    let Admission::Verify(Some(hash)) = policy.admit(Some(user)) else { return None };
    let context =
        SecurityContext::new(policy, Principal::of_file(user, question.client_id.as_str().into(), hash));
    Some(context.is_ok_and(|context| match question.action {
        ActionName::Publish => context.decide(Action::Publish, &question.topic),
        ActionName::Subscribe => context.may_subscribe(&question.topic, false) != Grant::Refused,
    }))
}
