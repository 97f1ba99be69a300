//! A simulated cluster under audit. It has no admin API, so the questions go to the hub and the history reader, as those of the
//! API do.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_chaos_checkers::history::Message;
use holdfast_chaos_checkers::readers::{Backlog, Listing, Trace};
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::Level;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_channel::history::{
    HistoryCursor, HistoryFilter, HistoryQuery, HistoryReply, HistoryRequest, MatchRange,
};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::status::{CursorQuestion, SessionStatus, StatusQuery};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::super::client::{Client, Role};
use super::super::node::Node;
use super::super::several_nodes;
use super::super::world::World;
use crate::audit::{Reply, Site};
use crate::workload::payload;

/// Longest wait for one event, in microseconds.
const WAIT_MICROS_MAX: u64 = 30_000_000;
/// Longest step, in microseconds.
const STEP_MICROS_MAX: u64 = 100;
/// Length of a pause, in microseconds.
const PAUSE_MICROS: u64 = 100_000;
/// Pages of one search, at most. A reader that needs more does not advance.
const PAGES_MAX: u32 = 10_000;
/// Time by which the age of a message in group time may exceed its true age.
const AGE_MARGIN: Duration = Duration::from_millis(500);

pub(super) struct SimSite<'a> {
    pub(super) world: &'a mut World,
    pub(super) seed: Seed,
    /// End of the last reshape or restore.
    pub(super) changed_at: Duration,
}

/// Index of a client, and number of its socket.
pub(super) struct Connection {
    client: usize,
    socket: u64,
}

impl<'a> SimSite<'a> {
    pub(super) fn new(world: &'a mut World, seed: Seed) -> Self {
        Self { world, seed, changed_at: Duration::ZERO }
    }

    /// Runs steps until `look` has found something.
    ///
    /// # Errors
    /// Description of the error if that takes too long, or a node has failed.
    pub(super) fn wait<T>(
        &mut self,
        what: &str,
        mut look: impl FnMut(&mut World) -> Option<T>,
    ) -> Result<T, String> {
        let until = self.world.now() + WAIT_MICROS_MAX;
        while self.world.now() < until && self.world.failures.is_empty() {
            if let Some(found) = look(self.world) {
                return Ok(found);
            }
            several_nodes::step(self.world, STEP_MICROS_MAX, true);
            self.world.hosts.iter_mut().filter_map(|host| host.node.as_mut()).for_each(Node::history_turn);
        }
        Err(format!("waited in vain for {what}"))
    }

    /// The next offset of each partition, in its longest replica.
    pub(super) fn ends(&self) -> Vec<u64> {
        let partitions = super::super::reshapes::newest_shape(&self.world.hosts).partitions;
        let mut ends = vec![0; partitions as usize];
        for (partition, next) in replica_ends(self.world) {
            ends[partition] = next.max(ends[partition]);
        }
        ends
    }

    /// Waits until each replica has all that is committed now.
    ///
    /// # Errors
    /// As [`SimSite::wait`].
    pub(super) fn wait_for_replicas(&mut self) -> Result<(), String> {
        let ends = self.ends();
        self.wait("the replicas", |world| {
            replica_ends(world).all(|(partition, next)| next >= ends[partition]).then_some(())
        })
    }

    /// Lets `send` ask a random node that serves, and waits for the answer.
    fn ask<T>(&mut self, what: &str, send: impl FnOnce(&Node, oneshot::Sender<T>)) -> Result<T, String> {
        let serving: Vec<&Node> = self
            .world
            .hosts
            .iter()
            .filter(|host| host.is_serving())
            .filter_map(|host| host.node.as_ref())
            .collect();
        let node = serving.get(self.seed.below(serving.len() as u64) as usize).ok_or("no node serves")?;
        let (reply, mut answer) = oneshot::channel();
        send(node, reply);
        let answer = self.wait(what, |_| match answer.try_recv() {
            Err(TryRecvError::Empty) => None,
            other => Some(other),
        })?;
        answer.map_err(|_| format!("a node has dropped the request for {what}"))
    }

    fn read<T: Send + 'static>(
        &mut self,
        request: impl FnOnce(HistoryReply<T>) -> HistoryRequest,
    ) -> Result<T, String> {
        let answer = self.ask("the history", |node, reply| {
            // The wait for it may have ended.
            node.ask_history(request(Box::new(|answer| drop(reply.send(answer)))));
        });
        answer?.map_err(|error| error.to_string())
    }

    fn session(&mut self, client_id: &str, topic: Option<&str>) -> Result<SessionStatus, String> {
        let client_ids = vec![client_id.to_owned()];
        let cursor = CursorQuestion { topic: topic.map(str::to_owned) };
        let mut sessions = self.ask("a session", |node, reply| {
            node.ask(Query::Status(StatusQuery::Sessions { client_ids, cursor, reply }));
        })?;
        sessions.pop().ok_or_else(|| format!("{client_id} has no session"))
    }
}

/// Partition and next offset of each replica.
fn replica_ends(world: &World) -> impl Iterator<Item = (usize, u64)> {
    world.hosts.iter().filter_map(|host| host.node.as_ref()).flat_map(|node| {
        let end = |partition: holdfast_node_base::routing::Partition| {
            Some((partition.index(), node.reader.bounds(partition.group())?.1.get()))
        };
        node.route.all_partitions().filter_map(end)
    })
}

fn decode(logged: &LoggedMessage) -> Result<Message, String> {
    let record = logged.record();
    payload::decode(record.payload, record.topic.as_bytes())
        .map_err(|fault| format!("the message at {}: {fault}", logged.position()))
}

impl Site for SimSite<'_> {
    type Connection = Connection;

    /// The audit waits for the replicas.
    const LAG_MAX: Duration = Duration::ZERO;

    fn now(&self) -> Duration {
        self.world.recorder.at()
    }

    fn pause(&mut self) {
        let until = self.world.now() + PAUSE_MICROS;
        if self.wait("the end of a pause", |world| (world.now() >= until).then_some(())).is_err() {
            // A node has failed, and no step runs any more.
            self.world.time.advance(PAUSE_MICROS);
        }
    }

    fn connect(&mut self, client_id: &str, is_durable: bool) -> Result<Connection, String> {
        let client = self.world.clients.len();
        let role = Role::Auditor(VecDeque::new());
        self.world.add_client(Client::new(client_id.to_owned(), Level::V5, !is_durable, role));
        let socket = self.wait("a CONNACK", |world| {
            world.clients[client].socket().filter(|_| world.clients[client].is_online())
        });
        // It is not to connect again by itself.
        self.world.clients[client].retired = true;
        if socket.is_err() {
            self.world.disconnect(client, true, true);
        }
        Ok(Connection { client, socket: socket? })
    }

    fn exchange(
        &mut self,
        connection: &mut Connection,
        out: Vec<u8>,
        is_last: &mut dyn FnMut(Reply) -> bool,
    ) -> Result<(), String> {
        if let Some(socket) = self.world.sockets.get_mut(&connection.socket) {
            socket.to_worker.extend(out);
        }
        self.wait("a packet", |world| {
            let client = &mut world.clients[connection.client];
            while let Role::Auditor(replies) = &mut client.role
                && let Some(reply) = replies.pop_front()
            {
                if is_last(reply) {
                    return Some(Ok(()));
                }
            }
            client.socket().is_none().then(|| Err(format!("{} has lost its connection", client.name)))
        })?
    }

    fn disconnect(&mut self, connection: Connection) {
        if let Some(socket) = self.world.sockets.get_mut(&connection.socket) {
            wire::disconnect(&mut socket.to_worker);
        }
        self.world.disconnect(connection.client, true, true);
    }

    /// Each page comes from any node, and has bounds of its own.
    fn search(&mut self, filter: &str) -> Result<Listing, String> {
        let mut listing = Listing::default();
        let mut from = HistoryCursor::default();
        for _ in 0..PAGES_MAX {
            let query = HistoryQuery {
                filter: HistoryFilter::topics(filter),
                from,
                until: u64::MAX,
                below: Vec::new(),
                messages_max: [1, 7, 100][self.seed.below(3) as usize],
                bytes_max: usize::MAX,
                read_max: [1, u64::MAX][self.seed.below(2) as usize],
                time_max: Duration::MAX,
            };
            let page = self.read(|reply| HistoryRequest::Page(Box::new(query), reply))?;
            for logged in &page.messages {
                listing.messages.push((decode(logged)?, logged.stamp));
            }
            listing.complete_since = listing.complete_since.max(page.complete_since);
            let Some(next) = page.next else { return Ok(listing) };
            from = next;
        }
        Err(format!("the search has not ended after {PAGES_MAX} pages"))
    }

    fn trace(&mut self, client_id: &str, topic: &str) -> Result<Trace, String> {
        let last = |reply| HistoryRequest::Last { topic: topic.to_owned(), until: u64::MAX, reply };
        let logged = match self.read(last)? {
            (Some(logged), _) => logged,
            (None, true) => return Ok(Trace::NotFound),
            (None, false) => return Ok(Trace::Unfinished),
        };
        let cursor = self.session(client_id, Some(topic))?.cursor;
        let starts = cursor.subscriptions.iter().map(|subscription| &subscription.starts);
        let next =
            starts.chain([&cursor.next]).filter_map(|offsets| offsets.get(logged.partition.index())).max();
        let is_passed = next.is_some_and(|next| *next > logged.offset);
        let is_in_flight = cursor.flights.contains(&(logged.partition.get(), logged.offset));
        decode(&logged).map(if is_passed && !is_in_flight { Trace::Received } else { Trace::Waits })
    }

    fn backlog(&mut self, client_id: &str) -> Result<Backlog, String> {
        let SessionStatus { client, cursor, .. } = self.session(client_id, None)?;
        let ranges = cursor.subscriptions.iter().map(|subscription| {
            let offsets =
                subscription.starts.iter().zip(&cursor.next).map(|(start, next)| *start.max(next)..u64::MAX);
            MatchRange {
                qos0_from: Vec::new(),
                filter: subscription.filter.clone(),
                offsets: (0..).zip(offsets).collect(),
                reception: Default::default(),
            }
        });
        let count = self.read(|reply| HistoryRequest::Count(ranges.collect(), reply))?;
        Ok(Backlog { waiting: count.total, is_partial: count.is_partial, behind: client.backlog })
    }

    /// A start may add the error of a clock to the age of older messages.
    fn kept_from(&self) -> Duration {
        let age = self.world.hosts[0].config.limits.age;
        (self.now() + AGE_MARGIN).saturating_sub(age).max(self.changed_at)
    }

    fn may_cuts_differ(&self) -> bool {
        self.world.hosts.iter().filter_map(|host| host.node.as_ref()).any(|node| {
            node.route.all_partitions().any(|partition| {
                let began_at = node.route.generation_of(partition).first_offset();
                node.reader.bounds(partition.group()).is_some_and(|(first, _)| first.get() > began_at)
            })
        })
    }
}
