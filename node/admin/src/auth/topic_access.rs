//! Rules of MQTT roles for the API. A token with topic roles reads and publishes only what a client with these roles may.

use std::sync::Arc;

use axum::http::StatusCode;
use holdfast_node_access::{Action, Grant, Principal, Proof, Rights, SecurityContext};
use holdfast_node_channel::query::Query;

use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// The MQTT roles of a token.
#[derive(Clone, Debug)]
pub(crate) struct TopicRoles {
    /// Name of the token. It is the value of the placeholders `${user}` and `${client_id}`.
    pub(crate) token: Arc<str>,
    /// Name of the row of the token.
    pub(crate) token_id: String,
    /// A role that does not exist gives no rights.
    pub(crate) roles: Arc<[Box<str>]>,
}

/// The rules of a request as of one time. `None`: it may use all topics.
#[derive(Clone, Debug)]
pub(crate) struct TopicAccess(pub(crate) Option<Arc<SecurityContext>>);

impl ApiState {
    /// The rules that these roles have now.
    ///
    /// # Errors
    /// [`Problem`] with status 403 if the roles cannot be used, and with 503 if the broker does not answer.
    pub(crate) async fn topic_access(&self, roles: Option<&TopicRoles>) -> Result<TopicAccess, Problem> {
        let Some(TopicRoles { token, roles, .. }) = roles.cloned() else { return Ok(TopicAccess(None)) };
        let policy = self.ask(|reply| Query::Policy { reply }).await?;
        let policy = policy.ok_or_else(|| forbidden("do not exist"))?;
        let (user, rights) = (Some((*token).into()), Rights::Roles(roles));
        let principal = Principal { user, proof: Proof::Session, rights, ..Principal::anonymous(token) };
        let context = SecurityContext::new(&policy, principal);
        let context = context.map_err(|refusal| forbidden(&format!("cannot be used: {refusal}")))?;
        Ok(TopicAccess(Some(Arc::new(context))))
    }
}

impl TopicAccess {
    /// Whether the rules allow an action on a topic.
    pub(crate) fn allow(&self, action: Action, topic: &str) -> bool {
        self.0.as_ref().is_none_or(|context| context.decide(action, topic))
    }

    /// Checks a Topic Filter as that of a SUBSCRIBE.
    ///
    /// # Errors
    /// [`Problem`] with status 403 if a client would be refused.
    pub(crate) fn check_filter(&self, filter: &str) -> Result<(), Problem> {
        match self.0.as_ref().map(|context| context.may_subscribe(filter, false)) {
            Some(Grant::Refused) => Err(forbidden(&format!("may not subscribe to {filter}"))),
            _ => Ok(()),
        }
    }

    /// Checks the Topic Name of a request before its answer is awaited. The admission checks the whole message.
    ///
    /// # Errors
    /// [`Problem`] with status 403 if a client would be refused.
    pub(crate) fn check_publish(&self, topic: &str) -> Result<(), Problem> {
        if self.allow(Action::Publish, topic) { Ok(()) } else { Err(self.refusal_of_message(topic)) }
    }

    /// The answer for a message that the rules forbid.
    pub(crate) fn refusal_of_message(&self, topic: &str) -> Problem {
        let flags = if self.allow(Action::Publish, topic) { " with this QoS or RETAIN flag" } else { "" };
        forbidden(&format!("may not publish to {topic}{flags}"))
    }
}

fn forbidden(reason: &str) -> Problem {
    Problem::new(StatusCode::FORBIDDEN, format!("the topic roles of this token {reason}"))
        .with_code("not_allowed")
}
