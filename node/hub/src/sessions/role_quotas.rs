//! The quotas of roles that concern several groups: the sessions of a user, and its retained messages.
//!
//! The leader of a session's group asks the other leaders. Several leaders that decide at the same moment may each fill the rest
//! of a quota. Without an answer the client is refused.

use std::sync::Arc;
use std::time::Duration;

use holdfast_codec::ReasonCode;
use holdfast_log::GroupId;
use holdfast_node_access::Quotas;
use holdfast_node_base::metrics::Limited;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::retained_usage::RetainedUsage;
use holdfast_node_channel::{Event, ReplyTo};
use holdfast_node_state::partition::OwnedRetained;
use holdfast_node_state::session::op::{Attach, AttachQuotas};

use super::session_limit::NewSessions;
use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries::{LeaderQueries, LeaderQuery, QueryOrigin, ask_all_until};

const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks what a subject has in a session group or partition.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ReadUsage {
    #[prost(string, tag = "1")]
    subject: String,
}

/// Answer to [`ReadUsage`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Usage {
    /// With the new sessions that are not committed yet.
    #[prost(uint64, tag = "1")]
    sessions: u64,
    #[prost(message, required, tag = "2")]
    retained: OwnedRetained,
}

impl LeaderQuery for ReadUsage {
    const KIND: u32 = 105;
    type Answer = Usage;

    fn answer(self, QueryOrigin { group, .. }: QueryOrigin, hub: &mut Hub) -> Usage {
        let partition = Partition::of_group(group)
            .and_then(|partition| hub.groups.machines.partitions.get(partition.index()));
        Usage {
            sessions: count_sessions(&self.subject, group, &hub.groups, &hub.new_sessions),
            retained: partition.map(|partition| partition.retained_of(&self.subject)).unwrap_or_default(),
        }
    }
}

fn count_sessions(subject: &str, group: GroupId, groups: &Groups, new: &NewSessions) -> u64 {
    if !groups.is_session_group(group) {
        return 0;
    }
    let admitted =
        new.admitted_for(subject).filter(|client_id| groups.route.session_group(client_id) == group);
    groups.machines.sessions_of(group).count_of(subject) + admitted.count() as u64
}

fn all_retained(answers: Vec<Usage>) -> OwnedRetained {
    let mut all = OwnedRetained::default();
    for Usage { retained, .. } in answers {
        all.topics.extend(retained.topics);
        all.delayed.extend(retained.delayed);
    }
    all
}

/// Lists the retained messages of a subject in all partitions. All connections that ask meanwhile share the list.
pub(crate) fn list_retained(
    queries: &mut LeaderQueries,
    route: Routing,
    now: Duration,
    subject: String,
    first: ReplyTo,
) {
    let waiting = queries.await_retained.entry(subject.clone()).or_default();
    waiting.push(first);
    if waiting.len() > 1 {
        return;
    }
    let parts = route
        .open_partitions()
        .map(|partition| (partition.group(), ReadUsage { subject: subject.clone() }))
        .collect();
    ask_all_until(&mut queries.sent, parts, now + QUERY_TIMEOUT, move |hub, answers| {
        let found = answers.map(all_retained).map(Arc::new);
        for ReplyTo { worker, connection, .. } in
            hub.peers.queries.await_retained.remove(&subject).unwrap_or_default()
        {
            hub.workers
                .send(worker, Event::OwnedRetained { connection, tag: first.tag, found: found.clone() });
        }
    });
}

/// Checks that the user of a CONNECT has room for a new session, and for a retained will.
pub(super) fn admit(
    hub: &mut Hub,
    mut attach: Attach,
    then: impl FnOnce(&mut Hub, Result<Attach, ReasonCode>) + Send + 'static,
) {
    let Some(quotas) = attach.quotas.take() else { return then(hub, Ok(attach)) };
    let (boot, route, record) =
        (hub.boot(), hub.groups.route, hub.groups.sessions(&attach.client_id).get(&attach.client_id));
    let is_counted = record.is_some_and(|record| record.core.username == attach.username)
        || hub.new_sessions.admitted_for(&attach.username).any(|client_id| client_id == attach.client_id);
    let sessions_max = quotas.sessions.filter(|_| !is_counted);
    let owns_will = attach.will.as_ref().is_some_and(|will| will.is_owned);
    let partitions = route.open_partitions().filter(|_| owns_will).map(Partition::group);
    let asked: Vec<GroupId> =
        route.all_session_groups().filter(|_| sessions_max.is_some()).chain(partitions).collect();
    if asked.is_empty() {
        return then(hub, Ok(attach));
    }
    let queries =
        asked.iter().map(|group| (*group, ReadUsage { subject: attach.username.clone() })).collect();
    ask_all_until(
        &mut hub.peers.queries.sent,
        queries,
        hub.clock.monotonic() + QUERY_TIMEOUT,
        move |hub, answers| {
            if hub.boot() != boot {
                return;
            }
            let Some(answers) = answers else { return then(hub, Err(ReasonCode::QuotaExceeded)) };
            // This leader may have admitted others meanwhile.
            let count = |(group, usage): (GroupId, &Usage)| {
                let here = || count_sessions(&attach.username, group, &hub.groups, &hub.new_sessions);
                if hub.groups.leads(group) { here() } else { usage.sessions }
            };
            let sessions: u64 = asked.into_iter().zip(&answers).map(count).sum();
            if sessions_max.is_some_and(|max| sessions >= max)
                || !will_fits(&attach, &quotas, all_retained(answers))
            {
                Limited::Quota.add();
                return then(hub, Err(ReasonCode::QuotaExceeded));
            }
            if sessions_max.is_some() {
                hub.new_sessions.admit_for_user(&attach, hub.clock.monotonic());
            }
            then(hub, Ok(attach));
        },
    );
}

fn will_fits(attach: &Attach, quotas: &AttachQuotas, retained: OwnedRetained) -> bool {
    let AttachQuotas { retained_messages, retained_bytes, .. } = *quotas;
    let (mut usage, quotas) =
        (RetainedUsage::default(), Quotas { retained_messages, retained_bytes, ..Quotas::default() });
    usage.load(retained, 0, 0);
    let will = attach.will.as_ref().filter(|will| will.is_owned && !will.payload.is_empty());
    will.is_none_or(|will| usage.try_put(&will.topic, will.bytes(), &quotas, 0))
}
