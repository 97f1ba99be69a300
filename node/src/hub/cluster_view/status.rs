//! The status of this node and of single sessions for the admin API.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{ClusterView, trace};
use crate::admin::{LeaderChange, NodeSample, StatusQuery};
use crate::channel::{ConnectionKey, Event, ReadConnections};
use crate::hub::worker_queues::WorkerQueues;
use crate::state::session::SLOW_BEHIND;

/// Age in ms up to which a sample has the changes of leaders.
const CHANGE_AGE_MAX: u64 = 60_000;
/// Slow consumers of a sample.
const SLOW_MAX: usize = 64;

impl ClusterView<'_> {
    /// Answers a query, or passes it on to workers. Queries name sessions by client id and answers are plain values, so a
    /// node without a replica can ask another one here.
    pub(in crate::hub) fn answer_status(&self, query: StatusQuery, workers: &WorkerQueues) {
        let record = |client_id: &String| self.groups.sessions(client_id).get(client_id);
        // The receiver of a reply may have given up, so errors are ignored.
        match query {
            StatusQuery::Sample { reply } => drop(reply.send(self.sample())),
            StatusQuery::ClientLog { reply } => {
                drop(reply.send(Arc::clone(&self.groups.leaders.shared().client_log)))
            }
            StatusQuery::Sessions { client_ids, cursor, reply } => {
                let topic = cursor.topic.as_deref();
                let records = client_ids.iter().filter_map(record);
                let found =
                    records.map(|record| trace::session(self.groups, record, self.client(record), topic));
                drop(reply.send(found.collect()));
            }
            StatusQuery::Share { share, message, reply } => {
                let _ = reply.send(trace::share(self.groups, &share, message));
            }
            StatusQuery::SlowConsumers(search) => {
                if self.groups.leaders.shared().totals().unrecorded_subscriptions() > 0 {
                    workers
                        .numbers()
                        .for_each(|worker| workers.send_now(worker, Event::SlowConsumers(search.clone())));
                }
            }
            StatusQuery::Connections { client_ids, cursor, found } => {
                let owners = client_ids.iter().filter_map(|client_id| record(client_id)?.core.owner);
                let mut asked: BTreeMap<u32, Vec<ConnectionKey>> = BTreeMap::new();
                for owner in owners.filter(|owner| self.is_of_this_boot(*owner)) {
                    asked.entry(owner.worker).or_default().push(ConnectionKey::from_number(owner.connection));
                }
                for (worker, connections) in asked {
                    let question =
                        ReadConnections { connections, cursor: cursor.clone(), found: found.clone() };
                    workers.send_now(worker, Event::Connections(Box::new(question)));
                }
            }
        }
    }

    fn sample(&self) -> NodeSample {
        let (time, started) = (self.now.group, self.started());
        let changes = self.groups.leaders.changes();
        let changes =
            changes.map(|one| LeaderChange { from: started + one.from, to: started + one.to, ..*one });
        let slow = self.maintenance.slow_consumers().take(SLOW_MAX);
        let slow =
            slow.filter_map(|client_id| Some(self.client(self.groups.sessions(client_id).get(client_id)?)));
        NodeSample {
            time,
            is_serving: self.lease.serving(),
            cluster: self.cluster(),
            activity: self.groups.leaders.shared().totals().activity(),
            leader_changes: changes.take_while(|change| change.to + CHANGE_AGE_MAX > time).collect(),
            slow: slow.filter(|client| client.node.is_some() && client.backlog > SLOW_BEHIND).collect(),
        }
    }
}
