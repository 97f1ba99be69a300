//! All groups of an imported node. The state machines make the rows, from the operations that clients would have caused.
//!
//! A log has the retained messages, then the queues, then the QoS 2 messages that mosquitto had not published yet.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;

use holdfast_cluster::{ClusterRecord, FORMAT, Identity, Placement};
use holdfast_log::{GroupId, GroupImport, GroupWriter, NodeId, Offset, Stamp};
use holdfast_node_base::message::{Record, Token};
use holdfast_node_base::routing::{META, Routing};
use holdfast_node_config::Config;
use holdfast_node_import::mosquitto::NodePlan;
use holdfast_node_import::mosquitto::database::Session;
use holdfast_node_import::{AccessPlan, Outcome};
use holdfast_node_state::access::{AccessChange, AccessKind, AccessOp, CREDENTIALS_IN_USE};
use holdfast_node_state::meta::{ClusterKey, MetaKind};
use holdfast_node_state::session::Sessions;
use holdfast_node_state::session::op::{Attach, Detach, Intents, Kind, Subscribe};
use holdfast_node_state::session::record::{Flight, Intent, NEVER, Positions, Subscription, Window};

use super::partitions::Partitions;
use super::queues::Queues;
use crate::new_state::{Rows, change_rows, meta_rows};

/// Credentials of one operation, and so of one audit record.
const CREDENTIALS_AT_ONCE: usize = 64;

struct SessionGroup {
    sessions: Sessions,
    rows: Rows,
    /// Seconds.
    expiry_max: u32,
}

impl SessionGroup {
    fn apply(&mut self, stamp: u64, op: &Kind) {
        change_rows(&mut self.rows, |changes| self.sessions.apply(stamp, op, changes));
    }

    /// Adds an absent session.
    fn add(&mut self, client_id: &str, session: &Session, queue: StoredQueue, queues: &mut Queues<'_>) {
        let (id, stamp, route) = (|| client_id.to_owned(), queues.now * 1_000, queues.partitions.route);
        let left = session
            .expires_at
            .filter(|_| session.expiry != NEVER)
            .map(|at| u32::try_from(at - queues.now).unwrap_or(NEVER));
        let expiry = left
            .or(Some(session.expiry).filter(|seconds| *seconds > 0))
            .unwrap_or(NEVER)
            .min(self.expiry_max);
        let (username, level) = (
            format!("imported:{}", session.user.as_deref().unwrap_or_default()),
            if session.expiry == NEVER { 4 } else { 5 },
        );
        self.apply(
            stamp,
            &Kind::Attach(Attach { client_id: id(), expiry, username, level, ..Attach::default() }),
        );
        let (epoch, incarnation) = self
            .sessions
            .get(client_id)
            .map(|record| (record.core.epoch, record.core.incarnation))
            .expect("it was attached");
        let subscriptions = session.subscriptions.iter().map(|(filter, one)| Subscription {
            filter: filter.clone(),
            options: one.options.into(),
            id: one.id,
            starts: queue.starts.covered(route.covers(filter)),
            replayed_from: String::new(),
        });
        self.apply(
            stamp,
            &Kind::Subscribe(Subscribe {
                client_id: id(),
                epoch,
                subscriptions: subscriptions.collect(),
                owed: Vec::new(),
            }),
        );
        let intents = (1..).zip(&session.incoming).map(|(token, queued)| {
            let record = Record {
                token: Some(Token { incarnation, token, lowest_open: 1 }),
                ..queues.record(queued.message)
            };
            Intent {
                packet_id: queued.packet_id.into(),
                hash: Intent::unkeyed_hash(&record),
                token,
                partition: Some(queues.partitions.append(record).partition),
                is_stored: false,
            }
        });
        self.apply(
            stamp,
            &Kind::Intents(Intents {
                client_id: id(),
                epoch,
                intents: intents.collect(),
                ..Intents::default()
            }),
        );
        let reserved = queue.flights.last().map_or(0, |flight| flight.packet_id.into());
        let window = Some(Window { flights: queue.flights, reserved, ..Window::default() });
        self.apply(stamp, &Kind::Detach(Detach { client_id: id(), epoch, window, ..Detach::default() }));
    }
}

/// A queue whose messages are in the log.
struct StoredQueue {
    flights: Vec<Flight>,
    starts: Positions,
}

/// The content of the new data directory.
pub(super) struct Groups {
    partitions: Partitions,
    sessions: BTreeMap<GroupId, SessionGroup>,
    meta: Rows,
    record: ClusterRecord,
    now: Stamp,
}

fn change(kind: AccessKind, name: &str, document: &impl serde::Serialize) -> AccessChange {
    AccessChange::new(kind, name, Some(serde_json::to_string(document).expect("its keys are text")))
}

/// Stores the credentials, and returns the operation of the meta group.
fn add_access(
    plan: &AccessPlan,
    route: Routing,
    stamp: u64,
    groups: &mut BTreeMap<GroupId, SessionGroup>,
) -> Option<MetaKind> {
    for (id, group) in groups {
        for users in
            Vec::from_iter(plan.users.iter().filter(|user| route.session_group(user.id.group_name()) == *id))
                .chunks(CREDENTIALS_AT_ONCE)
        {
            let changes = users
                .iter()
                .map(|user| change(AccessKind::Credential, &user.id.row_name(), &user.credential))
                .collect();
            group.apply(stamp, &Kind::Access(AccessOp { changes, ..AccessOp::default() }));
        }
    }
    let roles = plan.roles.iter().map(|(name, role)| change(AccessKind::Role, name, role));
    let changes = roles.chain([change(AccessKind::Setting, CREDENTIALS_IN_USE, &true)]).collect();
    (!plan.roles.is_empty()).then(|| MetaKind::Access(AccessOp { changes, ..AccessOp::default() }))
}

impl Groups {
    /// Adds to the report of the plan what is taken, and what does not fit. `now` is in seconds since 1970.
    pub(super) fn new(plan: &mut NodePlan, config: &Config, now: u64) -> Result<Self, Box<dyn Error>> {
        let NodePlan { access, database, database_place: place, .. } = plan;
        let (route, mut key) =
            (Routing::new(config.partitions.try_into()?, config.session_groups.try_into()?), [0; 32]);
        getrandom::fill(&mut key)?;
        let (key, expiry_max) = (ClusterKey::new(key), config.mqtt.session_expiry_max.as_secs().try_into()?);
        let mut queues = Queues {
            database,
            key: &key,
            partitions: Partitions::new(route),
            now,
            shared: Default::default(),
        };
        for number in &database.retained {
            queues.partitions.append(Record { retain: true, ..queues.record(*number) });
        }
        let (mut stored, mut count) = (Vec::new(), 0);
        for (id, session) in &database.sessions {
            let [head, rest, lost] = queues.divide(session);
            stored.push((queues.flights(&head), (!rest.is_empty()).then(|| queues.partitions.ends())));
            for queued in &rest {
                queues.append(queued, Some(id));
            }
            count += head.len() + rest.len();
            if !lost.is_empty() {
                access.report.add(place, Outcome::NeedsConsent, format!("{} messages for {id:?} that none of its subscriptions matches; let it fetch them first", lost.len()));
            }
        }
        let mut sessions = BTreeMap::from_iter(route.all_session_groups().map(|group| {
            (group, SessionGroup { sessions: Sessions::new(group.get()), rows: Rows::new(), expiry_max })
        }));
        let ends = queues.partitions.ends();
        for ((id, session), (flights, starts)) in database.sessions.iter().zip(stored) {
            let queue = StoredQueue { flights, starts: starts.unwrap_or_else(|| ends.clone()) };
            sessions.get_mut(&route.session_group(id)).expect("all are there").add(
                id,
                session,
                queue,
                &mut queues,
            );
        }
        access.report.add(
            place,
            Outcome::Taken,
            format!(
                "{} retained messages, {} sessions and {count} queued messages",
                database.retained.len(),
                database.sessions.len()
            ),
        );
        access.report.note(place, format!("a session expires at most {} hours after its client disconnects; see mqtt.session_expiry_max", expiry_max / 3_600));
        let (partitions, record) = (queues.partitions, single_node(route));
        let meta = meta_rows(
            &record,
            config.replicas,
            key,
            add_access(access, route, now * 1_000, &mut sessions).as_slice(),
        );
        Ok(Self { partitions, sessions, meta, record, now: Stamp::new(now * 1_000) })
    }

    pub(super) fn write(self, directory: &Path) -> Result<(), Box<dyn Error>> {
        let (mut writer, placement) =
            (GroupWriter::create(directory)?, Placement::of_one(NodeId::new(self.record.identity.node_id)));
        self.partitions.write(&mut writer, &placement, self.now)?;
        for (group, rows) in
            self.sessions.into_iter().map(|(id, group)| (id, group.rows)).chain([(META, self.meta)])
        {
            GroupImport::new(&mut writer, placement.spec(group, false), Offset::default())
                .finish(self.now, rows)?;
        }
        writer.finish()?;
        Ok(self.record.create(directory)?)
    }
}

fn single_node(route: Routing) -> ClusterRecord {
    let identity = Identity {
        format: FORMAT,
        cluster_id: Identity::new_uuid(),
        node_id: 1,
        node_uuid: Identity::new_uuid(),
        partitions: route.partitions(),
        session_groups: route.session_groups(),
        routing_rules: Vec::new(),
        former_cluster_ids: Vec::new(),
        lost_nodes: Vec::new(),
        sealed: Vec::new(),
    };
    ClusterRecord { identity, replicas: 0, members: Vec::new(), joined: false }
}
