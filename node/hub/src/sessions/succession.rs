//! Whose session a CONNECT may have. A session is deleted for another user only if no node would let its owner return.

use holdfast_cluster::placement::MemberState;
use holdfast_log::NodeId;
use holdfast_node_access::{CredentialId, Subject, SubjectUser, Succession};
use holdfast_node_base::feature::Feature;
use holdfast_node_state::session::op::Attach;

use crate::Hub;
use crate::credentials::{QUERY_TIMEOUT, ReadCredential};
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
    let record = hub.groups.sessions(&attach.client_id).get(&attach.client_id);
    let (subject, client) = (record.map(|record| &record.core.username), Subject::parse(&attach.username));
    let is_scoped = client.is_scoped() || subject.is_some_and(|subject| Subject::parse(subject).is_scoped());
    let Some(policy) = hub.shared.policy().filter(|policy| policy.has_users() || is_scoped) else {
        return then(hub, attach);
    };
    attach.checks_user = true;
    // A session from before these rules has no owner. Its messages were for an anonymous client without a mount point.
    let is_another =
        client.is_scoped() || policy.has_listener_rules() && client.user != SubjectUser::Anonymous;
    attach.clean_start |= is_another && subject.is_some_and(String::is_empty);
    let Some(subject) = subject.filter(|subject| !attach.may_have_session_of(subject)).cloned() else {
        return then(hub, attach);
    };
    let owner = Subject::parse(&subject);
    let is_same_user = owner.user == client.user;
    match Succession::of(&policy, owner, client) {
        Succession::Resume => then(hub, Attach { replaced_user: subject, ..attach }),
        Succession::Replace if is_same_user || !hub.groups.meta().presumes(Feature::NodeQueries) => {
            then(hub, replacing(attach, subject));
        }
        Succession::Replace => replace_if_all_nodes_agree(hub, attach, subject, then),
        Succession::Refuse => replace_if_credential_is_gone(hub, attach, subject, then),
    }
}

/// Each node has its own password files and listeners, so the owner may be missing only here.
fn replace_if_all_nodes_agree(
    hub: &mut Hub,
    attach: Attach,
    subject: String,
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
            then(hub, if is_gone { replacing(attach, subject) } else { attach });
        }
    });
}

fn replace_if_credential_is_gone(
    hub: &mut Hub,
    attach: Attach,
    subject: String,
    then: impl FnOnce(&mut Hub, Attach) + Send + 'static,
) {
    let Some((id, created)) = CredentialId::from_subject(&subject) else { return then(hub, attach) };
    let (boot, (group, query)) = (hub.boot(), ReadCredential::of(&id, hub.groups.route));
    leader_queries::ask(hub, group, &query, QUERY_TIMEOUT, move |hub, row| {
        // A deleted subject never returns. Without an answer the session stays with it.
        let exists = row.is_none_or(|row| row.document.is_some() && row.created == created);
        if hub.boot() == boot {
            then(hub, if exists { attach } else { replacing(attach, subject) });
        }
    });
}

fn replacing(attach: Attach, subject: String) -> Attach {
    Attach { replaced_user: subject, clean_start: true, ..attach }
}
