//! Decisions on request: may this client publish to that topic, and which rule says so?

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use holdfast_codec::Qos;
use holdfast_node_access::first_match::FirstMatchRule;
use holdfast_node_access::{
    Action, Admission, Credential, Grant, Names, PacketFlags, Policy, Principal, Proof, RefusalCause, Rights,
    RoleDocument, RuleDocument, SecurityContext, Stored, StoredRole,
};
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_base::message::Record;
use holdfast_node_base::topic::{bridge_state, delayed, is_reserved};
use holdfast_node_channel::query::Query;
use holdfast_node_config::Config;
use holdfast_node_ingress::{self as ingress, Entrance, Origin, Rejected, new_record};
use holdfast_node_state::access::AccessKind;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::connect_test::TestedClient;
use crate::auth::routes::Routes;
use crate::context::answers::ShownCause;
use crate::context::input::{Body, Shared, checked_body};
use crate::http::local_node::message_limits;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};
use crate::simulation::spawn_blocking;

/// Roles of one question.
const ROLES_MAX: usize = 32;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        test,
        Operation::new(Method::POST, "/api/v1/access/test", OPERATOR)
            .harm(RouteHarm::None)
            .named("testAccess", "Tests whether an action is allowed, without performing it.")
            .fails(404, "The client has no credential, and the request names no roles."),
    );
}

/// The action to test.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Question {
    user: Option<String>,
    /// If it is empty or omitted, the client uses an id that its user may use.
    #[serde(default)]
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
    /// QoS of the message to publish. If omitted, it is allowed if any QoS is.
    #[schema(maximum = 2)]
    qos: Option<u8>,
    /// Whether that message has the RETAIN flag.
    #[serde(default)]
    retain: bool,
}

#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum ActionName {
    Publish,
    Subscribe,
}

/// The result, with the rule that decided. If no rule matches, the action is refused.
#[derive(Debug, Default, Serialize, ToSchema)]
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
    /// Why the action is refused whatever the rules allow.
    #[serde(skip_serializing_if = "Option::is_none")]
    refusal: Option<String>,
    #[serde(flatten)]
    cause: ShownCause,
}

async fn test(State(api): Shared, question: Body<Question>) -> Result<Json<Decision>, Problem> {
    let mut question = checked_body(question)?;
    if question.qos.is_some_and(|qos| qos > 2) {
        return Err(Problem::bad_request("`qos` must be 0, 1 or 2".to_owned()));
    }
    let is_delayed =
        api.node.get()?.config.mqtt.delayed_publish && question.topic.starts_with(delayed::PREFIX);
    if is_delayed && matches!(question.action, ActionName::Publish) {
        match delayed::parse(&question.topic) {
            Ok((_, target)) => question.topic = target.to_owned(),
            Err(fault) => {
                return Ok(Json(Decision { refusal: Some(fault.to_string()), ..Decision::default() }));
            }
        }
    }
    let policy = api.ask(|reply| Query::Policy { reply }).await?;
    let policy = policy.unwrap_or_else(|| Arc::new(Policy::new(Arc::default(), Stored::default())));
    let is_about_roles = question.roles.is_some() || question.role.is_some();
    let client =
        TestedClient::find(&api, question.user.as_deref(), &question.client_id, is_about_roles).await?;
    if let Some((cause, reason)) = client.refusal(&policy, question.address).filter(|_| !is_about_roles) {
        let refusal = Some(format!("the client may not connect: {reason}"));
        return Ok(Json(Decision { refusal, cause: cause.into(), ..Decision::default() }));
    }
    question.client_id = client.client_id().to_owned();
    if let Some(decision) = decide_by_file(&policy, &api.node.get()?.config, &question) {
        return Ok(Json(decision));
    }
    let Credential { roles: names, rules, .. } = match question.roles.clone() {
        Some(roles) => Credential { roles, ..Credential::default() },
        None if question.role.is_some() => Credential::default(),
        None => client.into_credential()?,
    };
    if names.len() > ROLES_MAX {
        return Err(Problem::bad_request(format!("a request may have at most {ROLES_MAX} roles")));
    }
    let mut roles: Vec<(Box<str>, RoleDocument)> = Vec::from_iter(rules.map(|rules| ("".into(), *rules)));
    for name in names {
        let role = api.document(AccessKind::Role, &name).await?;
        roles.extend(role.map(|role| (name, role)));
    }
    let draft = question.role.clone().map(RoleDocument::translated).transpose();
    roles.extend(
        draft.map_err(|fault| Problem::bad_request(fault.to_string()))?.map(|role| ("".into(), role)),
    );
    // The patterns are compiled for it, which takes longer than other requests may wait.
    let decision =
        spawn_blocking(move || decide_by_roles(&policy, &api.node.get()?.config, &question, &roles));
    decision.await.map_err(|_| Problem::unavailable("the node is stopping"))?.map(Json)
}

/// A role without a name holds the client's own rules.
fn decide_by_roles(
    policy: &Arc<Policy>,
    config: &Config,
    question: &Question,
    roles: &[(Box<str>, RoleDocument)],
) -> Result<Decision, Problem> {
    let Question { user, client_id, common_name, address, .. } = question;
    let client = Names { user: user.as_deref(), client_id, common_name: common_name.as_deref() };
    let explain = |action, topic: &str, flags| {
        let found = holdfast_node_access::explain(roles, client, *address, action, topic, flags)
            .map_err(|fault| Problem::bad_request(fault.to_string()))?;
        let (role, rule) = found.by.map_or((None, None), |(role, rule)| (Some(role), rule));
        Ok::<_, Problem>(Decision {
            allowed: found.allowed,
            role,
            rule,
            first_match: found.first_match,
            ..Decision::default()
        })
    };
    if matches!(question.action, ActionName::Subscribe) {
        return explain(Action::Subscribe, &question.topic, None);
    }
    let names = roles.iter().map(|(name, _)| name.clone()).filter(|name| !name.is_empty()).collect();
    let rights = match roles.iter().find(|(name, _)| name.is_empty()).map(|(_, own)| StoredRole::new(own, 0))
    {
        Some(own) => Rights::Own {
            rules: own.map_err(|fault| Problem::bad_request(fault.to_string()))?.into(),
            roles: names,
        },
        None => Rights::Roles(names),
    };
    let principal = Principal {
        user: user.as_deref().map(Into::into),
        common_name: common_name.as_deref().map(Into::into),
        address: *address,
        proof: Proof::Session,
        rights,
        ..Principal::anonymous(client_id.as_str().into())
    };
    let context = match SecurityContext::new(policy, principal) {
        Ok(context) => context,
        Err(refusal) => {
            return Ok(Decision {
                allowed: false,
                refusal: Some(format!("the client may not connect: {refusal}")),
                cause: RefusalCause::from(refusal.code()).into(),
                ..explain(Action::Publish, &question.topic, None)?
            });
        }
    };
    let (flags, result) = check_message(&context, config, question);
    Ok(explain(Action::Publish, &whole_topic(&context, &question.topic), Some(flags))?.with_result(result))
}

/// Operators name the whole topic, or the one that the client writes below its mount point.
fn whole_topic(context: &SecurityContext, topic: &str) -> String {
    let missing = context.mount_point().filter(|prefix| !topic.starts_with(prefix) && !is_reserved(topic));
    [missing.unwrap_or_default(), topic].concat()
}

/// Asks the admission. Returns the flags of the first message that it allows, or else those of the first that it refuses.
fn check_message(
    context: &SecurityContext,
    config: &Config,
    question: &Question,
) -> (PacketFlags, Result<(), Rejected>) {
    let topic = whole_topic(context, &question.topic);
    let is_own_state = config.mqtt.bridge_states
        && context.mount_point().is_none()
        && bridge_state::client_id(&topic) == Some(&question.client_id);
    let check = |qos: u8| {
        let record = Record {
            qos: Qos::from_u8(qos).unwrap_or_default(),
            retain: question.retain,
            ..new_record(&topic, b"1")
        };
        let origin = Origin { is_own_state, ..Origin::new(Entrance::Client, Some(context)) };
        (
            PacketFlags { qos, retain: question.retain },
            ingress::check(&message_limits(config), origin, record).map(drop),
        )
    };
    match question.qos {
        Some(qos) => check(qos),
        None => (0..=2).map(check).find(|(_, result)| result.is_ok()).unwrap_or_else(|| check(0)),
    }
}

impl Decision {
    /// The verdict is that of the admission. The rule only explains it.
    fn with_result(self, result: Result<(), Rejected>) -> Self {
        let is_explained = |rejected: &&Rejected| **rejected == Rejected::Forbidden && !self.allowed;
        let refusal =
            result.as_ref().err().filter(|rejected| !is_explained(rejected)).map(Rejected::to_string);
        Self { allowed: result.is_ok(), refusal, ..self }
    }
}

/// `None`: the question names roles, or no user of the password file.
fn decide_by_file(policy: &Arc<Policy>, config: &Config, question: &Question) -> Option<Decision> {
    let user = question.user.as_deref().filter(|_| question.roles.is_none() && question.role.is_none())?;
    let Admission::Verify(Some(hash)) = policy.admit(Some(user)) else { return None };
    let context =
        SecurityContext::new(policy, Principal::of_file(user, question.client_id.as_str().into(), hash));
    let refused = Decision { by_file: true, ..Decision::default() };
    let Ok(context) = context else { return Some(refused) };
    Some(match question.action {
        ActionName::Publish => refused.with_result(check_message(&context, config, question).1),
        ActionName::Subscribe => {
            Decision { allowed: context.may_subscribe(&question.topic, false) != Grant::Refused, ..refused }
        }
    })
}
