//! The operator takes a backup under traffic. Later the site is lost, and one node starts from the backup.
//!
//! A durable subscriber then gets each message that was acknowledged before the backup and that it had not got by its end. It also gets
//! each new one. This is the last part of a run, and its events do not stay in the history.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Weak, mpsc};
use std::time::Duration;

use holdfast_chaos_checkers::history::{Event, EventKind, Message};
use holdfast_node::backup::requested_groups;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::backup::{BackupPart, BackupQuery, BackupRequest};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::questions::{publish_for, respond, serving_hosts, step_with_traffic, wait};
use crate::sim::backup;
use crate::sim::client::{Client, Role};
use crate::sim::consumer::Lifetime;
use crate::sim::exchange::ApiRequest;
use crate::sim::features::{COLLECTOR, ERASER, forbidden_topic, may_delay, message_expiry, packet_bytes_max};
use crate::sim::host::Host;
use crate::sim::node_config::NodeConfig;
use crate::sim::node_files::NodeFiles;
use crate::sim::several_nodes::wait_until_quiet;
use crate::sim::world::World;

/// Longest time of the traffic before the backup, and between the backup and the loss, in microseconds.
const TRAFFIC_MICROS_MAX: u64 = 600_000;
/// Requests for one group, at most. A replica may be moving.
const ATTEMPTS_MAX: usize = 50;
/// The parts in the order of `holdfast backup`, each with its name in a path.
const PARTS: [(BackupPart, &str); 3] =
    [(BackupPart::Sessions, "sessions"), (BackupPart::Partitions, "partitions"), (BackupPart::Meta, "meta")];

/// All is quiet before it.
pub(in crate::sim) fn run(world: &mut World) -> Vec<String> {
    let first_event = world.recorder.history.events.len();
    let subscribers = durable_subscribers(world);
    let absent: Vec<usize> =
        subscribers.iter().map(|one| one.client).filter(|_| world.seed.below(2) == 0).collect();
    for client in &absent {
        world.clients[*client].retired = true;
        world.disconnect(*client, true, true);
    }
    publish_for_any_time(world);
    let began = world.recorder.record(EventKind::Weather("a backup begins"));
    let streams = back_up(world);
    let ended = world.recorder.record(EventKind::Weather("the backup has ended"));
    for client in &absent {
        world.clients[*client].retired = world.seed.below(4) == 0;
    }
    publish_for_any_time(world);
    if world.seed.below(2) == 0 {
        publish_until_an_exchange_is_open(world, &subscribers);
    }
    let lost = world.recorder.record(EventKind::Weather("the site is lost"));
    streams.iter().for_each(|streams| replace_site(world, streams));
    absent.iter().for_each(|client| world.clients[*client].retired = false);
    wait_until_quiet(world, "after a restore");
    publish_for(world, 3 * TRAFFIC_MICROS_MAX);
    wait_until_quiet(world, "after the first messages of a restored node");
    let events = world.recorder.history.events.split_off(first_event);
    let course = Course { events, backup: began..ended, lost };
    let subscribers = subscribers.iter().filter(|_| world.failures.is_empty());
    subscribers.flat_map(|subscriber| course.find_losses(world, subscriber)).collect()
}

fn publish_for_any_time(world: &mut World) {
    let micros = world.seed.below(TRAFFIC_MICROS_MAX);
    publish_for(world, micros);
}

/// An exchange of QoS 2 is short, so a loss at any time would seldom meet one.
fn publish_until_an_exchange_is_open(world: &mut World, subscribers: &[Subscriber]) {
    let is_in_exchange = |client: &Client| matches!(&client.role, Role::Consumer(consumer) if consumer.subscriber.is_in_exchange());
    let until = world.now() + TRAFFIC_MICROS_MAX;
    while world.now() < until && !subscribers.iter().any(|one| is_in_exchange(&world.clients[one.client])) {
        step_with_traffic(world);
    }
}

/// A consumer that gets all messages of its filter, whenever it returns.
struct Subscriber {
    /// Its index among the clients, and in the history.
    client: usize,
    index: u16,
}

fn durable_subscribers(world: &World) -> Vec<Subscriber> {
    let subscribers = world.clients.iter().enumerate().filter_map(|(at, client)| {
        let Role::Consumer(consumer) = &client.role else { return None };
        let gets_all = consumer.share.is_none()
            && consumer.publisher.is_none()
            && consumer.lifetime == Lifetime::Durable
            && packet_bytes_max(&client.name).is_none()
            && !client.name.starts_with(COLLECTOR);
        gets_all.then(|| Subscriber { client: at, index: consumer.subscriber.index() })
    });
    subscribers.collect()
}

/// The streams of all groups. `None`: the simulation has failed.
fn back_up(world: &mut World) -> Option<Vec<Vec<u8>>> {
    let host = &world.hosts[*serving_hosts(world).first()?];
    let identity = host.environment.identity(&host.config);
    let mut streams = Vec::new();
    for (part, name) in PARTS {
        let groups =
            requested_groups(&identity, &BackupRequest { part, ids: None }).expect("it names no group");
        for (id, group) in groups.into_iter().enumerate() {
            respond(world, &ApiRequest::new("PUT", "backup/hold"))?;
            let request = ApiRequest::new("GET", &format!("backup/{name}?ids={id}"));
            let stream = (0..ATTEMPTS_MAX).find_map(|_| copy_group(world, group, &request));
            if stream.is_none() && world.failures.is_empty() {
                world.failures.push(format!("no node answers {request}"));
            }
            streams.push(stream?);
        }
    }
    Some(streams)
}

/// Asks any node with a replica, after it has done what the thread of a real backup asks its hub for.
fn copy_group(world: &mut World, group: holdfast_log::GroupId, request: &ApiRequest) -> Option<Vec<u8>> {
    let mut hosts = serving_hosts(world);
    // A node without a replica would let seconds of traffic pass before it says so.
    hosts.retain(|host| {
        world.hosts[*host].node.as_ref().is_some_and(|node| node.reader.bounds(group).is_some())
    });
    let host = *hosts.get(world.seed.below(hosts.len().max(1) as u64) as usize)?;
    let (reply, mut answer) = oneshot::channel();
    world.hosts[host].node.as_ref()?.ask(Query::Backup(BackupQuery::CatchUp { groups: vec![group], reply }));
    let mut caught_up = Err(TryRecvError::Empty);
    while caught_up == Err(TryRecvError::Empty) && world.failures.is_empty() {
        step_with_traffic(world);
        caught_up = answer.try_recv();
    }
    if caught_up != Ok(true) {
        return None;
    }
    // The hub syncs its log for this. Nobody waits for the moment, so it goes on at once.
    let sync = BackupQuery::StandStill {
        reader: Weak::new(),
        begun: mpsc::sync_channel(1).0,
        end: mpsc::channel().1,
    };
    let node = world.hosts[host].node.as_ref()?;
    node.ask(Query::Backup(sync));
    // The route asks the hub before it reads, so it comes behind the sync.
    let exchange = node.request(request.clone());
    wait(world, "a part of the backup", |_| exchange.has_ended());
    let response = exchange.response();
    (response.status == 200 && response.is_complete).then_some(response.body)
}

/// Kills all nodes, and puts one in their place that starts from the backup.
fn replace_site(world: &mut World, streams: &[Vec<u8>]) {
    (0..world.hosts.len()).for_each(|host| world.crash(host));
    for client in 0..world.clients.len() {
        world.disconnect(client, true, false);
        world.clients[client].retired |= world.clients[client].only_node.take().is_some();
        world.clients[client].avoids = None;
    }
    world.sockets.clear();
    let former = &world.hosts[0];
    let files = Some(NodeFiles::new(""));
    let config = NodeConfig { members: Vec::new(), joins: false, files, ..former.config.clone() };
    let mut host = Host::new(config, &world.time, None, &former.environment.targets);
    match backup::restore(streams, &host.environment.disk) {
        Ok(identity) => host.config.identity = identity,
        Err(error) => return world.failures.push(format!("the restore has failed: {error}")),
    }
    // The real id is random.
    host.config.identity.cluster_id = "00000000-0000-4000-9000-000000000000".to_owned();
    world.hosts = vec![host];
    world.network = None;
}

/// What has happened since all was quiet.
struct Course {
    events: Vec<Event>,
    backup: Range<Duration>,
    /// The time at which the site was lost.
    lost: Duration,
}

impl Course {
    fn messages(&self, select: impl Fn(&Event) -> Option<Message>) -> BTreeSet<Message> {
        self.events.iter().filter_map(select).collect()
    }

    fn find_losses(&self, world: &World, subscriber: &Subscriber) -> Vec<String> {
        let history = &world.recorder.history;
        let new = self.messages(|event| match event.kind {
            EventKind::Sent(message) if event.at > self.lost => Some(message),
            _ => None,
        });
        let owed = self.messages(|event| match event.kind {
            EventKind::Acked(message) if event.at < self.backup.start || new.contains(&message) => {
                Some(message)
            }
            _ => None,
        });
        // What only the lost site has delivered must come again, because the backup cannot know of it.
        let is_final = |at: Duration| at < self.backup.end || at > self.lost;
        let delivered = self.messages(|event| match event.kind {
            EventKind::Delivered { subscriber: to, message, .. }
                if to == subscriber.index && is_final(event.at) =>
            {
                Some(message)
            }
            _ => None,
        });
        let held = self.messages(|event| match event.kind {
            EventKind::Delivered { subscriber: to, message, .. } if to == subscriber.index => Some(message),
            _ => None,
        });
        let name = &world.clients[subscriber.client].name;
        let describe = |message: &Message| {
            let publisher = &history.publishers[usize::from(message.publisher)].name;
            format!("{} #{} of {publisher}", history.topics[usize::from(message.topic)], message.seq)
        };
        let is_certain = |message: &&Message| {
            let publisher = &history.publishers[usize::from(message.publisher)];
            // A subscriber that still holds a QoS 2 message takes its repeat for the same one.
            let may_be_held = publisher.qos == 2 && held.contains(message);
            history.is_subscribed(subscriber.index, message.topic)
                && !may_delay(publisher)
                && !may_be_held
                && message_expiry(&publisher.name).is_none()
                && publisher.name != ERASER
                && forbidden_topic(&publisher.name) != Some(&history.topics[usize::from(message.topic)])
        };
        let lost = owed.difference(&delivered).filter(is_certain);
        let lost = lost.map(|message| format!("after a restore, {} never reached {name}", describe(message)));
        let reused = self.events.iter().filter_map(|event| match &event.kind {
            EventKind::Reused { subscriber: to, packet_id, came, .. } if *to == subscriber.index => {
                Some(format!(
                    "{} has the identifier {packet_id}, which {name} holds, and is discarded",
                    describe(came)
                ))
            }
            _ => None,
        });
        lost.chain(reused).collect()
    }
}
