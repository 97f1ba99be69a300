//! Sessions of integrations: durable sessions whose client runs in this node.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use holdfast_codec::Version;
use holdfast_node_base::topic::is_reserved;
use holdfast_node_channel::sys_topics::Value;
use holdfast_node_channel::{ConnectionKey, FeedEvent, FeedRequest, OpenedFeed};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::settings::Settings;
use holdfast_node_integration::row::client_id;
use holdfast_node_session::{Feed, IntegrationClient};
use holdfast_node_state::session::op::{Attach, Kind, RecordTarget, Release};
use holdfast_node_state::session::record::NEVER;

use super::connection::conn::{PendingConnack, Phase};
use super::connection::connections::Connections;
use super::delivery::Delivery;
use super::delivery::bridge_retained::resend_after_backlog;
use super::delivery::taken_letters::release_of;

/// Address of a connection without a socket.
const NO_ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// Makes a new connection the owner of the session of an integration. The session is restored as that of any client, but
/// no CONNACK is written.
pub(crate) fn attach(
    conns: &mut Connections,
    key: ConnectionKey,
    client: IntegrationClient,
    version: Version,
) {
    let owner = conns.env.owner(key);
    let Some(conn) = conns.get(key) else { return };
    let attach = Attach {
        client_id: client_id(&client.assignment.name),
        owner,
        expiry: NEVER,
        level: u32::from(version.level()),
        peer: conn.peer.address().to_string(),
        ..Attach::default()
    };
    conn.phase = Phase::Connecting(Box::new(PendingConnack {
        // No client waits for it.
        waits_since: u64::MAX,
        sent_at: None,
        declines_reasons: false,
        has_will: false,
        version,
        bridge: false,
        keep_alive: 0,
        assigned: false,
        receive_maximum: client.assignment.settings.window,
        states_receive_maximum: true,
        packet_max: u32::MAX,
        topic_alias_maximum: 0,
        server_keep_alive: None,
        server_expiry: None,
        response_information: false,
        wants_cluster_id: false,
        access: client.assignment.role.as_ref().map(|role| Box::new(role.context())),
        scram: None,
        integration: Some(Box::new(client)),
    }));
    let env = &mut conns.env;
    env.context.connected_clients.fetch_add(1, Ordering::Relaxed);
    env.send_session_op(
        key,
        Awaited::Connect,
        env.context.route.session_group(&attach.client_id),
        Kind::Attach(attach),
    );
}

/// The connections of this worker that have a feed instead of a socket.
#[derive(Debug, Default)]
pub(crate) struct IntegrationSessions {
    connections: Vec<FeedConnection>,
}

#[derive(Debug)]
struct FeedConnection {
    key: ConnectionKey,
    /// Whether the integration thread knows that the session is attached.
    is_announced: bool,
    /// Whether the integration thread has asked for its end.
    must_close: bool,
}

impl IntegrationSessions {
    pub(crate) fn is_empty(&self) -> bool {
        self.connections.is_empty()
    }

    /// Handles a request of the integration thread. A worker that `is_stopping` opens no feed.
    pub(crate) fn handle(&mut self, conns: &mut Connections, request: FeedRequest, is_stopping: bool) {
        match request {
            FeedRequest::Open(assignment, _) if is_stopping || assignment.boot != conns.env.context.boot => {}
            FeedRequest::Open(assignment, sender) => {
                let key = conns.insert(NO_ADDRESS);
                let feed = Some(Feed {
                    sender,
                    messages: Vec::new(),
                    target: Default::default(),
                    connected_at: Default::default(),
                    owes_retained: false,
                });
                attach(conns, key, IntegrationClient { assignment, feed }, Version::V5);
                self.connections.push(FeedConnection { key, is_announced: false, must_close: false });
            }
            FeedRequest::Finish(key, packet_ids) => finish(conns, key, &packet_ids),
            FeedRequest::Packets(key, mut bytes) => {
                if let Some(conn) = conns.get(key) {
                    conn.count_received(bytes.len());
                    conn.input.append(&mut bytes);
                }
            }
            FeedRequest::ForgetIncoming(key) => {
                let Some(session) = conns.session(key) else { return };
                let (client_id, epoch, group) = (session.client_id.to_string(), session.epoch, session.group);
                let release = Release { client_id, epoch, packet_ids: session.inbound.forget_qos2() };
                conns.env.send_unanswered_op(group, Kind::Release(release));
            }
            FeedRequest::RecordTarget(key, target) => {
                let Some(session) = conns.session(key) else { return };
                let (client_id, group) = (session.client_id.to_string(), session.group);
                let op = Kind::RecordTarget(RecordTarget { client_id, target: *target });
                conns.env.send_session_op(key, Awaited::BridgeTarget, group, op);
            }
            FeedRequest::CountOutputs(entries) => {
                let records = entries.iter().flat_map(|entry| entry.records());
                // Dead letters share the entries.
                for output in records.filter(|record| !is_reserved(record.topic)) {
                    conns.env.topic_counts.count(&output, conns.env.now.group);
                }
            }
            FeedRequest::Close(key) => {
                self.connections
                    .iter_mut()
                    .filter(|one| one.key == key)
                    .for_each(|one| one.must_close = true);
            }
        }
    }

    /// The connections with packets that are not handled.
    pub(crate) fn with_input(&self, conns: &mut Connections) -> Vec<ConnectionKey> {
        let keys = self.connections.iter().map(|one| one.key);
        keys.filter(|key| conns.get(*key).is_some_and(|conn| !conn.input.is_empty())).collect()
    }

    /// End of turn: sends the messages of this turn. Returns the connections that have ended; the caller removes them.
    pub(crate) fn end_turn(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
    ) -> Vec<ConnectionKey> {
        let ended = self.connections.extract_if(.., |one| one.must_close || one.flush(conns).is_none());
        let ended = ended.map(|one| one.key).collect();
        for one in &self.connections {
            resend_after_backlog(conns, delivery, one.key);
        }
        ended
    }

    /// Passes the statistics of `$SYS` to the bridges. They select by their filters and roles.
    pub(crate) fn send_statistics(&self, conns: &mut Connections, values: &Arc<[Value]>) {
        for one in self.connections.iter().filter(|one| one.is_announced) {
            let client = conns.session(one.key).and_then(|session| session.client.integration.as_ref());
            if client.is_some_and(|client| client.assignment.settings.bridge().is_some()) {
                notify(conns, one.key, FeedEvent::Statistics(Arc::clone(values)));
            }
        }
    }
}

impl FeedConnection {
    /// Sends the events of this turn. `None`: one of the two sides has ended.
    fn flush(&mut self, conns: &mut Connections) -> Option<()> {
        let Settings { limits, payload_bytes_max, allow_control_characters, .. } = *conns.env.settings;
        let retain_available = conns.env.settings.retained_available;
        let delayed_publish = conns.env.settings.delayed_publish;
        let conn = conns.get(self.key).filter(|conn| !conn.is_closing())?;
        let packets = std::mem::take(&mut conn.output);
        let Some(session) = conn.session() else { return Some(()) };
        let feed = session.client.feed().filter(|feed| !feed.sender.is_closed())?;
        if !std::mem::replace(&mut self.is_announced, true) {
            let (connection, epoch, target) = (self.key, session.epoch, std::mem::take(&mut feed.target));
            let flights = session.outbound.flights().filter(|flight| flight.exactly_once);
            let opened = OpenedFeed {
                connection,
                epoch,
                limits,
                retain_available,
                allow_control_characters,
                payload_bytes_max,
                delayed_publish,
                target,
                resumed_qos2: flights.map(|flight| flight.packet_id).collect(),
            };
            feed.sender.send(FeedEvent::Opened(Box::new(opened))).ok()?;
        }
        if !packets.is_empty() {
            feed.sender.send(FeedEvent::Packets(packets)).ok()?;
        }
        if !feed.messages.is_empty() {
            feed.sender.send(FeedEvent::Messages(std::mem::take(&mut feed.messages))).ok()?;
        }
        Some(())
    }
}

/// Finishes messages, so that there is room for others.
fn finish(conns: &mut Connections, key: ConnectionKey, packet_ids: &[u16]) {
    let now = conns.env.now.monotonic;
    let Some(session) = conns.session(key) else { return };
    let mut releases = Vec::new();
    for packet_id in packet_ids {
        let flight = session.outbound.finish(*packet_id, now);
        releases.extend(flight.and_then(|flight| release_of(&flight, session)));
    }
    conns.env.out.requests.append(&mut releases);
    conns.window_changed(key.slot);
    conns.schedule_catch_up(key.slot);
}

/// Sends an event to the integration thread at once.
pub(crate) fn notify(conns: &mut Connections, key: ConnectionKey, event: FeedEvent) {
    if let Some(feed) = conns.session(key).and_then(|session| session.client.feed()) {
        // The end of the turn notices a closed channel.
        let _ = feed.sender.send(event);
    }
}
