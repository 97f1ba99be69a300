//! CONNECT and CONNACK: whether a client is accepted, and the session that it gets. MQTT 5.0, 3.1 and 3.2.

use std::net::SocketAddr;
use std::num::NonZero;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_codec::{
    ConnAck, ConnAckProperties, Connect, Property, Qos, RawProperties, ReasonCode, Version, Violation,
    connect_version,
};
use holdfast_node_access::{Mechanism, Policy};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::message::Record;
use holdfast_node_base::message::{Dependencies, Via};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::topic::{delayed, is_reserved};
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::history::without_position;
use holdfast_node_context::environment::Environment;
use holdfast_node_ingress::{self as ingress, Entrance, Origin, Rejected, new_record};
use holdfast_node_integration::bridge::mapping::{CLUSTER_PROPERTY, cluster_property};
use holdfast_node_integration::row::CLIENT_ID_PREFIX;
use holdfast_node_session::{
    DeliveryWindow, Inbound, Lifetime, LostIds, Outbound, Session, SessionClient, TopicAliases, UsedPath,
};
use holdfast_node_state::session::Attached;
use holdfast_node_state::session::op::Attach;
use holdfast_node_state::session::record::Will;

use crate::worker::connection::conn::{AcceptedConnect, PendingConnack};
use crate::worker::connection::connections::Connections;

/// Checks a CONNECT.
///
/// # Errors
/// The Reason Code of the CONNACK if it is refused.
pub(crate) fn check(
    env: &Environment,
    policy: Option<Arc<Policy>>,
    connect: &Connect<'_>,
) -> Result<(), ReasonCode> {
    let settings = &env.settings;
    if !connect.client_id_acceptable() || connect.client_id.starts_with(CLIENT_ID_PREFIX) {
        return Err(ReasonCode::ClientIdentifierNotValid);
    }
    if let Some(method) = connect.properties.auth_method {
        let is_offered = |policy: Arc<Policy>| Mechanism::named(method).is_some_and(|one| policy.offers(one));
        if !policy.is_some_and(is_offered) {
            return Err(ReasonCode::BadAuthenticationMethod);
        }
    }
    let Some(will) = &connect.will else { return Ok(()) };
    // Nobody could refuse a delayed will for a quota, and as an ordinary topic it would silently miss its target.
    let is_delayed = settings.delayed_publish && will.topic.starts_with(delayed::PREFIX);
    if is_delayed {
        return Err(ReasonCode::TopicNameInvalid);
    }
    let record = Record {
        qos: will.qos,
        retain: will.retain,
        properties: &will.forward,
        ..new_record(will.topic, will.payload)
    };
    match ingress::check(&settings.message_limits(), Origin::new(Entrance::Client, None), record) {
        Ok(checked) if checked.is_silent() => Err(ReasonCode::MalformedPacket),
        // Its rules are not known yet. A will for a reserved topic is left out later.
        Ok(_) | Err(Rejected::Reserved | Rejected::Forbidden | Rejected::Rule(_)) => Ok(()),
        Err(Rejected::Topic { .. }) => Err(ReasonCode::TopicNameInvalid),
        Err(Rejected::Characters) => Err(ReasonCode::MalformedPacket),
        Err(Rejected::PayloadTooLarge(_) | Rejected::PacketTooLarge(_)) if connect.version == Version::V5 => {
            Err(ReasonCode::PacketTooLarge)
        }
        Err(Rejected::PayloadTooLarge(_) | Rejected::PacketTooLarge(_)) => Err(ReasonCode::NotAuthorized),
        // [MQTT-3.2.2-13]
        Err(Rejected::RetainUnavailable) => Err(ReasonCode::RetainNotSupported),
    }
}

/// The operation that commits an accepted CONNECT, and the values for its CONNACK. `peer` is the address of the client.
pub(crate) fn attach(
    env: &mut Environment,
    key: ConnectionKey,
    peer: SocketAddr,
    connect: &Connect<'_>,
) -> AcceptedConnect {
    let will = will(env, connect);
    let settings = &env.settings;
    let properties = &connect.properties;
    let wanted_expiry = match connect.version {
        Version::V5 => properties.session_expiry.unwrap_or(0),
        _ if connect.clean_start => 0,
        _ => u32::MAX,
    };
    let expiry = wanted_expiry.min(settings.session_expiry_max);
    let keep_alive = match (settings.keep_alive_max, connect.version) {
        (0, _) | (_, Version::V3 | Version::V4) => connect.keep_alive,
        (max, Version::V5) if connect.keep_alive == 0 || connect.keep_alive > max => max,
        _ => connect.keep_alive,
    };
    let assigned = connect.client_id.is_empty();
    let client_id = if assigned { assigned_client_id(env, key) } else { connect.client_id.to_owned() };
    let attach = Attach {
        client_id,
        owner: env.owner(key),
        clean_start: connect.clean_start,
        expiry,
        will,
        level: u32::from(connect.version.level()),
        keep_alive: u32::from(keep_alive),
        peer: peer.to_string(),
        username: connect.username.unwrap_or_default().to_owned(),
        ..Attach::default()
    };
    let pending = PendingConnack {
        waits_since: env.now.monotonic,
        sent_at: None,
        has_will: connect.will.is_some(),
        declines_reasons: !properties.request_problem_information,
        version: connect.version,
        bridge: connect.bridge,
        keep_alive,
        assigned,
        receive_maximum: properties.receive_maximum.map_or(u16::MAX, NonZero::get),
        states_receive_maximum: properties.receive_maximum.is_some(),
        packet_max: properties.maximum_packet_size.map_or(u32::MAX, NonZero::get),
        topic_alias_maximum: properties.topic_alias_maximum,
        server_keep_alive: (keep_alive != connect.keep_alive).then_some(keep_alive),
        server_expiry: (expiry != wanted_expiry).then_some(expiry),
        response_information: properties.request_response_information,
        wants_cluster_id: cluster_property(&properties.user_properties).is_some(),
        access: None,
        scram: None,
        integration: None,
    };
    AcceptedConnect { pending, attach }
}

/// The will to keep. The bridge of mosquitto has one for a reserved topic, and works without it.
fn will(env: &mut Environment, connect: &Connect<'_>) -> Option<Will> {
    let will = connect.will.as_ref()?;
    if is_reserved(will.topic) && !env.is_own_bridge_state(connect.client_id, will.topic) {
        env.counters.dropped(Dropped::ReservedTopic);
        return None;
    }
    Some(Will {
        order: Default::default(),
        address: None,
        topic: will.topic.to_owned(),
        payload: Bytes::copy_from_slice(will.payload),
        properties: Bytes::copy_from_slice(&without_position(&will.forward)),
        qos: u32::from(will.qos.get()),
        retain: will.retain,
        delay: will.delay,
        expiry: will.message_expiry,
        username: String::new(),
        client: None,
        is_owned: false,
        lost_boot: None,
        connected_at: Some(env.now.group),
        heard_at: None,
        listener: None,
    })
}

/// A client id that is unique in the cluster: no boot epoch, and no connection key of a boot, is used twice.
fn assigned_client_id(env: &Environment, key: ConnectionKey) -> String {
    let context = &env.context;
    format!("auto-{}-{}-{}-{:x}", context.node, context.boot, context.worker, key.get())
}

/// Answers bytes that are no acceptable CONNECT, if it can be seen which answer their sender understands.
pub(crate) fn refuse_malformed(
    conns: &mut Connections,
    key: ConnectionKey,
    violation: Violation,
    bytes: &[u8],
) {
    let reason = violation.reason();
    let version = match connect_version(bytes, &conns.env.settings.limits) {
        Some(version) => version,
        // An unknown protocol level: CONNACK 0x01 is understood by all versions before 5.0 [MQTT-3.1.2-2].
        None if reason == ReasonCode::UnsupportedProtocolVersion => Version::V4,
        None => return,
    };
    // 3.1.1 answers two refusals: an unknown protocol level, and a client id [MQTT-3.1.3-9 of 3.1.1].
    let answered =
        matches!(reason, ReasonCode::UnsupportedProtocolVersion | ReasonCode::ClientIdentifierNotValid);
    if version == Version::V5 || answered {
        conns.write(key, |out| ConnAck::new(false, reason).encode(version, out));
    }
    conns.env.counters.refused(reason);
}

/// The session of a committed CONNECT.
pub(crate) fn session(env: &Environment, pending: &mut PendingConnack, attached: &Attached) -> Session {
    let core = &attached.record.core;
    let stated_window = if pending.states_receive_maximum {
        Some(pending.receive_maximum)
    } else {
        NonZero::new(env.settings.inflight_default).map(NonZero::get)
    };
    let window = stated_window.unwrap_or(u16::MAX).min(env.settings.inflight_max);
    let durable = core.durable() || attached.session_present;
    let mut outbound =
        if durable { Outbound::resume(window, &attached.record.window) } else { Outbound::clean(window) };
    if stated_window.is_some() {
        outbound.window.fix_at_max();
    } else if let Some(size) = env.context.shared.slow_readers.take(attached.publisher)
        && pending.keep_alive > 0
    {
        outbound.start_shrunk(size, env.now.monotonic);
    }
    if let Some(feed) = pending.integration.as_mut().and_then(|own| own.feed.as_mut()) {
        feed.resume(attached);
        outbound.window = DeliveryWindow::fixed(pending.receive_maximum);
    }
    let mut inbound = Inbound::resume(core, pending.version == Version::V5);
    inbound.has_will = pending.has_will;
    // To subscribers, the will of the connection before is as if it were the first message of this one.
    if let Some(Via::Log(partition)) = Dependencies(&attached.will_place).next().map(|place| place.path.via) {
        inbound.paths.note(UsedPath::Log(partition), false, env.second());
    }
    let mut client = SessionClient::new(pending.bridge, pending.access.take())
        .with_receive_maximum(pending.receive_maximum)
        .with_integration(pending.integration.take())
        .with_mechanism(pending.scram.as_ref().map(|proof| proof.mechanism));
    client.declines_reasons = pending.declines_reasons;
    client.packet_max = pending.packet_max;
    Session {
        client_id: core.client_id.as_str().into(),
        publisher: attached.publisher,
        group: env.context.route.session_group(&core.client_id),
        epoch: core.epoch,
        incarnation: core.incarnation,
        version: pending.version,
        client,
        lifetime: Lifetime { expiry: core.expiry, resumed: attached.session_present },
        subscriptions: Default::default(),
        requests: Default::default(),
        inbound,
        outbound,
        lost_ids: LostIds::new(durable && attached.record.window.has_lost_ids),
        aliases: TopicAliases::new(pending.topic_alias_maximum.min(env.settings.topic_alias_out_max)),
    }
}

/// Answers a committed CONNECT. Returns false if the answer is larger than the client accepts.
pub(crate) fn send_connack(
    conns: &mut Connections,
    key: ConnectionKey,
    pending: &PendingConnack,
    attached: &Attached,
) -> bool {
    if conns.open_session(key).client.integration.is_some() {
        return true;
    }
    let settings = Arc::clone(&conns.env.settings);
    let core = &attached.record.core;
    let deny = Fault::DenySession.is_in(settings.fault) && core.epoch.is_multiple_of(5);
    // The client id is not used: it may not be a valid topic level, and anybody who knows it can take the session over.
    let response = format!("response/{:x}/", core.incarnation);
    let mut user_properties = Vec::new();
    if pending.wants_cluster_id
        && let Some(id) = conns.env.context.shared.demand().cluster_id.get()
    {
        Property::UserProperty(CLUSTER_PROPERTY, id).encode(&mut user_properties);
    }
    // With this id the client gets the same session again, also on a listener with `session_id`.
    let id_in_rules = conns.open_session(key).client.client_id_in_rules().cloned();
    let assigned_id = id_in_rules.as_deref().unwrap_or(&core.client_id);
    let properties = ConnAckProperties {
        user_properties: RawProperties::new(&user_properties),
        session_expiry: pending.server_expiry,
        receive_maximum: NonZero::new(settings.receive_maximum),
        maximum_qos: Qos::ExactlyOnce,
        retain_available: settings.retained_available,
        maximum_packet_size: NonZero::new(settings.limits.packet_bytes_max),
        assigned_client_id: pending.assigned.then_some(assigned_id),
        topic_alias_maximum: settings.topic_alias_maximum,
        server_keep_alive: pending.server_keep_alive,
        response_information: pending.response_information.then_some(response.as_str()),
        auth_method: pending.scram.as_ref().map(|proof| proof.mechanism.name()),
        auth_data: pending.scram.as_ref().map(|proof| &*proof.message),
        ..ConnAckProperties::default()
    };
    let session_present = attached.session_present && !deny;
    let connack = ConnAck { session_present, reason: ReasonCode::Success, properties };
    conns.write_fitting(key, |out| connack.encode(pending.version, out))
}
