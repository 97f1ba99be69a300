//! A coordinator's copy of its consumer groups, with the rows that it has still to write.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_node_api::kafka::{ConsumerGroup, ConsumerGroupMember, ViewLag};
use holdfast_node_channel::view::Views;
use holdfast_node_state::session::consumer_groups::{GroupRow, MemberRow, RowChange, StoredGroup};

use super::call::{Caller, Commits, GroupCount, ViewCommits};
use super::membership::Membership;
use super::offsets::Offsets;
use crate::wire::{CommittedOffset, Decoder, ErrorCode};

const GROUPS_MAX: usize = 1_000;
const USER_GROUPS_MAX: usize = 100;
/// Time for which a group without members is kept, at least. Unit: ms.
const IDLE_LIFE: u64 = 7 * 24 * 3_600_000;

/// The same for one without offsets. Many tools make up a group for each run.
const UNUSED_LIFE: u64 = 600_000;

#[derive(Default)]
pub(super) struct Group {
    pub(super) row: GroupRow,
    pub(super) members: Membership,
    pub(super) offsets: BTreeMap<String, Offsets>,
    /// The views whose rows have changed. `None`: the row of the group.
    pub(super) changed: BTreeSet<Option<String>>,
}

impl Group {
    pub(super) fn is_readable_by(&self, caller: &Caller) -> bool {
        caller.reads_all_groups || self.is_open_to(caller)
    }

    fn is_open_to(&self, caller: &Caller) -> bool {
        caller.subject.is_none() || self.row.owner.is_none() || self.row.owner == caller.subject
    }

    /// Gives the group to a user, or with an operator to nobody.
    pub(super) fn set_owner(&mut self, caller: &Caller) {
        if self.row.owner != caller.subject {
            (self.row.owner, self.row.user) = (caller.subject.clone(), caller.user.clone());
            self.changed.insert(None);
        }
    }

    pub(super) fn commits(&self) -> Commits {
        let of_view = |offsets: &Offsets| {
            let committed =
                (0..).zip(&offsets.row.partitions).filter(|(_, position)| position.committed.is_some());
            let partitions = committed.map(|(number, position)| {
                (number, CommittedOffset { offset: position.committed, metadata: position.metadata.clone() })
            });
            ViewCommits { created: offsets.row.view_created, partitions: partitions.collect() }
        };
        self.offsets.iter().map(|(name, offsets)| (name.clone(), of_view(offsets))).collect()
    }

    /// `now` is group time, ms.
    pub(super) fn lags(&self, views: &Views, is_detailed: bool, now: u64) -> Vec<ViewLag> {
        let lags = self.offsets.iter().filter_map(|(name, offsets)| {
            let view = views.get(name).filter(|view| view.created == offsets.row.view_created)?;
            Some(offsets.lag(name, view, is_detailed, now))
        });
        lags.collect()
    }

    pub(super) fn status(
        &self,
        id: &str,
        coordinator: u64,
        views: Vec<ViewLag>,
        is_detailed: bool,
    ) -> ConsumerGroup {
        let generation = self.members.generation(is_detailed);
        ConsumerGroup {
            // The admin API counts them in the log.
            waiting: 0,
            waiting_is_more: true,
            id: id.to_owned(),
            user: self.row.user.clone(),
            state: self.members.state(),
            coordinator,
            generation: generation.number,
            protocol_type: generation.protocol_type,
            protocol: generation.protocol,
            member_count: self.members.count(),
            members: generation.members.into_iter().map(member_status).collect(),
            behind: views.iter().map(|lag| lag.behind).sum(),
            bytes: views.iter().map(|lag| lag.bytes).sum(),
            age_seconds: views.iter().map(|lag| lag.age_seconds).max().unwrap_or(0),
            lost: views.iter().map(|lag| lag.lost).sum(),
            views,
        }
    }

    fn is_abandoned(&self, views: &Views, now: u64) -> bool {
        let active_at =
            self.offsets.values().map(|offsets| offsets.row.committed_at).fold(self.row.active_at, u64::max);
        let life = self
            .offsets
            .keys()
            .map(|name| views.get(name).map_or(u64::MAX, |view| view.backlog_ms))
            .max()
            .map_or(UNUSED_LIFE, |longest| longest.max(IDLE_LIFE));
        self.members.next_deadline().is_none()
            && self.members.unstored.is_none()
            && now.saturating_sub(active_at) > life
    }
}

fn member_status(
    MemberRow { id, instance, client_id, address, assignment, .. }: MemberRow,
) -> ConsumerGroupMember {
    // The assignment of a consumer is a version, then its partitions.
    let topics = Decoder::new(assignment.get(2..).unwrap_or_default()).topics(|_| Ok(())).unwrap_or_default();
    let partitions =
        topics.into_iter().map(|(view, partitions)| (view, partitions.into_keys().collect())).collect();
    ConsumerGroupMember { id, instance_id: instance, client_id, address, partitions }
}

#[derive(Default)]
pub(super) struct GroupTable {
    pub(super) groups: BTreeMap<String, Group>,
    /// Groups whose rows have to be removed.
    removed: Vec<String>,
}

impl GroupTable {
    /// `now` is monotonic, ms.
    pub(super) fn load(stored: BTreeMap<String, StoredGroup>, now: u64) -> Self {
        let groups = stored.into_iter().map(|(id, StoredGroup { row, offsets })| {
            let offsets = offsets.into_iter().map(|(view, row)| (view, Offsets::load(row))).collect();
            (
                id,
                Group {
                    members: Membership::load(row.generation.clone(), now),
                    row,
                    offsets,
                    changed: BTreeSet::new(),
                },
            )
        });
        Self { groups: groups.collect(), removed: Vec::new() }
    }

    /// Removes the members from before a restore or a recovery at this group time, ms. They join again, and read from the stored
    /// offsets. Their own positions may be of another history of the log.
    pub(super) fn remove_members_before(&mut self, recovered_at: u64) {
        let is_outdated =
            |group: &&mut Group| group.row.active_at < recovered_at && group.members.count() > 0;
        for group in self.groups.values_mut().filter(is_outdated) {
            let generation = group.members.generation(false);
            group.members = Membership::load(generation.clone(), 0);
            group.members.unstored = Some(generation);
        }
    }

    pub(super) fn readable(&self, id: &str, caller: &Caller) -> Result<&Group, ErrorCode> {
        let group = self.groups.get(id).ok_or(ErrorCode::GroupIdNotFound)?;
        if group.is_readable_by(caller) { Ok(group) } else { Err(ErrorCode::GroupAuthorizationFailed) }
    }

    pub(super) fn owned(&mut self, id: &str, caller: &Caller) -> Result<&mut Group, ErrorCode> {
        let group = self.groups.get_mut(id).ok_or(ErrorCode::GroupIdNotFound)?;
        if group.is_open_to(caller) { Ok(group) } else { Err(ErrorCode::GroupAuthorizationFailed) }
    }

    pub(super) fn count(&self, caller: &Caller) -> GroupCount {
        GroupCount {
            all: self.groups.len(),
            owned: self.groups.values().filter(|group| group.row.owner == caller.subject).count(),
        }
    }

    /// Creates a group if there is none. `elsewhere`: the groups of the other coordinators. `now` is group time, ms.
    pub(super) fn create(
        &mut self,
        id: &str,
        caller: &Caller,
        elsewhere: GroupCount,
        now: u64,
    ) -> Result<(), ErrorCode> {
        if !self.groups.contains_key(id) {
            let GroupCount { all, owned } = self.count(caller) + elsewhere;
            if all >= GROUPS_MAX || owned >= USER_GROUPS_MAX {
                return Err(ErrorCode::PolicyViolation);
            }
            let group = self.groups.entry(id.to_owned()).or_default();
            group.row.active_at = now;
            group.set_owner(caller);
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, id: &str) {
        self.removed.extend(self.groups.remove_entry(id).map(|(id, _)| id));
    }

    /// Removes abandoned groups, and the offsets of views that were removed up to `version`. `now` is group time, ms.
    pub(super) fn clean_up(&mut self, views: &Views, version: u64, now: u64) {
        for group in self.groups.values_mut() {
            let ended = group.offsets.extract_if(.., |name, Offsets { row, .. }| {
                row.view_created <= version
                    && views.get(name).is_none_or(|view| view.created != row.view_created)
            });
            group.changed.extend(ended.map(|(name, _)| Some(name)));
        }
        self.removed
            .extend(self.groups.extract_if(.., |_, group| group.is_abandoned(views, now)).map(|(id, _)| id));
    }

    /// The rows that have changed since the last call. `now` is group time, ms.
    pub(super) fn take_changes(&mut self, now: u64) -> Vec<RowChange> {
        let mut changes: Vec<_> =
            self.removed.drain(..).map(|group| RowChange { group, ..RowChange::default() }).collect();
        for (id, group) in &mut self.groups {
            if let Some(generation) = group.members.unstored.take() {
                (group.row.generation, group.row.active_at) = (generation, now);
                group.changed.insert(None);
            }
            changes.extend(std::mem::take(&mut group.changed).into_iter().map(|view| RowChange {
                group: id.clone(),
                row: view.is_none().then(|| group.row.clone()),
                offsets:
                    view.as_ref().and_then(|view| group.offsets.get(view)).map(|offsets| offsets.row.clone()),
                view,
            }));
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_channel::view::View;

    use super::*;

    fn table_with_offsets() -> GroupTable {
        let (mut table, caller) =
            (GroupTable::default(), Caller { subject: Some("ann".into()), ..Caller::default() });
        table.create("g", &caller, GroupCount::default(), 0).unwrap();
        table.owned("g", &caller).unwrap().offsets.insert("v".into(), Offsets::new(5, [0].into_iter()));
        table.take_changes(0);
        table
    }

    fn views(created: u64, age: &str) -> Views {
        let document =
            serde_json::from_value(serde_json::json!({ "topics": ["#"], "backlog_age": age })).unwrap();
        [("v".into(), View::new("v", document, created).unwrap().into())].into()
    }

    #[test]
    fn an_idle_group_lasts_a_week_or_as_long_as_its_backlog_may() {
        for (age, life) in [("1h", IDLE_LIFE), ("14d", 2 * IDLE_LIFE)] {
            let mut table = table_with_offsets();
            table.clean_up(&views(5, age), 5, life);
            assert_eq!(table.take_changes(0), []);
            table.clean_up(&views(5, age), 5, life + 1);
            assert_eq!(table.take_changes(0), [RowChange { group: "g".into(), ..RowChange::default() }]);
        }
    }

    #[test]
    fn offsets_end_with_their_view_but_not_before_the_node_has_heard_of_it() {
        let mut table = table_with_offsets();
        table.clean_up(&Views::new(), 4, 0);
        assert_eq!(table.take_changes(0), []);
        table.clean_up(&views(9, "7d"), 9, 0);
        assert_eq!(
            table.take_changes(0),
            [RowChange { group: "g".into(), view: Some("v".into()), ..RowChange::default() }]
        );
    }
}
