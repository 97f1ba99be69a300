//! Checks of a CONNECT that need its session: whose session it is, and whether the cluster has room for a new one.
//!
//! They read the client's session group, and ask the leaders of all other groups.

use holdfast_codec::ReasonCode;
use holdfast_node_access::{CredentialId, Subject, SubjectUser, Succession, subscription_bytes};
use holdfast_node_base::metrics::Limited;
use holdfast_node_state::session::op::Attach;
use holdfast_node_state::session::record::Core;

use super::{role_quotas, session_limit};
use crate::Hub;
use crate::credentials::{QUERY_TIMEOUT, ReadCredential};
use crate::groups::table::Groups;
use crate::peers::leader_queries;

/// Checks a CONNECT. `then` gets the operation to propose, or the refusal: at once unless another leader is asked, and
/// never after the end of this boot epoch.
pub(crate) fn check(
    hub: &mut Hub,
    attach: Attach,
    then: impl FnOnce(&mut Hub, Result<Attach, ReasonCode>) + Send + 'static,
) {
    let memory = &hub.shared.memory;
    if memory.is_low() && adds_state(&attach, &hub.groups)
        || large_restore(&attach, &hub.groups).is_some_and(|bytes| !memory.try_reserve(bytes))
    {
        Limited::Memory.add();
        return then(hub, Err(ReasonCode::QuotaExceeded));
    }
    role_quotas::admit(hub, attach, |hub, admitted| match admitted {
        Ok(attach) => session_limit::admit(hub, attach, |hub, admitted| match admitted {
            Some(attach) => check_subject(hub, attach, then),
            None => then(hub, Err(ReasonCode::QuotaExceeded)),
        }),
        refused => then(hub, refused),
    });
}

/// Whether a CONNECT begins a durable session, or brings a will that is neither small nor known.
fn adds_state(attach: &Attach, groups: &Groups) -> bool {
    const SMALL_WILL_BYTES: u64 = 1024;
    let core = groups.sessions(&attach.client_id).get(&attach.client_id).map(|record| &record.core);
    let known_bytes = core.and_then(|core| core.will.as_ref()).map_or(0, |will| will.bytes());
    attach.expiry > 0 && core.is_none_or(|core| !core.durable())
        || attach.will.as_ref().is_some_and(|will| will.bytes() > known_bytes.max(SMALL_WILL_BYTES))
}

/// The bytes of the subscriptions with which an absent client returns, if they are many. Only now do they enter the indices.
fn large_restore(attach: &Attach, groups: &Groups) -> Option<u64> {
    const SMALL_BYTES: u64 = 256 * 1024;
    let record = groups.sessions(&attach.client_id).get(&attach.client_id)?;
    let Core { owner: None, configured: 0, .. } = record.core else { return None };
    let bytes =
        record.subscriptions.iter().map(|subscription| subscription_bytes(&subscription.filter)).sum();
    (bytes > SMALL_BYTES && !attach.clean_start).then_some(bytes)
}

/// Refuses the session of another user to a CONNECT, if there are users. The session of a removed user ends, so that its
/// client id can be used and nobody gets its messages.
fn check_subject(
    hub: &mut Hub,
    mut attach: Attach,
    then: impl FnOnce(&mut Hub, Result<Attach, ReasonCode>) + Send + 'static,
) {
    let record = hub.groups.sessions(&attach.client_id).get(&attach.client_id);
    let (subject, client) = (record.map(|record| &record.core.username), Subject::parse(&attach.username));
    let is_scoped = client.is_scoped() || subject.is_some_and(|subject| Subject::parse(subject).is_scoped());
    let Some(policy) = hub.shared.policy().filter(|policy| policy.has_users() || is_scoped) else {
        return then(hub, Ok(attach));
    };
    attach.checks_user = true;
    // A session from before these rules has no owner. Its messages were for an anonymous client without a mount point.
    let is_another =
        client.is_scoped() || policy.has_listener_rules() && client.user != SubjectUser::Anonymous;
    attach.clean_start |= is_another && subject.is_some_and(String::is_empty);
    let Some(subject) = subject.filter(|subject| !attach.may_have_session_of(subject)).cloned() else {
        return then(hub, Ok(attach));
    };
    match Succession::of(&policy, Subject::parse(&subject), Subject::parse(&attach.username)) {
        Succession::Resume => return then(hub, Ok(Attach { replaced_user: subject, ..attach })),
        Succession::Replace => return then(hub, Ok(replacing(attach, subject))),
        Succession::Refuse => {}
    }
    let Some((id, created)) = CredentialId::from_subject(&subject) else { return then(hub, Ok(attach)) };
    let (boot, (group, query)) = (hub.boot(), ReadCredential::of(&id, hub.groups.route));
    leader_queries::ask(hub, group, &query, QUERY_TIMEOUT, move |hub, row| {
        // A deleted subject never returns. Without an answer the session stays with it.
        let exists = row.is_none_or(|row| row.document.is_some() && row.created == created);
        if hub.boot() == boot {
            then(hub, Ok(if exists { attach } else { replacing(attach, subject) }));
        }
    });
}

fn replacing(attach: Attach, subject: String) -> Attach {
    Attach { replaced_user: subject, clean_start: true, ..attach }
}
