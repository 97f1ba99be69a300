//! What one node knows of the credentials in the session groups. Pure: look-ups, answers and time in, actions out.
//!
//! Each group has at most one open query, which carries both look-ups and the question for changes. So no answer
//! overtakes a change.
//!
//! Invariant: a credential is handed out only with all changes up to the known version of its group. Each later change
//! follows it as an action, or the group becomes stale, within a lease less a tenth.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_access::FoundCredential;
use holdfast_node_channel::ReplyTo;
use holdfast_node_state::access::AccessTable;

use super::cache::{CredentialCache, RowKey};
use super::queries::{CredentialChanges, CredentialRow, FollowCredentials, QUERY_TIMEOUT};

/// Names of one query, at most.
const NAMES_MAX: usize = 256;
/// Bytes of names from which a query takes no more.
const NAMES_BYTES: usize = 64 * 1024;
/// Interval between two queries to a group, unless the lease is short.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The local replicas of session groups.
pub(super) trait Replicas {
    /// The rows of a group. `None`: it is not local.
    fn table(&self, group: GroupId) -> Option<&AccessTable>;
}

/// What the hub has to do, in this order.
#[derive(Debug)]
pub(super) enum ViewAction {
    /// Ask the leader of a group.
    Ask(GroupId, FollowCredentials),
    /// Answer a look-up. `None`: a leader has not answered in time.
    Found(ReplyTo, Option<Vec<FoundCredential>>),
    /// Let the clients of a credential follow its change.
    Replaced(CredentialRow),
    /// Disconnect all clients with a credential of these groups.
    Stale(Vec<GroupId>),
}

/// Credentials as one node knows them.
#[derive(Debug, Default)]
pub(crate) struct CredentialView {
    /// Age at which a group is stale.
    age_max: Duration,
    groups: BTreeMap<GroupId, FollowedGroup>,
    cache: CredentialCache,
    /// Look-ups that wait for leaders, by number, which is the order of their deadlines.
    lookups: BTreeMap<u64, Lookup>,
    last_lookup: u64,
    /// Groups to ask as soon as they have no open query.
    due: BTreeSet<GroupId>,
    /// All groups are asked at the same time, so that their queries share frames.
    poll_at: Duration,
    /// No group becomes stale before this time.
    check_at: Duration,
    actions: Vec<ViewAction>,
}

#[derive(Debug, Default)]
struct FollowedGroup {
    /// Version up to which all changes are known. `None`: no client uses a credential of the group.
    version: Option<u64>,
    /// All changes that were committed at this time are known.
    fresh_at: Duration,
    /// Highest version that is known to be committed.
    committed: u64,
    /// Start of the open query.
    asked_at: Option<Duration>,
    /// Names to read, with the number of their look-up.
    names: VecDeque<(u64, String)>,
    /// Number of the first names that are in the open query.
    names_asked: usize,
}

#[derive(Debug)]
struct Lookup {
    from: ReplyTo,
    keys: Vec<RowKey>,
    /// Number of rows that it waits for.
    missing: usize,
    deadline: Duration,
}

impl CredentialView {
    pub(crate) fn new(lease: Duration) -> Self {
        Self { age_max: lease * 9 / 10, ..Self::default() }
    }

    /// Whether no credential of the group that is older than `version` is in use or will be, once the actions so far are done.
    pub(crate) fn knows(&self, group: GroupId, version: u64) -> bool {
        let knows = |one: &FollowedGroup| one.version.map_or(one.asked_at.is_none(), |own| own >= version);
        self.groups.get(&group).is_none_or(knows)
    }

    /// Notes that a change is committed. The leader is asked for it at once.
    pub(super) fn changed(&mut self, group: GroupId, version: u64) {
        if !self.knows(group, version) {
            self.groups.entry(group).and_modify(|one| one.committed = one.committed.max(version));
            self.due.insert(group);
        }
    }

    /// Begins a look-up. It ends with [`ViewAction::Found`].
    pub(super) fn look_up(&mut self, from: ReplyTo, keys: Vec<RowKey>, now: Duration, local: &impl Replicas) {
        self.last_lookup += 1;
        let number = self.last_lookup;
        let mut lookup = Lookup { from, keys, missing: 0, deadline: now + QUERY_TIMEOUT };
        // Only here does a look-up wait for a change that is under way. Otherwise it would wait for the end of an import.
        let is_current = |(group, _): &RowKey| {
            self.groups.get(group).is_some_and(|one| one.version >= Some(one.committed))
        };
        if lookup.keys.iter().all(is_current) {
            return self.resolve(number, lookup, now, local);
        }
        lookup.missing = lookup.keys.len();
        lookup.keys.iter().for_each(|key| self.request(number, key));
        self.lookups.insert(number, lookup);
    }

    /// Answers a look-up, or requests the rows that are unknown. It keeps no row while it waits, because the row may change.
    fn resolve(&mut self, number: u64, mut lookup: Lookup, now: Duration, local: &impl Replicas) {
        let mut found = Vec::new();
        for key in &lookup.keys {
            if let Some(credential) = self.read(key, now, local) {
                found.extend(credential);
            } else {
                lookup.missing += 1;
                self.request(number, key);
            }
        }
        if lookup.missing == 0 {
            self.actions.push(ViewAction::Found(lookup.from, Some(found)));
        } else {
            self.lookups.insert(number, lookup);
        }
    }

    /// Reads a row from a local replica that has the known version, or from the cache. `None`: it is unknown.
    fn read(
        &mut self,
        key: &RowKey,
        now: Duration,
        local: &impl Replicas,
    ) -> Option<Option<FoundCredential>> {
        let (group, name) = key;
        let version = self.groups.get(group).filter(|one| now < one.fresh_at + self.age_max)?.version?;
        match local.table(*group).filter(|table| table.credentials_version() == version) {
            Some(table) => Some(table.credential(name).and_then(|row| CredentialRow::new(name, row).found())),
            None => self.cache.get(key).map(CredentialRow::found),
        }
    }

    fn request(&mut self, lookup: u64, (group, name): &RowKey) {
        self.groups.entry(*group).or_default().names.push_back((lookup, name.clone()));
        self.due.insert(*group);
    }

    /// Ends the open query of a group. `None`: no leader has answered.
    pub(super) fn answered(
        &mut self,
        group: GroupId,
        answer: Option<CredentialChanges>,
        now: Duration,
        local: &impl Replicas,
    ) {
        let Some(followed) = self.groups.get_mut(&group) else { return };
        let Some(asked_at) = followed.asked_at.take() else { return };
        let Some(answer) = answer else {
            followed.names.retain(|(number, _)| self.lookups.contains_key(number));
            self.due.insert(group);
            return;
        };
        if !answer.all_replaced && followed.version.is_some() {
            self.actions.push(ViewAction::Stale(vec![group]));
        }
        if !answer.all_replaced || !answer.all_created || followed.version.is_none() {
            self.cache.clear(group);
        }
        followed.version = Some(answer.through);
        if !answer.more {
            followed.fresh_at = asked_at;
        }
        self.check_at = self.check_at.min(followed.fresh_at + self.age_max);
        let waiting: Vec<u64> =
            followed.names.drain(..followed.names_asked).map(|(number, _)| number).collect();
        // Names may come faster than they are answered. Those of ended look-ups must not delay the others.
        while followed.names.front().is_some_and(|(number, _)| !self.lookups.contains_key(number)) {
            followed.names.pop_front();
        }
        if answer.more || !followed.names.is_empty() {
            self.due.insert(group);
        }
        for name in answer.replaced.iter().map(|row| row.name.clone()).chain(answer.created) {
            self.cache.remove(&(group, name));
        }
        self.actions.extend(answer.replaced.into_iter().map(ViewAction::Replaced));
        answer.rows.into_iter().for_each(|row| self.cache.insert(group, row));
        for number in waiting {
            let Some(mut lookup) = self.lookups.remove(&number) else { continue };
            lookup.missing -= 1;
            if lookup.missing == 0 {
                self.resolve(number, lookup, now, local);
            } else {
                self.lookups.insert(number, lookup);
            }
        }
    }

    /// Does what is due, and takes all actions. Groups become stale only with `may_miss_changes`.
    pub(super) fn advance(&mut self, now: Duration, may_miss_changes: bool) -> Vec<ViewAction> {
        while let Some(late) = self.lookups.first_entry().filter(|first| now >= first.get().deadline) {
            self.actions.push(ViewAction::Found(late.remove().from, None));
        }
        if may_miss_changes && now >= self.check_at {
            self.find_stale(now);
        }
        if now >= self.poll_at {
            self.poll_at = now + POLL_INTERVAL.min(self.age_max / 4);
            self.due.extend(self.groups.keys());
        }
        self.due.retain(|group| {
            let Some(followed) = self.groups.get_mut(group) else { return false };
            let is_open = followed.asked_at.is_some();
            if !is_open && (followed.version.is_some() || !followed.names.is_empty()) {
                self.actions.push(ViewAction::Ask(*group, followed.begin_query(now)));
            }
            is_open
        });
        std::mem::take(&mut self.actions)
    }

    fn find_stale(&mut self, now: Duration) {
        let mut stale = Vec::new();
        self.check_at = now + self.age_max;
        for (group, followed) in self.groups.iter_mut().filter(|(_, one)| one.version.is_some()) {
            let stale_at = followed.fresh_at + self.age_max;
            if now >= stale_at {
                followed.version = None;
                stale.push(*group);
            } else {
                self.check_at = self.check_at.min(stale_at);
            }
        }
        if !stale.is_empty() {
            self.actions.push(ViewAction::Stale(stale));
        }
    }
}

impl FollowedGroup {
    fn begin_query(&mut self, now: Duration) -> FollowCredentials {
        let (mut names, mut bytes) = (Vec::new(), 0);
        for (_, name) in self.names.iter().take(NAMES_MAX) {
            names.push(name.clone());
            bytes += name.len();
            if bytes >= NAMES_BYTES {
                break;
            }
        }
        (self.asked_at, self.names_asked) = (Some(now), names.len());
        FollowCredentials { after: self.version, names }
    }
}
