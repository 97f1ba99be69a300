//! A node's view of credentials against a leader whose answers come late or never.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_base::routing::hash;
use holdfast_node_channel::{ConnectionKey, ReplyTo};
use holdfast_node_state::access::{AccessChange, AccessKind, AccessOp, AccessTable, OperationTime};
use holdfast_node_state::changes::Changes;

use super::cache::{BYTES_MAX, CredentialCache};
use super::queries::{CredentialChanges, CredentialRow, QUERY_TIMEOUT};
use super::view::{CredentialView, Replicas, ViewAction};

const LEASE: Duration = Duration::from_secs(6);
const SECOND: Duration = Duration::from_secs(1);
const A: GroupId = GroupId::new(1);
const B: GroupId = GroupId::new(2);

type Tables = BTreeMap<GroupId, AccessTable>;

impl Replicas for Tables {
    fn table(&self, group: GroupId) -> Option<&AccessTable> {
        self.get(&group)
    }
}

fn group_of(name: &str) -> GroupId {
    if name.starts_with('a') { A } else { B }
}

/// Stores or deletes a user. Returns the version.
fn write(tables: &mut Tables, user: &str, exists: bool) -> u64 {
    let table = tables.entry(group_of(user)).or_default();
    let change = AccessChange::new(AccessKind::Credential, format!("{user}\0"), exists.then(|| "{}".into()));
    let at = OperationTime { version: table.credentials_version() + 3, stamp: 0 };
    table.apply(at, &AccessOp { changes: vec![change], ..AccessOp::default() }, &mut Changes::default());
    at.version
}

#[derive(Default)]
struct World {
    view: CredentialView,
    leaders: Tables,
    local: Tables,
    now: Duration,
    /// Answers that the leaders have sent, and that have not arrived.
    answers: BTreeMap<GroupId, CredentialChanges>,
    /// Row name and version of the credential of each connected client.
    clients: Vec<(String, u64)>,
    unavailable: usize,
}

impl World {
    fn new() -> Self {
        let mut world = Self { view: CredentialView::new(LEASE), ..Self::default() };
        write(&mut world.leaders, "ann", true);
        write(&mut world.leaders, "bob", true);
        world
    }

    fn with_ann() -> Self {
        let mut world = Self::new();
        world.connect(&["ann"]);
        world.deliver(A);
        assert_eq!((world.clients.len(), world.answers.len()), (1, 0));
        world
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        for action in self.view.advance(self.now, true) {
            match action {
                ViewAction::Ask(group, query) => {
                    assert!(self.answers.insert(group, query.read(&self.leaders[&group])).is_none());
                }
                ViewAction::Found(_, None) => self.unavailable += 1,
                ViewAction::Found(_, Some(found)) => {
                    self.clients.extend(found.iter().map(|one| (one.id.row_name(), one.version)))
                }
                ViewAction::Replaced(row) => {
                    self.clients.retain(|(name, version)| *name != row.name || *version == row.version)
                }
                ViewAction::Stale(groups) => {
                    self.clients.retain(|(name, _)| !groups.contains(&group_of(name)))
                }
            }
        }
    }

    fn connect(&mut self, users: &[&str]) {
        let from = ReplyTo { worker: 0, connection: ConnectionKey::from_number(1), tag: 0 };
        let keys = users.iter().map(|user| (group_of(user), format!("{user}\0"))).collect();
        self.view.look_up(from, keys, self.now, &self.local);
        self.pass(Duration::ZERO);
    }

    fn deliver(&mut self, group: GroupId) {
        self.view.answered(group, self.answers.remove(&group), self.now, &self.local);
        self.pass(Duration::ZERO);
    }

    /// Changes a user as an operator does, who tells the node.
    fn change(&mut self, user: &str, exists: bool) -> u64 {
        let version = write(&mut self.leaders, user, exists);
        self.view.changed(group_of(user), version);
        self.pass(Duration::ZERO);
        version
    }
}

#[test]
fn a_new_client_costs_one_hop_and_a_known_one_none() {
    let mut world = World::new();
    world.connect(&["ann", "ben"]);
    assert_eq!(world.answers.len(), 2, "both leaders are asked at once");
    world.deliver(A);
    world.deliver(B);
    world.change("bob", false);
    world.deliver(B);
    world.connect(&["ann", "ben"]);
    assert_eq!((world.clients.len(), world.answers.len()), (2, 0));
    world.change("ben", true);
    world.deliver(B);
    world.connect(&["ben"]);
    world.deliver(B);
    assert_eq!(world.clients.len(), 3, "its absence is forgotten");
}

#[test]
fn a_local_replica_is_read_only_while_it_has_the_known_version() {
    let mut world = World::new();
    write(&mut world.local, "ann", true);
    world.connect(&["amy"]);
    world.deliver(A);
    world.connect(&["ann"]);
    assert_eq!((world.clients.len(), world.answers.len()), (1, 0));
    world.change("ann", false);
    world.deliver(A);
    world.connect(&["ann"]);
    world.deliver(A);
    assert!(world.clients.is_empty());
}

#[test]
fn a_withdrawal_is_not_confirmed_while_an_older_answer_is_under_way() {
    let mut world = World::new();
    world.connect(&["ann"]);
    let version = world.change("ann", false);
    for _ in 0..2 {
        assert!(!world.view.knows(A, version));
        world.deliver(A);
    }
    assert!(world.view.knows(A, version) && world.clients.is_empty());
}

#[test]
fn a_credential_that_is_withdrawn_while_another_group_is_asked_is_not_handed_out() {
    let mut world = World::with_ann();
    world.connect(&["ann", "ben"]);
    world.deliver(A);
    world.change("ann", false);
    [A, B, A].into_iter().for_each(|group| world.deliver(group));
    assert_eq!((world.clients.len(), world.answers.len()), (0, 0));
}

#[test]
fn without_answers_clients_are_disconnected_and_refused_and_a_late_answer_admits_nobody() {
    let mut world = World::with_ann();
    world.pass(SECOND);
    world.pass(SECOND * 4);
    assert_eq!(world.clients.len(), 1);
    world.pass(SECOND / 2);
    world.connect(&["ann"]);
    world.pass(QUERY_TIMEOUT);
    assert_eq!((world.clients.len(), world.unavailable), (0, 1));
    world.connect(&["ann"]);
    world.deliver(A);
    assert!(world.clients.is_empty());
    world.deliver(A);
    assert_eq!(world.clients.len(), 1);
}

#[test]
fn look_ups_that_have_ended_delay_no_later_one() {
    let mut world = World::new();
    (0..1_000).for_each(|_| world.connect(&["amy"]));
    world.pass(QUERY_TIMEOUT);
    world.connect(&["ann"]);
    world.deliver(A);
    world.deliver(A);
    assert_eq!((world.clients.len(), world.unavailable), (1, 1_000));
}

#[test]
fn a_new_leader_that_has_lost_missed_changes_ends_the_clients_of_its_group() {
    for (version, clients) in [(3_u64, 1), (6, 0)] {
        let mut world = World::with_ann();
        let mut restarted = AccessTable::default();
        assert!(restarted.load(&[&b"j"[..], &version.to_be_bytes()].concat(), &[]));
        world.leaders.insert(A, restarted);
        world.pass(SECOND);
        world.deliver(A);
        assert_eq!(world.clients.len(), clients);
    }
}

#[test]
fn a_large_import_comes_in_pages_and_ends_only_the_clients_that_it_concerns() {
    let mut world = World::with_ann();
    write(&mut world.leaders, "amy", true);
    world.connect(&["amy", "abe"]);
    world.deliver(A);
    write(&mut world.leaders, "abe", true);
    for number in 0..2_400 {
        write(&mut world.leaders, &format!("a{:0300}", number / 2), true);
    }
    let version = world.change("ann", false);
    for _ in 0..2 {
        assert!(!world.view.knows(A, version));
        world.deliver(A);
    }
    world.connect(&["abe"]);
    world.deliver(A);
    assert_eq!(world.clients, [("amy\0".to_owned(), 6), ("abe\0".to_owned(), 9)]);
}

#[test]
fn no_credential_is_used_after_its_change_is_confirmed_or_a_lease_old() {
    const USERS: [&str; 4] = ["ann", "amy", "bob", "ben"];
    let mut served = 0;
    for seed in 0..200_u64 {
        let mut world = World::new();
        // Each change with the time from which it has to be in force.
        let mut changes: Vec<(&str, u64, Duration)> = Vec::new();
        for step in 0..200 {
            let [action, one, other, ..] = hash(&(seed << 32 | step).to_le_bytes()).to_le_bytes();
            let (user, exists) = (USERS[usize::from(one % 4)], other % 3 > 0);
            match action % 16 {
                0..4 => world.connect(&[user, USERS[usize::from(other % 4)]]),
                4..11 => world.deliver(group_of(user)),
                11 => changes.push((user, world.change(user, exists), world.now + LEASE)),
                12 => changes.push((user, write(&mut world.leaders, user, exists), world.now + LEASE)),
                13 => drop(world.answers.remove(&group_of(user))),
                _ => world.pass(SECOND * u32::from(other) / 80),
            }
            for (user, version, due) in &mut changes {
                if world.view.knows(group_of(user), *version) {
                    *due = Duration::ZERO;
                }
                let is_used =
                    world.clients.iter().any(|(name, used)| name.starts_with(*user) && *used < *version);
                assert!(!is_used || world.now < *due, "seed {seed}, step {step}");
            }
        }
        served += world.clients.len();
    }
    assert!(served > 200, "{served}");
}

#[test]
fn a_full_cache_keeps_the_rows_that_are_used() {
    let mut cache = CredentialCache::default();
    let key = |number: usize| (A, number.to_string());
    for number in 0..20 {
        let document = Some(" ".repeat(BYTES_MAX / 16));
        cache.insert(A, CredentialRow { name: number.to_string(), document, ..CredentialRow::default() });
        assert!(cache.get(&key(0)).is_some());
    }
    assert_eq!((0..20).filter(|number| cache.get(&key(*number)).is_some()).count(), 15);
}
