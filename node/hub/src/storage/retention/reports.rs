//! Floors at the leader of a session group. It searches its sessions in steps, when a leader of partitions asks.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_log::{GroupId, Index, Term};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::housekeeping;
use holdfast_node_channel::kept_history::{Keeper, KeeperKind};
use holdfast_node_state::session::{FloorSearch, OldestReplay};
use holdfast_node_time::{Now, millis};

use super::absence::forgotten_before;
use super::consumer_groups::limited_floors;
use crate::Hub;
use crate::groups::table::Groups;
use crate::integrations::LimitedFloor;
use crate::peers::leader_queries::{LeaderQuery, QueryOrigin};

/// Positions that are searched in one turn, so that the search delays nothing else. A filter with wildcards has one in
/// every partition.
const SEARCHED_MAX: usize = 2_048;
/// Time for which the result of a search answers all nodes.
const REUSE_MAX: Duration = Duration::from_secs(5);
/// The same if the group has applied no entry since. Only the absences grow meanwhile.
const UNCHANGED_REUSE_MAX: Duration = Duration::from_secs(120);
/// Time from an election to the first search. Proposals that have waited for a leader are committed meanwhile.
const FIRST_SEARCH_DELAY: Duration = Duration::from_secs(2);

/// Asks a session group for the lowest offsets that it needs.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ReadFloors {
    /// Numbers of the partitions that the sender leads.
    #[prost(uint32, repeated, tag = "1")]
    pub(super) partitions: Vec<u32>,
}

/// Answer to [`ReadFloors`]. Releases up to 0.6.0 use tag 4.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct FloorReport {
    /// Time since the search began, ms. `None`: it is not finished, and the sender asks again.
    #[prost(uint64, optional, tag = "1")]
    pub(super) age: Option<u64>,
    /// Floor of sessions, integrations and shared subscriptions, by the number of the partition.
    #[prost(btree_map = "uint32, uint64", tag = "2")]
    pub(super) floors: BTreeMap<u32, u64>,
    /// Floors of the readers of whole ranges: consumer groups, replays and some integrations.
    #[prost(message, repeated, tag = "3")]
    pub(super) integrations: Vec<LimitedFloor>,
    /// `u64::MAX` for each partition. Only 0.7.0 reads it, and would otherwise take `floors` for replays of the log.
    #[prost(btree_map = "uint32, uint64", tag = "5")]
    pub(super) replays: BTreeMap<u32, u64>,
    /// The applied index of the group. While it stays, so do the claims.
    #[prost(uint64, tag = "6")]
    pub(super) applied: u64,
}

impl LeaderQuery for ReadFloors {
    const KIND: u32 = 90;
    type Answer = FloorReport;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> FloorReport {
        let now = hub.clock.now();
        let forgotten_before = forgotten_before(hub);
        let groups = &hub.groups;
        if !groups.is_session_group(origin.group) || groups.machines.sessions_of(origin.group).is_frozen() {
            return FloorReport::default();
        }
        let Some((began_at, all)) =
            hub.maintenance.retention.searches.result(origin.group, now, forgotten_before, groups)
        else {
            return FloorReport::default();
        };
        let mut floors: BTreeMap<_, _> = self
            .partitions
            .iter()
            .filter_map(|number| Some((*number, all.get(*number as usize)?.all)))
            .collect();
        let of_integrations = hub.integrations.floors(origin.group, forgotten_before, now.group, groups);
        for (number, claimed) in of_integrations.claimed {
            floors.entry(number).and_modify(|floor| *floor = claimed.min(*floor));
        }
        let mut integrations = of_integrations.ranges;
        if !Fault::FloorIgnoresGroup.is_in(groups.fault) {
            let stored = &groups.machines.sessions_of(origin.group).consumer_groups;
            integrations.extend(limited_floors(stored, &hub.integrations.views, now.group));
        }
        integrations.retain(|one| floors.contains_key(&one.partition));
        for number in floors.keys() {
            integrations.extend(
                all[*number as usize].replays.iter().flatten().map(|replay| replay_floor(*number, replay)),
            );
        }
        FloorReport {
            replays: floors.keys().map(|number| (*number, u64::MAX)).collect(),
            applied: groups.applied(origin.group).get(),
            age: Some(millis(now.monotonic.saturating_sub(began_at)) + 1),
            floors,
            integrations,
        }
    }
}

/// The floor of a replay: the leader of the partition finds the offset of its time.
fn replay_floor(partition: u32, replay: &OldestReplay) -> LimitedFloor {
    let keeper = Keeper::named(KeeperKind::Replay, &replay.client_id);
    LimitedFloor {
        partition,
        floor: 0,
        older_than: replay.time,
        bytes_max: u64::MAX,
        keeper,
        view: None,
        is_forgotten: replay.is_forgotten,
    }
}

/// The searches of the session groups that this node leads.
#[derive(Debug, Default)]
pub(super) struct FloorSearches {
    groups: BTreeMap<GroupId, GroupSearch>,
}

/// A search counts only in its term. The ReadIndex of a later query then proves that it has seen the current state.
#[derive(Debug)]
struct GroupSearch {
    term: Term,
    /// The applied index when the last search began.
    applied: Index,
    stage: SearchStage,
}

/// The result of a search for one partition.
#[derive(Debug)]
struct SearchedFloor {
    all: u64,
    replays: [Option<OldestReplay>; 2],
}

#[derive(Debug)]
enum SearchStage {
    Elected { at: Duration },
    Running { began_at: Duration, search: FloorSearch },
    Done { began_at: Duration, ended_at: Duration, floors: Vec<SearchedFloor> },
}

impl FloorSearches {
    /// Notes which session groups this node leads.
    pub(super) fn follow_leaders(&mut self, now: Duration, groups: &Groups) {
        self.groups.retain(|group, one| groups.leaders.leads_in(*group) == Some(one.term));
        for (group, term) in groups.led().filter(|(group, _)| groups.is_session_group(*group)) {
            self.groups.entry(group).or_insert(GroupSearch {
                term,
                applied: Index::default(),
                stage: SearchStage::Elected { at: now },
            });
        }
    }

    /// Start time and floors of a recent search. Without one it begins a search.
    fn result(
        &mut self,
        group: GroupId,
        now: Now,
        forgotten_before: u64,
        groups: &Groups,
    ) -> Option<(Duration, &[SearchedFloor])> {
        let one =
            self.groups.get_mut(&group).filter(|one| groups.leaders.leads_in(group) == Some(one.term))?;
        let is_unchanged = one.applied == groups.applied(group);
        let due_at = match one.stage {
            SearchStage::Elected { at } => at + FIRST_SEARCH_DELAY,
            SearchStage::Running { .. } => return None,
            SearchStage::Done { ended_at, .. } if is_unchanged => ended_at + UNCHANGED_REUSE_MAX,
            SearchStage::Done { ended_at, .. } => ended_at + housekeeping::period(REUSE_MAX),
        };
        if now.monotonic >= due_at {
            let mut search = FloorSearch::new(vec![u64::MAX; usize::from(groups.route.partitions())]);
            search.forgotten_before = forgotten_before;
            search.ignores_resumed = Fault::FloorIgnoresResumed.is_in(groups.fault);
            if Fault::FloorIgnoresSession.is_in(groups.fault) {
                search.ignore_sessions_since(now.group.saturating_sub(60_000));
            }
            one.applied = groups.applied(group);
            one.stage = SearchStage::Running { began_at: now.monotonic, search };
        }
        let SearchStage::Done { began_at, floors, .. } = &one.stage else { return None };
        // A search of an unchanged group would find the same now.
        Some((if is_unchanged { now.monotonic } else { *began_at }, floors))
    }

    /// Continues the oldest search, so that none waits for ever. Returns whether there was one.
    pub(super) fn step(&mut self, now: Duration, groups: &Groups) -> bool {
        let running = self.groups.iter_mut().filter_map(|(group, one)| match one.stage {
            SearchStage::Running { began_at, .. } if groups.leads(*group) => Some((began_at, *group, one)),
            _ => None,
        });
        let Some((began_at, group, one)) = running.min_by_key(|(began_at, ..)| *began_at) else {
            return false;
        };
        if let SearchStage::Running { search, .. } = &mut one.stage
            && let Some(floors) = search
                .step(groups.machines.sessions_of(group), groups.route, SEARCHED_MAX)
                .map(<[u64]>::to_vec)
        {
            let replays = std::mem::take(&mut search.replays);
            let floors = floors.into_iter().zip(replays).map(|(all, replays)| SearchedFloor { all, replays });
            one.stage = SearchStage::Done { began_at, ended_at: now, floors: floors.collect() };
        }
        true
    }
}
