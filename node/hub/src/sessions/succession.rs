//! Whose session a CONNECT may have. A session is deleted for another user only if no node would let its owner return, or if it
//! is offline and a role of its owner has `replaceable_sessions`.

use holdfast_cluster::placement::MemberState;
use holdfast_log::NodeId;
use holdfast_node_access::{CredentialId, OwnerRoles, Policy, Subject, SubjectUser, Succession};
use holdfast_node_base::feature::Feature;
use holdfast_node_base::routing::hash;
use holdfast_node_state::session::op::Attach;
use holdfast_node_state::session::record::Core;

use crate::Hub;
use crate::credentials::{CredentialRow, QUERY_TIMEOUT, ReadCredential};
use crate::peers::leader_queries::{self, LeaderQuery, QueryOrigin};

/// Asks a node whether, by its own files and listeners, the owner of a session is gone for good.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct JudgeSuccession {
    /// Subject of the session.
    #[prost(string, tag = "1")]
    owner: String,
    /// Subject of the client that connects.
    #[prost(string, tag = "2")]
    client: String,
}

impl LeaderQuery for JudgeSuccession {
    const KIND: u32 = 160;
    type Answer = bool;

    fn answer(self, _: QueryOrigin, hub: &mut Hub) -> bool {
        let owner = Subject::parse(&self.owner);
        let client = Subject::parse(&self.client);
        hub.shared.policy().is_some_and(|policy| Succession::of(&policy, owner, client) != Succession::Refuse)
    }
}

/// Makes the session group refuse the session of another user, if there are users. The session of a removed user ends, so that
/// its client id can be used and nobody gets its messages.
pub(super) fn check(hub: &mut Hub, mut attach: Attach, then: impl FnOnce(&mut Hub, Attach) + Send + 'static) {
    let core = hub.groups.sessions(&attach.client_id).get(&attach.client_id).map(|record| &record.core);
    let (subject, client) = (core.map(|core| &core.username), Subject::parse(&attach.username));
    let is_scoped = client.is_scoped() || subject.is_some_and(|subject| Subject::parse(subject).is_scoped());
    let Some(policy) = hub.shared.policy().filter(|policy| policy.has_users() || is_scoped) else {
        return then(hub, attach);
    };
    attach.checks_user = true;
    if hub.shared.allows(Feature::PasswordFileOfSession) {
        attach.password_file = password_file(&policy, client).unwrap_or(0);
    }
    // A session from before these rules has no owner. Its messages were for an anonymous client without a mount point.
    let is_another =
        client.is_scoped() || policy.has_listener_rules() && client.user != SubjectUser::Anonymous;
    attach.clean_start |= is_another && subject.is_some_and(String::is_empty);
    // Whether the session is offline is decided later: its DISCONNECT may still be on the way.
    if let Some(roles) = &mut attach.roles {
        let of_another = core.filter(|core| core.username != attach.username);
        let replaceable = of_another.filter(|core| is_replaceable(&policy, core, &roles.names));
        roles.replaceable_epoch = replaceable.map(|core| core.epoch);
    }
    let Some(core) = core.filter(|core| !attach.may_have_session_of(&core.username)) else {
        return then(hub, attach);
    };
    let subject = core.username.clone();
    let epoch = core.epoch;
    let owner = Subject::parse(&subject);
    let is_same_user = owner.user == client.user;
    let has_same_file = core.password_file != 0 && core.password_file == attach.password_file;
    match Succession::of(&policy, owner, client) {
        Succession::Resume => then(hub, resuming(attach, subject)),
        Succession::ResumeIfRenamed if has_same_file => {
            if_all_nodes_agree(hub, attach, subject, resuming, then)
        }
        Succession::ResumeIfRenamed => then(hub, attach),
        Succession::Replace if is_same_user => then(hub, replacing(attach, subject)),
        Succession::Replace => if_all_nodes_agree(hub, attach, subject, replacing, then),
        Succession::Refuse => decide_by_credential(hub, attach, subject, epoch, then),
    }
}

/// Whether `replaceable_sessions` lets the client end the session of another user that has no stored credential.
fn is_replaceable(policy: &Policy, core: &Core, client_roles: &[String]) -> bool {
    let owner = match Subject::parse(&core.username).user {
        SubjectUser::Anonymous => OwnerRoles::Anonymous,
        SubjectUser::Provider(_) => OwnerRoles::OfProvider(&core.roles),
        // A user of a file has no roles, and those of the others are in their credential.
        SubjectUser::File { .. } | SubjectUser::Credential(_) | SubjectUser::Imported(_) => return false,
    };
    owner.allow_replacement(policy, client_roles)
}

/// Each node has its own password files and listeners, so the owner may be missing only here.
fn if_all_nodes_agree(
    hub: &mut Hub,
    attach: Attach,
    subject: String,
    succeed: fn(Attach, String) -> Attach,
    then: impl FnOnce(&mut Hub, Attach) + Send + 'static,
) {
    let members = hub.groups.meta().nodes().filter(|(_, row)| row.member_state() != MemberState::Removed);
    let members: Vec<NodeId> = members.map(|(node, _)| NodeId::new(node)).collect();
    // Nobody knows the files of a node that is down.
    if members.iter().any(|node| *node != hub.groups.node && !hub.peers.is_up(*node)) {
        return then(hub, attach);
    }
    let boot = hub.boot();
    let query = JudgeSuccession { owner: subject.clone(), client: attach.username.clone() };
    leader_queries::ask_nodes(hub, &members, &query, QUERY_TIMEOUT, move |hub, answers| {
        let is_gone = answers.is_some_and(|answers| !answers.contains(&false));
        if hub.boot() == boot {
            then(hub, if is_gone { succeed(attach, subject) } else { attach });
        }
    });
}

/// Reads the owner's credential. It may be deleted, or have a role that lets the client end the session of this `epoch`.
fn decide_by_credential(
    hub: &mut Hub,
    mut attach: Attach,
    subject: String,
    epoch: u64,
    then: impl FnOnce(&mut Hub, Attach) + Send + 'static,
) {
    let (id, created) = match (CredentialId::from_subject(&subject), Subject::parse(&subject).user) {
        (Some((id, created)), _) => (id, Some(created)),
        // Any user with this name may resume an imported session, so the stored one decides about it too.
        (None, SubjectUser::Imported(name)) if attach.roles.is_some() => (CredentialId::of_user(name), None),
        (None, _) => return then(hub, attach),
    };
    let (boot, (group, query)) = (hub.boot(), ReadCredential::of(&id, hub.groups.route));
    leader_queries::ask(hub, group, &query, QUERY_TIMEOUT, move |hub, row: Option<CredentialRow>| {
        if hub.boot() != boot {
            return;
        }
        // Without an answer the session stays with its owner.
        let Some(row) = row else { return then(hub, attach) };
        // A deleted subject never returns.
        if created.is_some_and(|created| row.document.is_none() || row.created != created) {
            return then(hub, replacing(attach, subject));
        }
        if let Some((policy, found)) = hub.shared.policy().zip(row.found())
            && let Some(roles) = &mut attach.roles
            && OwnerRoles::OfCredential(&found.credential).allow_replacement(&policy, &roles.names)
        {
            roles.replaceable_epoch = Some(epoch);
        }
        then(hub, attach);
    });
}

/// See [`Attach::password_file`].
fn password_file(policy: &Policy, client: Subject<'_>) -> Option<u32> {
    let SubjectUser::File { listener, .. } = client.user else { return None };
    let path = policy.listener_named(listener?)?.rules.password_file.as_ref()?;
    Some(hash(std::path::absolute(path).ok()?.as_os_str().as_encoded_bytes()) as u32)
}

fn resuming(attach: Attach, subject: String) -> Attach {
    Attach { replaced_user: subject, ..attach }
}

fn replacing(attach: Attach, subject: String) -> Attach {
    Attach { replaced_user: subject, clean_start: true, ..attach }
}
