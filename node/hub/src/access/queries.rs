//! Rows of access control for the admin API. Those of session groups come from their leaders.

use std::ops::Bound;
use std::time::Duration;

use holdfast_cluster::time::DAY_MS;
use holdfast_log::GroupId;
use holdfast_node_access::{Block, CredentialId};
use holdfast_node_api::answer::Time;
use holdfast_node_api::page::{Page, PageQuery};
use holdfast_node_base::routing::META;
use holdfast_node_channel::query::{AccessDocument, AuditEntry, Query};
use holdfast_node_state::access::{AccessChange, AccessKind, AccessOp, AccessRow, AccessTable, AuditRecord};
use tokio::sync::oneshot::Sender;

use crate::Hub;
use crate::credentials::{CredentialRow, ReadCredential, led_table};
use crate::groups::table::Groups;
use crate::peers::leader_queries::{self, LeaderQuery, QueryOrigin};

/// Items of one answer.
const ITEMS_MAX: usize = 256;
/// Items that all leaders together send for one answer, at most.
const GATHERED_MAX: usize = 4_096;
/// Time that leaders have to answer: longer than the admin API waits.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(6);

/// The session group of an operation on credentials; `None`: the operation is one of the meta group. All credentials of an
/// operation belong to one group.
pub(crate) fn session_group(op: &AccessOp, groups: &Groups) -> Option<GroupId> {
    let credential = op.changes.iter().find(|change| change.kind() == AccessKind::Credential)?;
    let id = CredentialId::from_row_name(&credential.name)?;
    Some(groups.route.session_group(id.group_name()))
}

/// Whether the operation changes a credential of a user that the password file has.
pub(crate) fn is_in_file(op: &AccessOp, groups: &Groups) -> bool {
    let Some(policy) = groups.leaders.shared().policy() else { return false };
    let credentials = op.changes.iter().filter(|change| change.kind() == AccessKind::Credential);
    let users = credentials.filter_map(|change| CredentialId::from_row_name(&change.name)?.user);
    users.into_iter().any(|user| policy.is_user(&user))
}

/// The operation that deletes blocks that ended a day ago. `None`: there are none. `now` is group time in milliseconds.
pub(crate) fn delete_ended_blocks(now: u64, groups: &Groups) -> Option<AccessOp> {
    // The clocks may be ahead. When they are set right, the block must still be there.
    let date = groups.meta().date_offsets().date_before(now, DAY_MS);
    groups.leaders.shared().policy().filter(|policy| policy.blocks().has_ended(date))?;
    let rows = groups.meta().access().rows_of(AccessKind::Block, Bound::Unbounded);
    let ended = rows.filter(|(_, row)| has_ended(row, date));
    let delete = |(name, row): (&str, &AccessRow)| {
        AccessChange::new(AccessKind::Block, name, None).expecting(Some(row.version))
    };
    let changes: Vec<AccessChange> = ended.take(ITEMS_MAX).map(delete).collect();
    (!changes.is_empty()).then_some(AccessOp { changes, ..AccessOp::default() })
}

fn has_ended(block: &AccessRow, date: u64) -> bool {
    serde_json::from_str(&block.document).is_ok_and(|block: Block| !block.is_valid(date))
}

/// Answers a question about access control. The reply is dropped if the leader of a session group does not answer.
pub(crate) fn answer(query: Query, hub: &mut Hub) {
    let groups = &hub.groups;
    let date = hub.clock.date();
    let is_shown = |kind, row: &AccessRow| kind != AccessKind::Block || !has_ended(row, date);
    // The receiver of a reply may have given up, so errors are ignored.
    match query {
        Query::AccessRow { kind: AccessKind::Credential, name, reply } => get_credential(hub, name, reply),
        // "No such row" would mean that the cluster has no administrator, and open the admin API.
        Query::AccessRow { .. } if !groups.has_meta() => {}
        Query::AccessRow { kind, name, reply } => {
            let _ = reply.send(groups.meta().access().get(kind, &name).map(|row| document(&name, row)));
        }
        Query::AccessRows { kind: AccessKind::Credential, prefix, page, reply } => {
            list_credentials(hub, prefix, page, reply);
        }
        Query::AccessRows { kind, prefix, page, reply } => {
            let rows = groups.meta().access().rows_of(kind, first_name(&prefix, page.after.as_deref()));
            let rows = rows.take_while(|(name, _)| name.starts_with(&prefix));
            let rows = rows.filter(|(_, row)| is_shown(kind, row)).take(ITEMS_MAX + 1);
            let rows: Vec<_> = rows.map(|(name, row)| document(name, row)).collect();
            let _ = reply.send(merge([rows], ITEMS_MAX + 1, page.limit, |row| &row.name));
        }
        Query::Audit { page, reply } => list_audit(hub, page, reply),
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

/// Reads a credential. A user of the password file has version 0.
fn get_credential(hub: &mut Hub, name: String, reply: Sender<Option<AccessDocument>>) {
    let Some(id) = CredentialId::from_row_name(&name) else { return drop(reply.send(None)) };
    let policy = hub.shared.policy();
    let in_file = policy.zip(id.user.as_deref()).is_some_and(|(policy, user)| policy.is_user(user));
    if in_file && id.client_id.is_none() {
        let (version, changed, document) = (0, Time(0), "{}".into());
        return drop(reply.send(Some(AccessDocument { name, version, created: version, changed, document })));
    }
    let (group, query) = ReadCredential::of(&id, hub.groups.route);
    leader_queries::ask(hub, group, &query, ANSWER_TIMEOUT, |_, row| {
        if let Some(row) = row {
            let _ = reply.send(credential_document(row));
        }
    });
}

/// Lists the credentials whose names begin with `prefix`, in byte order.
fn list_credentials(hub: &mut Hub, prefix: String, page: PageQuery, reply: Sender<Page<AccessDocument>>) {
    let each = items_per_group(page.limit, &hub.groups);
    let query = ListCredentials { prefix, after: page.after, limit: each as u64 };
    let queries = hub.groups.route.all_session_groups().map(|group| (group, query.clone())).collect();
    leader_queries::ask_all(hub, queries, ANSWER_TIMEOUT, move |_, answers: Option<Vec<CredentialRows>>| {
        let Some(answers) = answers else { return };
        let Page { items, next } =
            merge(answers.into_iter().map(|one| one.rows), each, page.limit, |row| &row.name);
        let _ = reply.send(Page { items: items.into_iter().filter_map(credential_document).collect(), next });
    });
}

/// Lists the audit records of all groups, the newest first.
fn list_audit(hub: &mut Hub, page: PageQuery, reply: Sender<Page<AuditEntry>>) {
    let each = items_per_group(page.limit, &hub.groups);
    let query = ListAudit { after: page.after.unwrap_or_default(), limit: each as u64 };
    let queries = hub.groups.route.all_session_groups().map(|group| (group, query.clone())).collect();
    leader_queries::ask_all(hub, queries, ANSWER_TIMEOUT, move |hub, answers: Option<Vec<AuditRows>>| {
        let Some(mut answers) = answers else { return };
        answers.push(ListAudit { limit: u64::MAX, ..query }.read(META, hub.groups.meta().access()));
        let lists = answers.into_iter().map(|one| one.rows);
        let Page { items, next } = merge(lists, each, page.limit, |row| &row.key);
        let _ =
            reply.send(Page { items: items.iter().map(|row| AuditEntry::from(&row.record)).collect(), next });
    });
}

/// Items that each session group is asked for: one more than a page has, or fewer if there are many groups.
fn items_per_group(limit: usize, groups: &Groups) -> usize {
    (limit.min(ITEMS_MAX) + 1).min(GATHERED_MAX / usize::from(groups.route.session_groups()))
}

/// Merges sorted lists into a page. A list with `each` items may go on, so the page does not go beyond its last one.
fn merge<T>(
    lists: impl IntoIterator<Item = Vec<T>>,
    each: usize,
    limit: usize,
    key: fn(&T) -> &String,
) -> Page<T> {
    let lists: Vec<Vec<T>> = lists.into_iter().collect();
    let end =
        lists.iter().filter(|list| list.len() == each).filter_map(|list| list.last()).map(key).min().cloned();
    let is_within = |item: &T| end.as_ref().is_none_or(|end| key(item) <= end);
    let mut items: Vec<T> = lists.into_iter().flatten().filter(is_within).collect();
    items.sort_unstable_by(|one, other| key(one).cmp(key(other)));
    let limit = limit.min(ITEMS_MAX);
    let more = items.len() > limit || end.is_some();
    items.truncate(limit);
    Page { next: items.last().filter(|_| more).map(|item| key(item).clone()), items }
}

fn first_name<'a>(prefix: &'a str, after: Option<&'a str>) -> Bound<&'a str> {
    after.filter(|after| *after >= prefix).map_or(Bound::Included(prefix), Bound::Excluded)
}

/// The limit of a query, at most one more than a page.
fn checked_limit(limit: u64) -> usize {
    usize::try_from(limit).unwrap_or(usize::MAX).min(ITEMS_MAX + 1)
}

/// Query for the credentials of a group, in byte order of their names.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ListCredentials {
    /// Start of the names.
    #[prost(string, tag = "1")]
    prefix: String,
    /// Last name of the page before.
    #[prost(string, optional, tag = "2")]
    after: Option<String>,
    /// Number of rows, at most.
    #[prost(uint64, tag = "3")]
    limit: u64,
}

/// Answer to [`ListCredentials`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct CredentialRows {
    /// The credentials.
    #[prost(message, repeated, tag = "1")]
    rows: Vec<CredentialRow>,
}

impl LeaderQuery for ListCredentials {
    const KIND: u32 = 102;
    type Answer = CredentialRows;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> CredentialRows {
        let Some(table) = led_table(origin, &hub.groups) else { return CredentialRows::default() };
        let rows = table.credentials_from(first_name(&self.prefix, self.after.as_deref()));
        let rows =
            rows.take_while(|(name, _)| name.starts_with(&self.prefix)).take(checked_limit(self.limit));
        CredentialRows { rows: rows.map(|(name, row)| CredentialRow::new(name, row)).collect() }
    }
}

/// Query for the audit records of a group, the newest first.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ListAudit {
    /// Last key of the page before.
    #[prost(string, tag = "1")]
    after: String,
    /// Number of records, at most.
    #[prost(uint64, tag = "2")]
    limit: u64,
}

/// Answer to [`ListAudit`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct AuditRows {
    /// The records.
    #[prost(message, repeated, tag = "1")]
    rows: Vec<AuditRow>,
}

/// An audit record in a list.
#[derive(Clone, PartialEq, prost::Message)]
struct AuditRow {
    /// Orders the records of all groups.
    #[prost(string, tag = "1")]
    key: String,
    /// The record.
    #[prost(message, required, tag = "2")]
    record: AuditRecord,
}

impl ListAudit {
    fn read(&self, group: GroupId, table: &AccessTable) -> AuditRows {
        // Within a group the newest record has the highest version and stamp.
        let key = |version: u64, stamp: u64| {
            format!("{:016x}{:04x}{:016x}", u64::MAX - stamp, group.get(), u64::MAX - version)
        };
        // An empty record only keeps the version of credentials that a reshape has moved.
        let is_real = |(_, record): &(u64, &AuditRecord)| {
            record.author.is_some() || !record.changes.is_empty() || !record.actions.is_empty()
        };
        let records = table
            .audit(u64::MAX)
            .filter(is_real)
            .map(|(version, record)| (key(version, record.stamp), record));
        let records = records.filter(|(key, _)| *key > self.after).take(checked_limit(self.limit));
        AuditRows { rows: records.map(|(key, record)| AuditRow { key, record: record.clone() }).collect() }
    }
}

impl LeaderQuery for ListAudit {
    const KIND: u32 = 103;
    type Answer = AuditRows;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> AuditRows {
        led_table(origin, &hub.groups).map(|table| self.read(origin.group, table)).unwrap_or_default()
    }
}

fn credential_document(row: CredentialRow) -> Option<AccessDocument> {
    let CredentialRow { name, version, created, changed, document, .. } = row;
    Some(AccessDocument { name, version, created, changed: Time(changed), document: document?.into() })
}

fn document(name: &str, row: &AccessRow) -> AccessDocument {
    let AccessRow { version, created, changed, document } = row;
    AccessDocument {
        name: name.to_owned(),
        version: *version,
        created: *created,
        changed: Time(*changed),
        document: document.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_pages_miss_nothing_however_few_items_each_group_sends() {
        for (each, limit) in [(1, 5), (2, 3), (3, 100), (4, 3), (20, 19)] {
            let (mut found, mut after) = (String::new(), Some(String::new()));
            while let Some(last) = after {
                let list = |group: &str| {
                    group.chars().map(String::from).filter(|name| *name > last).take(each).collect::<Vec<_>>()
                };
                let page = merge(["abcdek", "fh", "", "gijl"].map(list), each, limit, |name| name);
                assert!(page.items.len() <= limit);
                found.extend(page.items);
                after = page.next;
            }
            assert_eq!(found, "abcdefghijkl");
        }
    }
}
