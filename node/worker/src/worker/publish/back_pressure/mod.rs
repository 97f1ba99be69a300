//! Pauses the connections whose next PUBLISH exceeds the budget, and gives them their turns.
//!
//! The PUBLISH stays in the input of its connection, and the socket is not read, so TCP slows the client. All other connections
//! are read, and a paused one is still written to. Turns follow self-clocked fair queueing: a connection's finish tag is the virtual
//! time plus the bytes of its turn, and the lowest tag is next. So all get about the same bytes, and a small message passes large ones.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};

use foldhash::fast::RandomState;
use holdfast_codec::{Publish, Qos};
use holdfast_node_base::metrics::Limited;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::delayed;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::environment::Environment;

use super::client_topics::resolve_target;
use super::publish_budget::{BASE_BYTES, PublishBudget, Room};
use crate::worker::connection::conn::List;
use crate::worker::connection::connections::Connections;

/// Bytes of small messages that a connection may publish after one look at the budget, unless very many wait.
const TURN_BYTES_MIN: usize = 8 * 1024;
const TURN_BYTES_MAX: usize = 64 * 1024;
/// Between them a turn has one of so many parts of its partition's budget.
const TURNS_IN_BUDGET: usize = 64;
/// One turn of each paused connection takes at most so many times the recently settled bytes, which is about 0.8 s.
const BUDGETS_IN_CYCLE: usize = 2;

/// Bytes that a connection may still publish from one read, without another look at the budget.
#[derive(Debug, Default)]
pub(crate) struct Allowance {
    routed_bytes: usize,
    logged_bytes: usize,
}

impl Allowance {
    /// The allowance for messages like this one.
    #[inline(always)]
    pub(crate) fn of(&mut self, publish: &Publish<'_>) -> &mut usize {
        if is_logged(publish) { &mut self.logged_bytes } else { &mut self.routed_bytes }
    }
}

#[inline(always)]
pub(crate) fn is_logged(publish: &Publish<'_>) -> bool {
    publish.qos > Qos::AtMostOnce || publish.retain
}

/// Whether a message is delayed. It then goes to the log at QoS 0 too.
fn is_delayed(conns: &mut Connections, key: ConnectionKey, publish: &Publish<'_>) -> bool {
    // An empty topic stands for that of an alias.
    let may_be_delayed = publish.topic.is_empty() || publish.topic.starts_with(delayed::PREFIX);
    may_be_delayed && resolve_target(conns, key, publish).is_ok_and(|target| target.delay.is_some())
}

/// The PUBLISH at the front of a connection's input.
#[derive(Clone, Copy)]
pub(crate) struct NextPublish<'a> {
    pub(crate) key: ConnectionKey,
    pub(crate) publish: &'a Publish<'a>,
    /// Size of the packet.
    pub(crate) bytes: usize,
    /// The input from its first byte on.
    pub(crate) input: &'a [u8],
}

/// The paused connections of a worker.
#[derive(Debug, Default)]
pub(crate) struct BackPressure {
    /// By the partition of their PUBLISH. `None`: QoS 0, which only the hard bound stops. No queue is empty.
    queues: BTreeMap<Option<Partition>, Queue>,
    places: HashMap<ConnectionKey, Place, RandomState>,
    /// Connections whose QoS 0 waits until their own deferred publishes have continued.
    behind_deferred: Vec<ConnectionKey>,
    /// Sum of [`Waiting::buffered_bytes`].
    buffered_bytes: usize,
    /// Whether connections wait at the hard bound. Others do not pass them when there is room again.
    is_at_bound: bool,
    /// Connections that had a turn at the end of the worker's last one.
    pub(crate) resumed: Vec<ConnectionKey>,
}

#[derive(Debug, Default)]
struct Queue {
    /// By finish tag, which is the order of their turns.
    waiting: BTreeMap<(u64, ConnectionKey), Waiting>,
    /// Bytes of the light publishers that have passed the queue since its last turn.
    passed_bytes: usize,
}

impl Queue {
    fn first(&self, partition: Option<Partition>) -> (Turn, Waiting) {
        let (&(tag, key), &waiting) = self.waiting.first_key_value().expect("no queue is empty");
        (Turn { tag, key, bytes: waiting.bytes, partition }, waiting)
    }
}

/// The turn of the first connection of a queue. The lowest one is next.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    tag: u64,
    key: ConnectionKey,
    /// Size of its PUBLISH.
    bytes: usize,
    partition: Option<Partition>,
}

#[derive(Clone, Copy, Debug)]
struct Place {
    partition: Option<Partition>,
    tag: u64,
}

#[derive(Clone, Copy, Debug)]
struct Waiting {
    /// Size of its PUBLISH.
    bytes: usize,
    /// Bytes behind it that have been read from the socket.
    buffered_bytes: usize,
    /// Bytes that its connection had unacknowledged when it was paused.
    earlier_bytes: usize,
}

impl Waiting {
    /// The most that its turn publishes.
    fn read_bytes(self) -> usize {
        self.bytes + self.buffered_bytes
    }

    fn backlog_bytes(self) -> usize {
        self.earlier_bytes.saturating_add(self.read_bytes())
    }
}

impl BackPressure {
    /// Admits a PUBLISH, and returns the bytes that may follow it. `None`: its connection is paused until its turn.
    ///
    /// `free_bytes` are left below the hard bound; `None`: the worker is above it.
    pub(crate) fn admit(
        &mut self,
        budget: &mut PublishBudget,
        conns: &mut Connections,
        next: NextPublish<'_>,
        free_bytes: Option<usize>,
    ) -> Option<usize> {
        let NextPublish { key, publish, bytes, .. } = next;
        // Without a session, or with an invalid topic, the PUBLISH closes its connection.
        let Some(conn) = conns.get(key) else { return Some(0) };
        let has_turn = conn.listed.has(List::HasTurn);
        let Some(inbound) = conn.session().map(|session| &session.inbound) else { return Some(0) };
        // The size of this message stands for that of the earlier ones, which saves a count in each session.
        let earlier_bytes =
            inbound.unacknowledged().max(inbound.deferred().publishes.len()).saturating_mul(bytes);
        let deferred_bytes = inbound.deferred().publishes.len().saturating_mul(bytes);
        let partition = if is_logged(publish) || is_delayed(conns, key, publish) {
            let Ok(resolved) = resolve_target(conns, key, publish) else { return Some(0) };
            Some(conns.env.context.route.partition(resolved.topic.as_deref().unwrap_or(publish.topic)))
        } else if deferred_bytes >= BASE_BYTES {
            self.behind_deferred.push(key);
            pause(conns, key);
            return None;
        } else {
            None
        };
        let env = &conns.env;
        let turn_bytes = partition.map_or(TURN_BYTES_MAX, |partition| self.turn_bytes(budget, partition));
        // One that has nothing under way is likely to send only this message.
        let cost = bytes.max(earlier_bytes.min(turn_bytes));
        let tag = env.context.shared.publish_load.virtual_time() + cost as u64;
        let place = Place { partition, tag };
        if let Some(free_bytes) = free_bytes {
            if has_turn || self.admit_without_turn(budget, env, place, bytes) {
                return Some(turn_bytes.min(free_bytes).saturating_sub(bytes));
            }
            let backlog_bytes = earlier_bytes.saturating_add(bytes);
            if partition.is_none_or(|partition| budget.admit_light(env, partition, bytes, backlog_bytes)) {
                if let Some(queue) = self.queues.get_mut(&partition) {
                    queue.passed_bytes += bytes;
                }
                return Some(0);
            }
        }
        self.is_at_bound |= free_bytes.is_none();
        self.enqueue(key, place, Waiting { bytes, buffered_bytes: next.input.len() - bytes, earlier_bytes });
        pause(conns, key);
        None
    }

    /// Bytes of a turn in a partition. Its first message may be larger.
    fn turn_bytes(&self, budget: &PublishBudget, partition: Partition) -> usize {
        let usual = usual_turn_bytes(budget, partition);
        // With usual turns, the last of thousands would wait for many seconds.
        let share = (BUDGETS_IN_CYCLE * budget.settled_bytes()).checked_div(self.places.len());
        share.map_or(usual, |share| share.min(usual))
    }

    /// The virtual time that a shortened turn adds, so that a cycle counts as much as one of usual turns. Otherwise a connection
    /// that got its tag while few were waiting would be passed in many cycles.
    fn shortening(&self, budget: &PublishBudget, partition: Partition, workers: u32) -> u64 {
        let missing_bytes = usual_turn_bytes(budget, partition) - self.turn_bytes(budget, partition);
        missing_bytes.div_ceil(self.places.len() * workers as usize) as u64
    }

    /// Whether the budget has room for a publish, and nobody waits for that room.
    fn admit_without_turn(
        &self,
        budget: &mut PublishBudget,
        env: &Environment,
        place: Place,
        bytes: usize,
    ) -> bool {
        let Some(partition) = place.partition else { return true };
        if self.is_at_bound || self.queues.contains_key(&place.partition) {
            return false;
        }
        match budget.room(env, partition, bytes) {
            Room::Partition => true,
            Room::Exhausted => false,
            Room::Node => {
                let is_admitted = self.queues.is_empty()
                    && budget
                        .highest_admitted_tag(env, self.places.len())
                        .is_some_and(|highest| place.tag <= highest);
                if is_admitted {
                    budget.report(env, bytes);
                }
                is_admitted
            }
        }
    }

    fn enqueue(&mut self, key: ConnectionKey, place: Place, waiting: Waiting) {
        self.buffered_bytes += waiting.buffered_bytes;
        self.queues.entry(place.partition).or_default().waiting.insert((place.tag, key), waiting);
        self.places.insert(key, place);
    }

    /// Takes a connection out of its queue, if it is in one.
    pub(crate) fn remove(&mut self, key: ConnectionKey) {
        let Some(Place { partition, tag }) = self.places.remove(&key) else { return };
        let queue = self.queues.get_mut(&partition).expect("a place is in a queue");
        self.buffered_bytes -=
            queue.waiting.remove(&(tag, key)).expect("a place is in a queue").buffered_bytes;
        if queue.waiting.is_empty() {
            self.queues.remove(&partition);
        }
    }

    /// Ends the pause of the connection whose turn has come. The caller handles its input at once.
    ///
    /// `is_above_bound`: the worker is above its hard bound.
    pub(crate) fn next_turn(
        &mut self,
        budget: &mut PublishBudget,
        conns: &mut Connections,
        is_above_bound: bool,
    ) -> Option<ConnectionKey> {
        let env = &conns.env;
        let load = &env.context.shared.publish_load;
        if self.queues.is_empty() || is_above_bound {
            self.is_at_bound = !self.queues.is_empty();
            load.set_first_tag(env.context.worker, None);
            return None;
        }
        let highest_tag = budget.highest_admitted_tag(env, self.places.len());
        let mut next = None;
        let mut first_for_node = None;
        for (partition, queue) in &self.queues {
            let (turn, _) = queue.first(*partition);
            let room = partition.map_or(Room::Partition, |partition| budget.room(env, partition, turn.bytes));
            match room {
                Room::Exhausted => {}
                Room::Node if highest_tag.is_none_or(|highest| turn.tag > highest) => {
                    first_for_node = Some(first_for_node.map_or(turn.tag, |first| turn.tag.min(first)));
                }
                Room::Node | Room::Partition => next = Some(next.map_or(turn, |best| turn.min(best))),
            }
        }
        load.set_first_tag(env.context.worker, first_for_node);
        let next = next.or_else(|| self.passed_waiter(env)).or_else(|| self.admit_light_waiter(budget, env));
        let Some(Turn { tag, key, bytes, partition }) = next else {
            self.is_at_bound = false;
            return None;
        };
        let shortening =
            partition.map_or(0, |partition| self.shortening(budget, partition, env.context.workers));
        load.advance_virtual_time(tag.max(load.virtual_time() + shortening));
        budget.report(env, bytes);
        self.queues.entry(partition).and_modify(|queue| queue.passed_bytes = 0);
        self.remove(key);
        if let Some(conn) = conns.get(key) {
            conn.listed.leave(List::Paused);
            conn.listed.enter(List::HasTurn);
        }
        Some(key)
    }

    /// The first connection of a queue that light publishers have passed by as many bytes as its turn has. It needs no budget.
    ///
    /// A fleet of them can keep a partition above its budget, so that no other turn would ever come.
    fn passed_waiter(&self, env: &Environment) -> Option<Turn> {
        let earned = self.queues.iter().filter_map(|(partition, queue)| {
            let (turn, _) = queue.first(*partition);
            // Only the budget of the node limits how many larger messages are in memory.
            let fits_worker = turn.bytes <= env.settings.outstanding_bytes_max;
            (fits_worker && queue.passed_bytes >= turn.bytes.max(TURN_BYTES_MAX)).then_some(turn)
        });
        earned.min()
    }

    /// Admits the first connection of a queue beyond the budget if it is light, as a newcomer would be.
    fn admit_light_waiter(&self, budget: &mut PublishBudget, env: &Environment) -> Option<Turn> {
        let firsts = self.queues.iter().map(|(partition, queue)| queue.first(*partition));
        let is_light = |(turn, waiting): &(Turn, Waiting)| {
            turn.partition
                .is_some_and(|partition| budget.has_light_room(env, partition, waiting.backlog_bytes()))
        };
        let (turn, waiting) = firsts.filter(is_light).min_by_key(|(turn, _)| *turn)?;
        budget
            .admit_light(env, turn.partition?, waiting.read_bytes(), waiting.backlog_bytes())
            .then_some(turn)
    }

    /// Ends the pauses of the connections whose deferred publishes have all continued.
    pub(crate) fn resume_undeferred(&mut self, conns: &mut Connections) {
        self.behind_deferred.retain(|key| {
            let waits =
                conns.session(*key).is_some_and(|session| !session.inbound.deferred().publishes.is_empty());
            if !waits && let Some(conn) = conns.get(*key) {
                conn.listed.leave(List::Paused);
                conns.resume_reading(*key);
            }
            waits
        });
    }

    /// Bytes that paused connections have read beyond their next PUBLISH.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    pub(crate) fn has_paused(&self) -> bool {
        !self.places.is_empty() || !self.behind_deferred.is_empty()
    }
}

fn usual_turn_bytes(budget: &PublishBudget, partition: Partition) -> usize {
    (budget.settled_bytes_of(partition) / TURNS_IN_BUDGET).clamp(TURN_BYTES_MIN, TURN_BYTES_MAX)
}

fn pause(conns: &mut Connections, key: ConnectionKey) {
    conns.env.counters.limited(Limited::BackPressure);
    if let Some(conn) = conns.get(key) {
        conn.listed.enter(List::Paused);
        conn.input_waits = true;
    }
}
