//! Credentials of clients, which are in the session groups. A node needs no replica of these groups.
//!
//! From its first look-up in a group on, a node follows the group: it asks the leader for changed credentials each second,
//! and at once when an operator waits. This file connects the pure [`CredentialView`] to leaders and workers.

mod cache;
mod queries;
#[cfg(test)]
mod tests;
mod view;
mod wills;

use holdfast_log::GroupId;
use holdfast_node_access::{CredentialId, FoundCredential};
use holdfast_node_channel::delayed::Credentials;
use holdfast_node_channel::{Event, ReplyTo};
use holdfast_node_state::access::AccessTable;

use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries;
use view::{Replicas, ViewAction};

pub(crate) use queries::{CredentialRow, FollowCredentials, QUERY_TIMEOUT, ReadCredential, led_table};
pub(crate) use view::CredentialView;
pub(crate) use wills::{WillCredentials, WillRights};

impl Replicas for Groups {
    fn table(&self, group: GroupId) -> Option<&AccessTable> {
        self.is_local(group).then(|| self.machines.sessions_of(group).access())
    }
}

/// A credential, if it exists and can be read. Only the leader of its group may call this.
pub(crate) fn find(groups: &Groups, id: &CredentialId) -> Option<FoundCredential> {
    CredentialRow::read(groups.sessions(id.group_name()).access(), &id.row_name()).found()
}

/// Gives `then` those of the credentials that exist. It is not called if the leader of a group that is not local is silent.
pub(crate) fn read_all(
    hub: &mut Hub,
    ids: impl Iterator<Item = CredentialId>,
    then: impl FnOnce(&mut Hub, Credentials) + Send + 'static,
) {
    let mut found = Vec::new();
    let mut queries = Vec::new();
    for id in ids {
        let (group, query) = ReadCredential::of(&id, hub.groups.route);
        // A replica may lag behind a new credential, so only the leader can say that there is none.
        match hub.groups.table(group).and_then(|table| CredentialRow::read(table, &id.row_name()).found()) {
            Some(credential) => found.push(credential),
            None => queries.push((group, query)),
        }
    }
    leader_queries::ask_all(hub, queries, QUERY_TIMEOUT, move |hub, rows| {
        let Some(rows) = rows else { return };
        found.extend(rows.iter().filter_map(CredentialRow::found));
        then(hub, found.into_iter().map(|found| (found.id.row_name(), found)).collect());
    });
}

/// Gives `then` the version of the last change of credentials in each of these groups. It is not called if a leader is silent.
pub(crate) fn read_versions(
    hub: &mut Hub,
    groups: Vec<GroupId>,
    then: impl FnOnce(&mut Hub, Vec<(GroupId, u64)>) + Send + 'static,
) {
    let queries = groups.iter().map(|group| (*group, FollowCredentials::default())).collect();
    leader_queries::ask_all(hub, queries, QUERY_TIMEOUT, move |hub, answers| {
        let Some(answers) = answers else { return };
        then(hub, groups.into_iter().zip(answers.iter().map(|answer| answer.through)).collect());
    });
}

/// Finds the credentials of a client that connects. Its worker gets `CredentialsFound`.
pub(crate) fn look_up(hub: &mut Hub, from: ReplyTo, user: Option<&str>, client_id: &str) {
    let Some(serving) = &mut hub.serving else { return };
    let key = |id: CredentialId| (hub.groups.route.session_group(id.group_name()), id.row_name());
    let keys = CredentialId::candidates(user, client_id).into_iter().map(key).collect();
    serving.credentials.look_up(from, keys, hub.clock.monotonic(), &hub.groups);
}

/// Notes that a change of credentials is committed, if `group` is a session group.
pub(crate) fn changed(hub: &mut Hub, group: GroupId, version: u64) {
    if let Some(serving) = &mut hub.serving {
        serving.credentials.changed(group, version);
    }
}

/// Sends the queries that are due, and passes results on to the workers.
pub(crate) fn advance(hub: &mut Hub) {
    wills::ask_leaders(hub);
    let Some(serving) = &mut hub.serving else { return };
    let boot = serving.boot;
    // A single node makes all changes itself, so it misses none however long it stands still.
    let may_miss_changes = !hub.peers.is_single_node();
    for action in serving.credentials.advance(hub.clock.monotonic(), may_miss_changes) {
        match action {
            ViewAction::Ask(group, query) => {
                leader_queries::ask(hub, group, &query, QUERY_TIMEOUT, move |hub, answer| {
                    if let Some(serving) = hub.serving.as_mut().filter(|serving| serving.boot == boot) {
                        serving.credentials.answered(group, answer, hub.clock.monotonic(), &hub.groups);
                    }
                });
            }
            ViewAction::Found(ReplyTo { worker, connection, .. }, found) => {
                hub.workers.send(worker, Event::CredentialsFound { connection, found });
            }
            ViewAction::Replaced(row) => {
                if let Some(id) = CredentialId::from_row_name(&row.name) {
                    hub.access.credential_changed(id, row.found());
                }
            }
            ViewAction::Stale(groups) => {
                tracing::warn!(
                    ?groups,
                    "this node may have missed changes to credentials: disconnecting the affected clients"
                );
                hub.access.credentials_stale(&groups, &mut hub.workers);
            }
        }
    }
}
