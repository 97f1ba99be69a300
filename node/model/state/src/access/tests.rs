//! Operations, versions, bounds and stored rows.

use super::*;

fn put(kind: AccessKind, name: &str, document: &str) -> AccessChange {
    AccessChange::new(kind, name, Some(document.to_owned()))
}

fn op(changes: Vec<AccessChange>) -> AccessOp {
    AccessOp {
        changes,
        actions: Vec::new(),
        audits_fields: true,
        author: Some(Author { name: "ann".into(), address: "10.0.0.1:7".into() }),
    }
}

/// A table, and what it has written.
#[derive(Default)]
struct Case {
    table: AccessTable,
    changes: Changes,
    version: u64,
}

impl Case {
    fn apply(&mut self, changes: Vec<AccessChange>) -> AccessOutcome {
        self.version += 1;
        let at = OperationTime { version: self.version, stamp: 1_000 + self.version };
        self.table.apply(at, &op(changes), &mut self.changes)
    }

    /// The table that the written rows give.
    fn reloaded(&self) -> AccessTable {
        let mut rows = BTreeMap::new();
        for (key, value) in self.changes.rows.clone() {
            match value {
                Some(value) => drop(rows.insert(key, value)),
                None => drop(rows.remove(&key)),
            }
        }
        let mut table = AccessTable::default();
        assert!(rows.iter().all(|(key, value)| table.load(key, value)));
        table
    }
}

#[test]
fn an_operation_is_applied_as_a_whole_or_not_at_all() {
    let mut case = Case::default();
    let both = |text| vec![put(AccessKind::Role, "a", text), put(AccessKind::Role, "b", text)];
    assert_eq!(case.apply(both("1")), AccessOutcome::Applied(1));
    let mut late = both("2");
    late[1].expected = Some(7);
    let refused = AccessOutcome::OtherVersion { name: "b".into(), found: Some(1) };
    assert_eq!(case.apply(late), refused);
    assert_eq!(&*case.table.get(AccessKind::Role, "a").expect("it is there").document, "1");
    let new = vec![put(AccessKind::Role, "a", "3").expecting(Some(0))];
    assert!(matches!(case.apply(new), AccessOutcome::OtherVersion { found: Some(1), .. }));
    let first = vec![put(AccessKind::Role, "c", "3").expecting(Some(0))];
    assert_eq!(case.apply(first), AccessOutcome::Applied(4));
}

#[test]
fn a_row_that_is_written_again_after_its_end_has_another_beginning() {
    let mut case = Case::default();
    case.apply(vec![put(AccessKind::Credential, "ann", "1")]);
    case.apply(vec![put(AccessKind::Credential, "ann", "2")]);
    let row = case.table.credential("ann").expect("it is there");
    assert_eq!((row.version, row.created, row.changed), (2, 1, 1_002));
    case.apply(vec![AccessChange::new(AccessKind::Credential, "ann", None)]);
    case.apply(vec![put(AccessKind::Credential, "ann", "3")]);
    assert_eq!(case.table.credential("ann").expect("it is there").created, 4);
}

#[test]
fn the_last_administrator_stays() {
    let mut case = Case::default();
    let admin =
        |name: &str, role: &str| put(AccessKind::Administrator, name, &format!("{{\"role\":\"{role}\"}}"));
    let remove = |name: &str| AccessChange::new(AccessKind::Administrator, name, None);
    assert_eq!(case.apply(vec![admin("eve", "viewer")]), AccessOutcome::Applied(1));
    assert_eq!(case.apply(vec![remove("eve")]), AccessOutcome::Applied(2));
    case.apply(vec![admin("ann", "admin"), admin("bob", "admin")]);
    assert_eq!(case.apply(vec![remove("ann"), remove("bob")]), AccessOutcome::LastAdministrator);
    assert_eq!(case.apply(vec![remove("ann")]), AccessOutcome::Applied(5));
    assert_eq!(case.apply(vec![remove("bob")]), AccessOutcome::LastAdministrator);
    assert_eq!(case.apply(vec![admin("bob", "viewer")]), AccessOutcome::LastAdministrator);
    assert_eq!(case.apply(vec![admin("bob", "viewer"), admin("cid", "admin")]), AccessOutcome::Applied(8));
}

#[test]
fn a_kind_has_a_bound_and_the_oldest_login_gives_way() {
    let mut case = Case::default();
    let many = |kind, count: usize| (0..count).map(|n| put(kind, &format!("{n:04}"), "")).collect();
    assert_eq!(case.apply(many(AccessKind::Provider, 17)), AccessOutcome::Full(AccessKind::Provider));
    assert_eq!(case.apply(many(AccessKind::Provider, 16)), AccessOutcome::Applied(2));
    assert_eq!(case.apply(many(AccessKind::Provider, 16)), AccessOutcome::Applied(3), "they are not new");
    for number in 0..1_001 {
        case.apply(vec![put(AccessKind::Login, &format!("{number:04}"), "")]);
    }
    assert_eq!(case.table.count(AccessKind::Login), 1_000);
    assert!(case.table.get(AccessKind::Login, "0000").is_none());
    assert!(case.table.get(AccessKind::Login, "1000").is_some());
}

#[test]
fn the_table_comes_back_from_its_rows_and_the_audit_names_no_secrets() {
    let mut case = Case::default();
    case.apply(vec![put(AccessKind::Credential, "ann", "secret"), put(AccessKind::Role, "r", "{}")]);
    case.apply(vec![AccessChange::new(AccessKind::Role, "r", None)]);
    for _ in 0..AUDIT_MAX {
        case.apply(vec![put(AccessKind::Credential, "bob", "secret")]);
    }
    let again = case.reloaded();
    let all = |table: &AccessTable| {
        let rows = table.credentials_from(Bound::Unbounded);
        rows.map(|(name, row)| (name.to_owned(), row)).collect::<Vec<_>>()
    };
    assert_eq!(all(&again), all(&case.table));
    assert_eq!(again.count(AccessKind::Role), 0);
    assert_eq!(again.audit, case.table.audit);
    assert_eq!(again.audit.len(), AUDIT_MAX);
    let (version, newest) = again.audit(u64::MAX).next().expect("there are some");
    assert_eq!((version, newest.stamp), (case.version, 1_000 + case.version));
    assert!(!format!("{:?}", again.audit).contains("secret"));
    assert!(!AccessTable::default().load(&[ROW, 99, b'a'], &[]), "a kind of a later version");
}

#[test]
fn records_of_actions_push_out_no_records_of_changes() {
    let mut table = AccessTable::default();
    for version in 1..=AUDIT_MAX as u64 + 9 {
        let actions = Vec::from_iter((version > 1).then(|| AuditedAction::new("publish", "t", None)));
        let op = AccessOp { actions, ..op(Vec::new()) };
        table.apply(OperationTime { version, stamp: version }, &op, &mut Changes::default());
    }
    let oldest: Vec<u64> = table.audit(11).map(|(version, _)| version).collect();
    assert_eq!(oldest, [10, 1]);
}

#[test]
fn records_of_actions_push_out_no_backlog_that_was_given_up() {
    let mut table = AccessTable::default();
    for version in 1..=AUDIT_MAX as u64 + 9 {
        let kinds: &[&str] = if version == 1 { &["integration", BACKLOG_GIVEN_UP] } else { &["publish"] };
        let actions = kinds.iter().map(|kind| AuditedAction::new(kind, "t", None)).collect();
        let op = AccessOp { actions, ..op(Vec::new()) };
        table.apply(OperationTime { version, stamp: version }, &op, &mut Changes::default());
    }
    assert_eq!(table.audit(10).map(|(version, _)| version).collect::<Vec<_>>(), [1]);
}
