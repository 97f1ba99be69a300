//! A client that has authenticated gets its rules, its mount point, and the owner of its session and will.

use std::sync::Arc;

use holdfast_codec::{Qos, ReasonCode};
use holdfast_node_access::logins::ProviderReason;
use holdfast_node_access::{
    AccessRefusal, Policy, Principal, Proof, Quotas, RefusalCause, RefusalCode, Rights, SecurityContext,
};
use holdfast_node_base::characters;
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::{Dropped, Limited};
use holdfast_node_base::topic::is_reserved;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::dropped_messages::noted_topic;
use holdfast_node_ingress::{self as ingress, Entrance, Origin, Rejected, new_record};
use holdfast_node_state::session::op::{AttachQuotas, AttachRoles};
use holdfast_node_state::session::record::{Will, WillClient};

use super::session_id;
use crate::worker::connection::conn::AcceptedConnect;
use crate::worker::connection::connections::Connections;
use crate::worker::reports::client_events::will_refused;

/// A refusal: its code for the client, and its reason for operators.
pub(crate) type Refused = (ReasonCode, ProviderReason);

fn by_roles(code: ReasonCode, cause: impl Into<RefusalCause>, reason: impl Into<String>) -> Refused {
    (code, ProviderReason::failure("roles", cause, reason))
}

/// Completes a CONNECT with what follows from the rules for its client.
pub(crate) fn admit(
    conns: &mut Connections,
    key: ConnectionKey,
    policy: &Arc<Policy>,
    connect: &mut AcceptedConnect,
    mut principal: Principal,
) -> Result<(), Refused> {
    let AcceptedConnect { pending, attach } = connect;
    let sent_client_id = session_id::apply(conns, key, policy, attach, &mut principal)?;
    let context = SecurityContext::new(policy, principal).map_err(|refusal| match refusal {
        AccessRefusal::UnusableName(_) => {
            by_roles(ReasonCode::ClientIdentifierNotValid, refusal.code(), refusal.to_string())
        }
        AccessRefusal::Denied | AccessRefusal::MountPoint(_) => {
            by_roles(ReasonCode::NotAuthorized, refusal.code(), refusal.to_string())
        }
        AccessRefusal::Withdrawn => {
            by_roles(ReasonCode::NotAuthorized, refusal.code(), "its access was just revoked")
        }
    })?;
    // The mount point may contain the user name, and other clients see it in each topic.
    if !conns.env.settings.allow_control_characters
        && context.mount_point().is_some_and(characters::has_disallowed)
    {
        return Err(by_roles(
            ReasonCode::NotAuthorized,
            RefusalCode::RoleMismatch,
            format!("its `mount_point` {}", characters::REFUSAL),
        ));
    }
    attach.username = context.subject();
    // The leader of its session group may have no such listener.
    attach.checks_user = policy.has_listener_rules();
    attach.roles = roles_of(&context, attach.expiry > 0);
    // The state of a bridge belongs to the session with that id, which `session_id` may have changed.
    let is_foreign_state = |will: &mut Will| {
        is_reserved(&will.topic) && !conns.env.is_own_bridge_state(&attach.client_id, &will.topic)
    };
    if attach.will.take_if(is_foreign_state).is_some() {
        conns.env.counters.dropped(Dropped::ReservedTopic);
    }
    if let Some(will) = attach.will.take() {
        let listener = policy.listener().map(|listener| listener.name.clone());
        attach.will =
            admit_will(conns, key, &context, Will { listener, username: attach.username.clone(), ..will })?;
    }
    let Quotas { sessions, retained_messages, retained_bytes, .. } = context.quotas();
    attach.quotas = (!context.quotas().is_empty())
        .then(|| Box::new(AttachQuotas { sessions, retained_messages, retained_bytes }));
    pending.access = Some(Box::new(context.with_sent_client_id(sent_client_id)));
    Ok(())
}

/// The roles by which a client may end the session of another user, and by which another user may end its own.
fn roles_of(context: &SecurityContext, is_durable: bool) -> Option<Box<AttachRoles>> {
    let names = context.authenticated_roles();
    // Nobody can ask a provider about a client that is offline.
    let are_stored = is_durable && matches!(context.principal().proof, Proof::Provider { .. });
    (!names.is_empty()).then(|| Box::new(AttachRoles { names, are_stored, replaceable_epoch: None }))
}

/// The will as it is stored. `None`: an ACL file or imported rules forbid it, and as in mosquitto its client connects without it.
fn admit_will(
    conns: &mut Connections,
    key: ConnectionKey,
    context: &SecurityContext,
    mut will: Will,
) -> Result<Option<Will>, Refused> {
    // It is the only reserved topic that a will can have here. A bridge works without it, so it is never refused for it.
    let is_bridge_state = is_reserved(&will.topic);
    if is_bridge_state && context.mount_point().is_some() {
        conns.env.counters.dropped(Dropped::ReservedTopic);
        return Ok(None);
    }
    will.topic.insert_str(0, context.mount_point().unwrap_or_default());
    let qos = Qos::from_u8(will.qos as u8).unwrap_or_default();
    let record = Record { qos, retain: will.retain, ..new_record(&will.topic, &will.payload) };
    let origin = Origin { is_own_state: is_bridge_state, ..Origin::new(Entrance::Client, Some(context)) };
    let rejected = ingress::check(&conns.env.settings.message_limits(), origin, record).err();
    // It has passed the limits without its mount point.
    if matches!(rejected, Some(Rejected::Topic { .. } | Rejected::PacketTooLarge(_))) {
        return Err(by_roles(
            ReasonCode::TopicNameInvalid,
            RefusalCode::RoleMismatch,
            "its will topic is too long with its `mount_point`",
        ));
    }
    let client = context.principal();
    if rejected.is_some() {
        will_refused(conns, key, &client.client_id, client.user.as_deref(), &will.topic);
        if !is_bridge_state && !context.follows_acl_file() && !context.has_first_match() {
            let rule = context.publish_refusal(&will.topic);
            let reason = format!("it may not publish to its will topic {}: {rule}", noted_topic(&will.topic));
            return Err(by_roles(ReasonCode::NotAuthorized, context.publish_cause(&will.topic), reason));
        }
        conns.env.counters.dropped(Dropped::NotAuthorized);
        return Ok(None);
    }
    if context.quotas().will_bytes.is_some_and(|max| will.bytes() > max) {
        conns.env.counters.limited(Limited::Quota);
        return Err(by_roles(
            ReasonCode::QuotaExceeded,
            context.about_its_role(RefusalCode::Quota),
            "its will is larger than quotas.will_bytes",
        ));
    }
    will.is_owned = will.retain && context.quotas().limits_retained();
    will.address =
        client.address.filter(|_| context.has_first_match()).map(|address| address.to_string().into());
    set_client(&mut will, client);
    Ok(Some(will))
}

/// Notes in a will who has left it: its rights are checked again when it is published.
fn set_client(will: &mut Will, client: &Principal) {
    let names = |roles: &[Box<str>]| roles.iter().map(|role| role.to_string()).collect();
    let (roles, rules) = match &client.rights {
        Rights::File => return,
        Rights::Roles(roles) => (names(roles), None),
        Rights::Own { rules, roles } => (names(roles), Some(rules.text().to_owned())),
    };
    let text = |part: &Option<Box<str>>| part.as_deref().map(str::to_owned);
    let (user, common_name) = (text(&client.user), text(&client.common_name));
    will.client = Some(Box::new(WillClient { user, common_name, roles, rules }));
    debug_assert!(!matches!(client.proof, Proof::Nothing), "an anonymous client has the rights of the file");
}
