//! The limit of the number of sessions in the cluster, `mqtt.sessions_max`.
//!
//! Far below the limit a recent total decides. Near it, new clients wait while the leaders of all session groups count.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_node_base::metrics::Limited;
use holdfast_node_state::session::op::Attach;

use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries::{self, LeaderQuery, QueryOrigin};

/// Sessions that a total of local replicas may lack.
const LOCAL_MARGIN: u64 = 1_000;
/// Sessions that a total from the statuses of the nodes may lack: it is a second old.
const REPORTED_MARGIN: u64 = 100_000;
/// Time after which the recent total decides, because a leader has not answered.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);
/// Two counts are a tick apart for each such number of session groups, so that refused clients cause a bounded load.
const GROUPS_PER_TICK: u16 = 100;
/// Time after which a CONNECT that was not committed counts no longer.
const ADMITTED_MAX: Duration = Duration::from_secs(10);

/// Gets the CONNECT back if it is admitted.
type Continuation = Box<dyn FnOnce(&mut Hub, Option<Attach>) + Send>;

/// Clients without a session that connect.
#[derive(Default)]
pub(crate) struct NewSessions {
    /// Client ids whose CONNECT is admitted and not committed yet, with the time. They count as sessions.
    admitted: BTreeMap<String, Duration>,
    /// The same for the quotas of roles, each with its subject.
    admitted_by_quota: BTreeMap<String, (String, Duration)>,
    /// CONNECTs that wait for the next count.
    waiting: Vec<(Attach, Continuation)>,
    is_counting: bool,
    count_at: Duration,
}

impl NewSessions {
    /// The CONNECT of a client is committed.
    pub(crate) fn committed(&mut self, client_id: &str) {
        self.admitted.remove(client_id);
        self.admitted_by_quota.remove(client_id);
    }

    /// Counts a new session for its user until it is committed.
    pub(super) fn admit_for_user(&mut self, attach: &Attach, now: Duration) {
        self.admitted_by_quota.insert(attach.client_id.clone(), (attach.username.clone(), now));
    }

    /// The client ids that are counted like this for a subject.
    pub(super) fn admitted_for(&self, subject: &str) -> impl Iterator<Item = &str> {
        self.admitted_by_quota
            .iter()
            .filter(move |(_, (user, _))| user == subject)
            .map(|(client_id, _)| &**client_id)
    }
}

/// Query for the number of sessions of a group, with those that its leader has admitted.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct CountSessions {}

impl LeaderQuery for CountSessions {
    const KIND: u32 = 104;
    const LINEARIZABLE: bool = false;
    type Answer = u64;

    fn answer(self, QueryOrigin { group, .. }: QueryOrigin, hub: &mut Hub) -> u64 {
        if !hub.groups.is_session_group(group) {
            return 0;
        }
        let admitted = hub.new_sessions.admitted.keys();
        let admitted = admitted.filter(|client_id| hub.groups.route.session_group(client_id) == group);
        (hub.groups.machines.sessions_of(group).len() + admitted.count()) as u64
    }
}

/// Admits a CONNECT if its client has a session, or the cluster has room for another one.
pub(crate) fn admit(
    hub: &mut Hub,
    attach: Attach,
    then: impl FnOnce(&mut Hub, Option<Attach>) + Send + 'static,
) {
    let at_most = |groups: &Groups| {
        local_total(groups)
            .map_or_else(|| reported_total(groups) + REPORTED_MARGIN, |total| total + LOCAL_MARGIN)
    };
    if try_admit(&mut hub.new_sessions, &hub.groups, hub.clock.monotonic(), &attach.client_id, at_most) {
        then(hub, Some(attach));
    } else {
        hub.new_sessions.waiting.push((attach, Box::new(then)));
    }
}

fn try_admit(
    new: &mut NewSessions,
    groups: &Groups,
    now: Duration,
    client_id: &str,
    total: impl FnOnce(&Groups) -> u64,
) -> bool {
    let admitted = &mut new.admitted;
    let Some(max) = groups.leaders.shared().limits().get().sessions_max.filter(|max| *max > 0) else {
        return true;
    };
    if groups.sessions(client_id).get(client_id).is_some() || admitted.contains_key(client_id) {
        return true;
    }
    let has_room = total(groups).saturating_add(admitted.len() as u64) < max;
    if has_room {
        admitted.insert(client_id.to_owned(), now);
    }
    has_room
}

/// Number of sessions. `None`: a session group is not local.
fn local_total(groups: &Groups) -> Option<u64> {
    let count = |group| groups.is_local(group).then(|| groups.machines.sessions_of(group).len() as u64);
    groups.route.all_session_groups().map(count).sum()
}

fn reported_total(groups: &Groups) -> u64 {
    let stored = groups.stored();
    stored.connected + stored.disconnected
}

/// Begins a count for the CONNECTs that wait, if it is time.
pub(crate) fn advance(hub: &mut Hub) {
    let (boot, route, new) = (hub.boot(), hub.groups.route, &mut hub.new_sessions);
    new.admitted_by_quota.retain(|_, (_, since)| hub.clock.monotonic() < *since + ADMITTED_MAX);
    if new.is_counting || new.waiting.is_empty() && new.admitted.is_empty() {
        return;
    }
    let now = hub.clock.monotonic();
    if now < new.count_at {
        return;
    }
    new.admitted.retain(|_, since| now < *since + ADMITTED_MAX);
    if new.waiting.is_empty() {
        return;
    }
    (new.is_counting, new.count_at) =
        (true, now + crate::TICK * u32::from(route.session_groups() / GROUPS_PER_TICK));
    let waiting = std::mem::take(&mut new.waiting);
    let queries = route.all_session_groups().map(|group| (group, CountSessions {})).collect();
    leader_queries::ask_all(hub, queries, COUNT_TIMEOUT, move |hub, counts| {
        if hub.boot() != boot {
            return;
        }
        hub.new_sessions.is_counting = false;
        let total =
            counts.map_or_else(|| reported_total(&hub.groups), |counts| counted_total(counts, &hub.groups));
        for (attach, then) in waiting {
            let is_admitted = try_admit(
                &mut hub.new_sessions,
                &hub.groups,
                hub.clock.monotonic(),
                &attach.client_id,
                |_| total,
            );
            if !is_admitted {
                Limited::Sessions.add();
            }
            then(hub, is_admitted.then_some(attach));
        }
    });
}

/// Adds the answers up. Groups that this node leads are counted now, so that each client that it has admitted counts once.
fn counted_total(counts: Vec<u64>, groups: &Groups) -> u64 {
    let count = |(group, answer)| {
        if groups.leads(group) { groups.machines.sessions_of(group).len() as u64 } else { answer }
    };
    groups.route.all_session_groups().zip(counts).map(count).fold(0, u64::saturating_add)
}
