//! Rows of access control for the admin API, and what follows from changed credentials.

use std::ops::Bound;

use holdfast_log::GroupId;

use super::access_control::AccessControl;
use super::credentials;
use super::groups::Groups;
use crate::access::{Block, CredentialId};
use crate::admin::{AccessDocument, AuditEntry, Page, PageQuery, Query, Time};
use crate::state::access::{AccessChange, AccessKind, AccessOp, AccessRow};
use crate::state::meta::{ACCESS_LEVEL, CLIENT_ACTIONS_LEVEL, INTEGRATIONS_LEVEL};

/// Items of one answer.
const ITEMS_MAX: usize = 256;

/// The session group of an operation on credentials; `None`: the operation is one of the meta group. All credentials of an
/// operation belong to one group.
pub(super) fn session_group(op: &AccessOp, groups: &Groups) -> Option<GroupId> {
    let credential = op.changes.iter().find(|change| change.kind() == AccessKind::Credential)?;
    let id = CredentialId::from_row_name(&credential.name)?;
    Some(groups.route.session_group(id.group_name()))
}

/// The feature level that the cluster needs for an operation.
pub(super) fn feature_level(op: &AccessOp) -> u32 {
    let has_integration = op.changes.iter().any(|change| change.kind() == AccessKind::Integration);
    if has_integration {
        INTEGRATIONS_LEVEL
    } else if op.actions.is_empty() {
        ACCESS_LEVEL
    } else {
        CLIENT_ACTIONS_LEVEL
    }
}

/// Whether the operation changes a credential of a user that the password file has.
pub(super) fn is_in_file(op: &AccessOp, groups: &Groups) -> bool {
    let Some(policy) = groups.leaders.shared().policy() else { return false };
    let credentials = op.changes.iter().filter(|change| change.kind() == AccessKind::Credential);
    let users = credentials.filter_map(|change| CredentialId::from_row_name(&change.name)?.user);
    users.into_iter().any(|user| policy.is_user(&user))
}

/// The operation that deletes blocks whose time is over. `None`: there are none. `now` is group time in milliseconds.
pub(super) fn delete_ended_blocks(now: u64, groups: &Groups) -> Option<AccessOp> {
    groups.leaders.shared().policy().filter(|policy| policy.blocks().has_ended(now))?;
    let rows = groups.meta().access().rows_of(AccessKind::Block, Bound::Unbounded);
    let ended = rows.filter(|(_, row)| {
        serde_json::from_str(&row.document).is_ok_and(|block: Block| !block.is_valid(now))
    });
    let delete = |(name, row): (&str, &AccessRow)| {
        AccessChange::new(AccessKind::Block, name, None).expecting(Some(row.version))
    };
    let changes: Vec<AccessChange> = ended.take(ITEMS_MAX).map(delete).collect();
    (!changes.is_empty()).then_some(AccessOp { changes, author: None, actions: Vec::new() })
}

/// Answers a question about access control.
pub(super) fn answer(query: Query, groups: &Groups) {
    // The receiver of a reply may have given up, so errors are ignored.
    match query {
        Query::AccessRow { kind, name, reply } => {
            let _ = reply.send(get(groups, kind, &name));
        }
        Query::AccessRows { kind, prefix, page, reply } => {
            let _ = reply.send(list(groups, kind, &prefix, &page));
        }
        Query::Audit { page, reply } => {
            let _ = reply.send(audit(groups, &page));
        }
        Query::Refusals { forget, reply } => {
            let logins = &groups.leaders.shared().logins;
            let _ = reply.send(logins.refusals());
            if forget {
                logins.forget_refusals();
            }
        }
        Query::Limits { reply } => {
            let _ = reply.send(groups.leaders.shared().limits().get());
        }
        _ => {}
    }
}

/// The row of this kind and name. A user of the password file has version 0.
fn get(groups: &Groups, kind: AccessKind, name: &str) -> Option<AccessDocument> {
    if kind != AccessKind::Credential {
        return groups.meta().access().get(kind, name).map(|row| document(name, row));
    }
    let id = CredentialId::from_row_name(name)?;
    let policy = groups.leaders.shared().policy();
    let in_file = policy.zip(id.user.as_deref()).is_some_and(|(policy, user)| policy.is_user(user));
    if in_file && id.client_id.is_none() {
        let (version, changed, document) = (0, Time(0), "{}".into());
        return Some(AccessDocument { name: name.to_owned(), version, changed, document });
    }
    credentials::row(groups, &id).map(|row| document(name, &row))
}

/// Rows of a kind in byte order of their names, which begin with `prefix`.
fn list(groups: &Groups, kind: AccessKind, prefix: &str, page: &PageQuery) -> Page<AccessDocument> {
    let limit = page.limit.min(ITEMS_MAX);
    let from = match page.after.as_deref() {
        Some(after) if after >= prefix => Bound::Excluded(after),
        _ => Bound::Included(prefix),
    };
    let mut found: Vec<AccessDocument> = Vec::new();
    if kind == AccessKind::Credential {
        for sessions in &groups.machines.sessions {
            let rows = sessions.access().credentials_from(from);
            let rows = rows.take_while(|(name, _)| name.starts_with(prefix)).take(limit + 1);
            found.extend(rows.map(|(name, row)| document(name, &row)));
        }
        found.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    } else {
        let rows = groups.meta().access().rows_of(kind, from);
        let rows = rows.take_while(|(name, _)| name.starts_with(prefix)).take(limit + 1);
        found.extend(rows.map(|(name, row)| document(name, row)));
    }
    let more = found.len() > limit;
    found.truncate(limit);
    let next = found.last().filter(|_| more).map(|document| document.name.clone());
    Page { items: found, next }
}

/// Audit records of all groups, the newest first.
fn audit(groups: &Groups, page: &PageQuery) -> Page<AuditEntry> {
    let limit = page.limit.min(ITEMS_MAX);
    let mut found = Vec::new();
    let meta = std::iter::once((0, groups.meta().access()));
    let sessions = (1..).zip(groups.machines.sessions.iter().map(|sessions| sessions.access()));
    for (group, table) in meta.chain(sessions) {
        // Within a group the newest record has the highest version and stamp.
        let key = |version: u64, stamp: u64| {
            format!("{:016x}{group:04x}{:016x}", u64::MAX - stamp, u64::MAX - version)
        };
        let records = table.audit(u64::MAX).map(|(version, record)| (key(version, record.stamp), record));
        let after = page.after.as_deref().unwrap_or_default();
        found.extend(records.filter(|(key, _)| key.as_str() > after).take(limit + 1));
    }
    found.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    let more = found.len() > limit;
    found.truncate(limit);
    let next = found.last().filter(|_| more).map(|(key, _)| key.clone());
    Page { items: found.into_iter().map(|(_, record)| AuditEntry::from(record)).collect(), next }
}

/// Notes the credentials that an applied operation has changed, for the connections that use them.
pub(super) fn credentials_changed(op: &AccessOp, version: u64, groups: &Groups, access: &mut AccessControl) {
    for id in op.changes.iter().filter_map(|change| CredentialId::from_row_name(&change.name)) {
        let now = credentials::find(groups, &id);
        // Nobody can have authenticated by a credential that begins now.
        if now.as_ref().is_none_or(|now| now.created != version) {
            access.credential_changed(id, now);
        }
    }
}

fn document(name: &str, row: &AccessRow) -> AccessDocument {
    let AccessRow { version, changed, document, .. } = row;
    AccessDocument {
        name: name.to_owned(),
        version: *version,
        changed: Time(*changed),
        document: document.clone(),
    }
}
