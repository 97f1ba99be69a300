//! Rows of access control that operators change while the cluster runs: roles, credentials, blocks, administrators.
//!
//! Each row is a JSON document under a kind and a name, as the admin API takes it. The meta group has the rows that every
//! node needs for each client. A credential is in the session group that its name hashes to, because there may be millions.
//!
//! Pure: an operation changes the table and returns [`Changes`]. An operation is applied as a whole or not at all, together
//! with its audit record.

use std::collections::BTreeMap;
use std::ops::Bound;

use prost::Message;

use crate::changes::Changes;
use op::StoredRow;
use packed::PackedRows;
use replaced::ReplacedCredentials;

mod changed_fields;
mod op;
mod packed;
mod replaced;
#[cfg(test)]
mod tests;

pub use op::{AccessChange, AccessKind, AccessOp, AuditRecord, AuditedAction, AuditedChange, Author};

/// Audit records that one group keeps of changes, and as many of actions.
const AUDIT_MAX: usize = 2_000;
/// First byte of the key of a row; its kind and its name follow.
pub(crate) const ROW: u8 = b'a';
/// First byte of the key of an audit record; its version follows, big endian.
pub(crate) const AUDIT: u8 = b'j';

/// Name of the setting that says that credentials are or were stored. It comes before the first credential, and stays.
pub const CREDENTIALS_IN_USE: &str = "credentials_in_use";

/// The same for credentials without a password. Until then a client without one causes no search.
pub const PASSWORDLESS_IN_USE: &str = "passwordless_in_use";

/// Name of the setting that describes the last complete backup.
pub const LAST_BACKUP: &str = "last_backup";

/// Name of the setting that lists the backups that run, and counts those that have failed. From feature level 17 on.
pub const BACKUP_ATTEMPTS: &str = "backup_attempts";

/// Name of the setting that lists the findings that operators have accepted.
pub const MUTED_FINDINGS: &str = "muted_findings";

/// Kind of the action with which a change says that an integration gives up its backlog.
pub const BACKLOG_GIVEN_UP: &str = "backlog_given_up";

/// One row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessRow {
    /// Version: the number of the operation that wrote it. Later operations of the group have higher numbers.
    pub version: u64,
    /// Version with which the row began. A row that was deleted and written again has another one.
    pub created: u64,
    /// Group time at which it was written, ms.
    pub changed: u64,
    /// The JSON document.
    pub document: Box<str>,
}

impl AccessRow {
    /// Its value on disk.
    pub(crate) fn stored_value(&self) -> Vec<u8> {
        StoredRow::from(self).encode_to_vec()
    }
}

/// Result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum AccessOutcome {
    /// It is applied. The changed rows have this version.
    Applied(u64),
    /// A row has another version than the operation expects, so nothing changed.
    OtherVersion {
        /// Name of the row.
        name: String,
        /// Its version; `None`: it does not exist.
        found: Option<u64>,
    },
    /// There are as many rows of this kind as may be.
    Full(AccessKind),
    /// Nobody could administer the cluster any more.
    LastAdministrator,
}

/// Number and group time of an operation.
#[derive(Clone, Copy, Debug)]
pub struct OperationTime {
    /// Number of the operation in its group. Each one is higher than those before.
    pub version: u64,
    /// Group time, ms.
    pub stamp: u64,
}

/// All rows of one group.
#[derive(Debug, Default)]
pub struct AccessTable {
    /// All rows but credentials.
    rows: BTreeMap<AccessKind, BTreeMap<Box<str>, AccessRow>>,
    credentials: PackedRows,
    replaced: ReplacedCredentials,
    /// Audit records by version.
    audit: BTreeMap<u64, AuditRecord>,
    /// See [`AccessTable::clients_version`]. It is not stored.
    clients_version: u64,
}

impl AccessTable {
    /// Applies an operation, or nothing of it.
    pub fn apply(&mut self, at: OperationTime, op: &AccessOp, changes: &mut Changes) -> AccessOutcome {
        if let Err(refused) = self.check(op) {
            return refused;
        }
        if op.changes.iter().any(concerns_clients) {
            self.clients_version = at.version;
        }
        let mut audited = Vec::with_capacity(op.changes.len());
        for change in &op.changes {
            let kind = change.kind();
            let before = self.versions(kind, &change.name);
            let described = if op.audits_fields { self.describe(change) } else { AuditedChange::default() };
            if kind == AccessKind::Credential && before.is_some() {
                self.replaced.push(at.version, &change.name);
            }
            match &change.document {
                Some(document) => {
                    let created = before.map_or(at.version, |(_, created)| created);
                    let document: Box<str> = document.as_str().into();
                    let row = AccessRow { version: at.version, created, changed: at.stamp, document };
                    changes.put(row_key(kind, &change.name), &StoredRow::from(&row));
                    self.insert(kind, &change.name, row);
                }
                None => {
                    self.remove(kind, &change.name);
                    changes.delete(row_key(kind, &change.name));
                }
            }
            self.remove_oldest(kind, changes);
            audited.push(AuditedChange {
                kind: change.kind,
                name: change.name.clone(),
                before: before.map(|(version, _)| version),
                after: change.document.as_ref().map(|_| at.version),
                ..described
            });
        }
        // The newest audit record of a session group has the version of its credentials.
        if op.author.is_some() || op.changes.iter().any(|change| change.kind() == AccessKind::Credential) {
            let record = AuditRecord {
                stamp: at.stamp,
                author: op.author.clone(),
                changes: audited,
                actions: op.actions.clone(),
            };
            self.add_audit(at.version, record, changes);
        }
        AccessOutcome::Applied(at.version)
    }

    /// What the audit record says about the content of a change that is not applied yet.
    fn describe(&self, change: &AccessChange) -> AuditedChange {
        let kind = change.kind();
        let old = match kind {
            AccessKind::Credential => self.credential(&change.name),
            _ => self.get(kind, &change.name).cloned(),
        };
        let before = old.as_ref().map(|row| &*row.document);
        let after = change.document.as_deref();
        let fields = before.zip(after).map(|(before, after)| changed_fields::between(kind, before, after));
        let token = after.or(before).filter(|_| kind == AccessKind::Token);
        AuditedChange {
            fields: fields.unwrap_or_default(),
            token_name: token.and_then(changed_fields::token_name),
            ..AuditedChange::default()
        }
    }

    /// Checks that the whole operation can be applied.
    fn check(&self, op: &AccessOp) -> Result<(), AccessOutcome> {
        for change in &op.changes {
            let found = self.versions(change.kind(), &change.name).map(|(version, _)| version);
            if change.expected.is_some_and(|expected| expected != found.unwrap_or(0)) {
                return Err(AccessOutcome::OtherVersion { name: change.name.clone(), found });
            }
        }
        let mut counts: BTreeMap<AccessKind, usize> = BTreeMap::new();
        for change in op.changes.iter().filter(|change| change.document.is_some()) {
            let new = usize::from(self.versions(change.kind(), &change.name).is_none());
            *counts.entry(change.kind()).or_insert_with(|| self.count(change.kind())) += new;
        }
        let full =
            counts.into_iter().find(|(kind, count)| !kind.replaces_oldest() && *count > kind.rows_max());
        if let Some((kind, _)) = full {
            return Err(AccessOutcome::Full(kind));
        }
        self.check_administrators(op)
    }

    /// Refuses to remove the last administrator who may do everything.
    fn check_administrators(&self, op: &AccessOp) -> Result<(), AccessOutcome> {
        let changed = |name: &str| {
            op.changes
                .iter()
                .rev()
                .find(|change| change.kind() == AccessKind::Administrator && change.name == name)
        };
        let rows = self.rows_of(AccessKind::Administrator, Bound::Unbounded);
        let full: Vec<&str> = rows.filter(|(_, row)| is_full(&row.document)).map(|(name, _)| name).collect();
        let stays =
            |name: &&str| changed(name).is_none_or(|change| change.document.as_deref().is_some_and(is_full));
        let added = || {
            op.changes.iter().any(|change| {
                change.kind() == AccessKind::Administrator && change.document.as_deref().is_some_and(is_full)
            })
        };
        if full.is_empty() || full.iter().any(stays) || added() {
            Ok(())
        } else {
            Err(AccessOutcome::LastAdministrator)
        }
    }

    /// Removes the oldest rows of a kind that has no room for more.
    fn remove_oldest(&mut self, kind: AccessKind, changes: &mut Changes) {
        let rows = self.rows.get_mut(&kind);
        let Some(rows) = rows.filter(|rows| kind.replaces_oldest() && rows.len() > kind.rows_max()) else {
            return;
        };
        let oldest = rows.iter().min_by_key(|(_, row)| row.version).map(|(name, _)| name.clone());
        if let Some(name) = oldest {
            rows.remove(&name);
            changes.delete(row_key(kind, &name));
        }
    }

    fn add_audit(&mut self, version: u64, record: AuditRecord, changes: &mut Changes) {
        changes.put(audit_key(version), &record);
        // Many actions must not push out the records of changed rights.
        let is_change = is_kept_as_change(&record);
        self.audit.insert(version, record);
        if self.audit.len() <= AUDIT_MAX {
            return;
        }
        let mut alike = self.audit.iter().rev().filter(|(_, other)| is_kept_as_change(other) == is_change);
        if let Some(version) = alike.nth(AUDIT_MAX).map(|(version, _)| *version) {
            self.audit.remove(&version);
            changes.delete(audit_key(version));
        }
    }

    /// Adds one stored row. Returns `false` if it cannot be decoded.
    #[must_use]
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> bool {
        match key {
            [ROW, kind, name @ ..] => {
                let (Some(kind), Ok(name)) = (AccessKind::of_byte(*kind), std::str::from_utf8(name)) else {
                    return false;
                };
                let Ok(row) = StoredRow::decode(value) else { return false };
                self.insert(kind, name, row.into());
                true
            }
            [AUDIT, version @ ..] => {
                let (Ok(version), Ok(record)) = (version.try_into(), AuditRecord::decode(value)) else {
                    return false;
                };
                self.audit.insert(u64::from_be_bytes(version), record);
                self.replaced.missed(u64::from_be_bytes(version));
                true
            }
            _ => false,
        }
    }

    /// Adds a credential that has moved here from another session group.
    pub(crate) fn import_credential(&mut self, name: &str, value: &[u8], stamp: u64, changes: &mut Changes) {
        let Ok(row) = StoredRow::decode(value).map(AccessRow::from) else { return };
        // The newest audit record has the version of the credentials. The real ones stay in the former group.
        if row.version > self.credentials_version() {
            let previous = self.audit.last_entry().filter(|last| last.get().changes.is_empty());
            if let Some((version, _)) = previous.map(|last| last.remove_entry()) {
                changes.delete(audit_key(version));
            }
            self.add_audit(row.version, AuditRecord { stamp, ..AuditRecord::default() }, changes);
            self.replaced.missed(row.version);
        }
        changes.put_bytes(row_key(AccessKind::Credential, name), value.to_vec());
        self.credentials.insert(name, &row);
    }

    /// Removes a credential that has moved to another session group.
    pub(crate) fn remove_credential(&mut self, name: &str, changes: &mut Changes) {
        self.credentials.remove(name);
        changes.delete(row_key(AccessKind::Credential, name));
    }

    /// Version of a row, and the one with which it began.
    fn versions(&self, kind: AccessKind, name: &str) -> Option<(u64, u64)> {
        match kind {
            AccessKind::Credential => self.credentials.get(name).map(|row| (row.version, row.created)),
            _ => self.get(kind, name).map(|row| (row.version, row.created)),
        }
    }

    fn insert(&mut self, kind: AccessKind, name: &str, row: AccessRow) {
        match kind {
            AccessKind::Credential => self.credentials.insert(name, &row),
            _ => drop(self.rows.entry(kind).or_default().insert(name.into(), row)),
        }
    }

    fn remove(&mut self, kind: AccessKind, name: &str) {
        match kind {
            AccessKind::Credential => self.credentials.remove(name),
            _ => drop(self.rows.get_mut(&kind).and_then(|rows| rows.remove(name))),
        }
    }

    /// The credential with this name.
    pub fn credential(&self, name: &str) -> Option<AccessRow> {
        self.credentials.get(name)
    }

    /// Version of the last operation on the credentials of a session group; 0: none. All replicas agree on it.
    pub fn credentials_version(&self) -> u64 {
        self.audit.last_key_value().map_or(0, |(version, _)| *version)
    }

    /// Versions and names of the credentials that were changed or deleted above a version, in order. `None`: this
    /// replica does not know all of them.
    pub fn replaced_credentials(&self, after: u64) -> Option<impl Iterator<Item = (u64, &str)>> {
        self.replaced.after(after)
    }

    /// Names of the credentials that were created above a version. `None`: there were too many operations.
    pub fn created_credentials(&self, after: u64) -> Option<impl Iterator<Item = &str>> {
        let records = self.audit.range((Bound::Excluded(after), Bound::Unbounded));
        let is_complete = records.clone().nth(AUDIT_MAX / 2).is_none();
        let created =
            records.flat_map(|(_, record)| &record.changes).filter(|change| change.before.is_none());
        is_complete.then(|| created.map(|change| change.name.as_str()))
    }

    /// The credentials in byte order of their names.
    pub fn credentials_from<'a>(&'a self, from: Bound<&str>) -> impl Iterator<Item = (&'a str, AccessRow)> {
        self.credentials.range(from)
    }

    /// The row of this kind and name, unless it is a credential.
    pub fn get(&self, kind: AccessKind, name: &str) -> Option<&AccessRow> {
        self.rows.get(&kind)?.get(name)
    }

    /// The rows of a kind in byte order of their names, unless they are credentials.
    pub fn rows_of<'a>(
        &'a self,
        kind: AccessKind,
        from: Bound<&str>,
    ) -> impl Iterator<Item = (&'a str, &'a AccessRow)> + use<'a> {
        let rows = self.rows.get(&kind).map(|rows| rows.range::<str, _>((from, Bound::Unbounded)));
        rows.into_iter().flatten().map(|(name, row)| (&**name, row))
    }

    /// Version of the last operation since the start that has changed the policy for clients; 0: none.
    pub fn clients_version(&self) -> u64 {
        self.clients_version
    }

    /// Number of rows of a kind.
    pub fn count(&self, kind: AccessKind) -> usize {
        match kind {
            AccessKind::Credential => self.credentials.len(),
            _ => self.rows.get(&kind).map_or(0, BTreeMap::len),
        }
    }

    /// Audit records, the newest first, with their versions. Only those below `before`.
    pub fn audit(&self, before: u64) -> impl Iterator<Item = (u64, &AuditRecord)> {
        self.audit.range(..before).rev().map(|(version, record)| (*version, record))
    }
}

/// Whether an audit record counts among the changes, and not among the actions.
fn is_kept_as_change(record: &AuditRecord) -> bool {
    record.actions.is_empty() || record.actions.iter().any(|action| action.kind == BACKLOG_GIVEN_UP)
}

/// Whether a change makes a new policy, which every connection is checked against.
fn concerns_clients(change: &AccessChange) -> bool {
    let is_for_operators = change.kind() == AccessKind::Setting
        && [LAST_BACKUP, BACKUP_ATTEMPTS, MUTED_FINDINGS].contains(&&*change.name);
    change.kind().concerns_clients() && !is_for_operators
}

/// Whether the document of an administrator gives all rights.
fn is_full(document: &str) -> bool {
    serde_json::from_str::<serde_json::Value>(document).is_ok_and(|document| document["role"] == "admin")
}

fn row_key(kind: AccessKind, name: &str) -> Vec<u8> {
    let mut key = vec![ROW, kind.byte()];
    key.extend_from_slice(name.as_bytes());
    key
}

fn audit_key(version: u64) -> Vec<u8> {
    let mut key = vec![AUDIT];
    key.extend_from_slice(&version.to_be_bytes());
    key
}
