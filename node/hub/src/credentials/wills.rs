//! Rights of wills. They are those of the client's credential when the will is due, and another group may have it.
//!
//! If that group is not local, the outbox stops at the will until its leader has answered, so that entries stay in order.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_log::GroupId;
use holdfast_node_access::{
    AccessRefusal, CredentialId, FoundCredential, Principal, Proof, Rights, SecurityContext, StoredRole,
    Subject,
};
use holdfast_node_state::session::outbox::Task;
use holdfast_node_state::session::record::Will;

use super::queries::{CredentialRow, QUERY_TIMEOUT, ReadCredential};
use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries;

/// Entries of an outbox whose credentials are read together.
const ENTRIES_MAX: usize = 1_024;

/// `Ok(None)`: the will may be published anywhere.
pub(crate) type WillRights = Result<Option<SecurityContext>, AccessRefusal>;

/// Outboxes that wait for credentials.
#[derive(Debug, Default)]
pub(crate) struct WillCredentials {
    /// Number of the entry at which an outbox has stopped, until the leaders are asked.
    stopped: BTreeMap<GroupId, u64>,
    /// Groups whose outbox waits for answers.
    asked: BTreeSet<GroupId>,
    /// The answers by the number of their entry, only while their outbox continues.
    rows: BTreeMap<u64, CredentialRow>,
}

impl WillCredentials {
    /// Whether the outbox of `group` has to stop at this entry. It is started again when the credential is known.
    pub(crate) fn must_wait(
        &mut self,
        group: GroupId,
        number: u64,
        task: Option<&Task>,
        groups: &Groups,
    ) -> bool {
        let waits = !self.rows.contains_key(&number) && query(group, task, groups).is_some();
        if waits && !self.asked.contains(&group) {
            self.stopped.insert(group, number);
        }
        waits
    }

    /// The current rules for the will of an entry that need not wait. They may have changed since its client connected.
    pub(crate) fn rights(&self, number: u64, client_id: &str, will: &Will, groups: &Groups) -> WillRights {
        let Some(policy) = groups.leaders.shared().policy() else { return Ok(None) };
        let number_of = |name| policy.listeners().iter().position(|listener| listener.name == name);
        let policy = match will.listener.as_deref().map(number_of) {
            Some(Some(listener)) => policy.of_listener(listener),
            // Only the node that has the listener knows its files, and it has checked the will at CONNECT.
            Some(None) if will.client.is_none() => return Ok(None),
            _ => &policy,
        };
        let now = CredentialId::from_subject(&will.username).and_then(|(id, created)| {
            let own =
                || CredentialRow::read(groups.sessions(id.group_name()).access(), &id.row_name()).found();
            self.rows
                .get(&number)
                .map_or_else(own, CredentialRow::found)
                .filter(|found| found.created == created)
        });
        let mut client = client_of_will(client_id, will, now);
        if will.client.is_none() && client.user.is_none() && policy.lacks_anonymous_role() {
            // It was accepted before the first user, and no operator has taken its topic away.
            return Ok(None);
        }
        if will.listener.is_some() {
            client.client_id = policy.client_id_in_rules(client_id, client.user.as_deref()).into();
        }
        SecurityContext::new(policy, client).map(Some)
    }
}

/// The query that a task in the outbox of `group` needs, and the group to ask.
fn query(group: GroupId, task: Option<&Task>, groups: &Groups) -> Option<(GroupId, ReadCredential)> {
    let Some(Task::Will(will)) = task else { return None };
    let (id, _) = CredentialId::from_subject(&will.username)?;
    Some(ReadCredential::of(&id, groups.route))
        .filter(|(other, _)| *other != group && !groups.is_local(*other))
}

/// Asks for the credentials at which outboxes have stopped, and for those of the wills behind them.
pub(super) fn ask_leaders(hub: &mut Hub) {
    while let Some(serving) = &mut hub.serving
        && let Some((group, first)) = serving.outbox.wills.stopped.pop_first()
    {
        let (boot, groups) = (serving.boot, &hub.groups);
        if !groups.leads(group) {
            continue;
        }
        serving.outbox.wills.asked.insert(group);
        let entries = groups.machines.sessions_of(group).outbox().entries_after(first - 1).take(ENTRIES_MAX);
        let (numbers, queries): (Vec<u64>, Vec<_>) = entries
            .filter_map(|(number, entry)| Some((number, query(group, entry.task.as_ref(), groups)?)))
            .unzip();
        leader_queries::ask_all(hub, queries, QUERY_TIMEOUT, move |hub, rows| {
            let Some(serving) = hub.serving.as_mut().filter(|serving| serving.boot == boot) else { return };
            serving.outbox.wills.asked.remove(&group);
            // Without answers the outbox stops at the same entry, and they are asked for again.
            serving.outbox.wills.rows = numbers.into_iter().zip(rows.unwrap_or_default()).collect();
            serving.start_outbox(group, &hub.groups);
            serving.outbox.wills.rows.clear();
        });
    }
}

/// The client of a will. It has the roles of its credential as they are now, or those of its session if the credential is
/// deleted.
fn client_of_will(client_id: &str, will: &Will, now: Option<FoundCredential>) -> Principal {
    let address = will.address.as_ref().and_then(|address| address.parse().ok());
    let anonymous = Principal { address, proof: Proof::Session, ..Principal::anonymous(client_id.into()) };
    let Some(client) = &will.client else {
        let user = Subject::parse(&will.username).name();
        return Principal { user: user.map(Into::into), ..anonymous };
    };
    let roles = client.roles.iter().map(|role| role.as_str().into()).collect();
    let rights = match (now, &client.rules) {
        (Some(found), _) => Rights::of(&found.credential),
        (None, Some(text)) => Rights::Own { rules: StoredRole::from_text(text).into(), roles },
        (None, None) => Rights::Roles(roles),
    };
    Principal {
        user: client.user.as_deref().map(Into::into),
        common_name: client.common_name.as_deref().map(Into::into),
        rights,
        ..anonymous
    }
}
