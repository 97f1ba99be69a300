//! Requests that describe the cluster and its views, and the refusal of Produce.

use holdfast_node_access::RefusalCode;

use std::collections::{BTreeMap, BTreeSet};

use super::broker::Broker;
use crate::clients::Client;
use crate::wire::{Encoder, ErrorCode, Topics, VERSIONS};

const TOPIC_RESOURCE: i8 = 2;
/// What a view is, in the settings of a Kafka topic.
const TOPIC_CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "delete"),
    ("compression.type", "uncompressed"),
    ("message.timestamp.type", "CreateTime"),
    ("retention.bytes", "-1"),
];
pub(super) const READ_ONLY: &str = "Kafka clients can only read; publish by MQTT or the HTTP API";

pub(super) fn api_versions(out: &mut Encoder) {
    if out.version == 3 {
        // The flexible encoding: a count plus one, and no tagged fields.
        out.error(None).i8(VERSIONS.len() as i8 + 1);
        for (key, versions) in VERSIONS {
            out.i16(key).i16(*versions.start()).i16(*versions.end()).i8(0);
        }
        out.no_throttle().i8(0);
        return;
    }
    // A later version is answered in version 0. That is a step of the negotiation, so it is not counted.
    let is_known = (0..3).contains(&out.version);
    out.i16(if is_known { 0 } else { ErrorCode::UnsupportedVersion as i16 });
    out.array(VERSIONS, |out, (key, versions)| out.i16(key).i16(*versions.start()).i16(*versions.end()));
    if is_known {
        out.since(1).no_throttle();
    }
}

pub(super) fn metadata(broker: &Broker, client: &Client, names: Option<BTreeSet<String>>, out: &mut Encoder) {
    let (context, endpoints) = (&broker.context, broker.endpoints(client));
    out.since(3).no_throttle();
    out.array(&endpoints, |out, (node, endpoint)| {
        out.i32(*node as i32).string(&endpoint.host).i32(endpoint.port.cast_signed());
        out.since(1).nullable_string(None) // rack
    });
    out.since(2).nullable_string(context.config.log.shared.demand().cluster_id.get().map(String::as_str));
    out.since(1).i32(endpoints.keys().next().map_or(-1, |controller| *controller as i32));
    let names = names.unwrap_or_else(|| {
        context.views.borrow().keys().filter(|name| client.view(name).is_ok()).cloned().collect()
    });
    out.array(names, |out, name| {
        let error = client.view(&name).err();
        if let Some(reason) = error.and_then(|_| client.refusal(&*context.view(&name)?)) {
            client.report(RefusalCode::KafkaView.about("view", &name), format!("the view {name} {reason}"));
        }
        out.error(error).string(&name).since(1).i8(0); // is_internal
        out.array(context.config.route.all_partitions().take_while(|_| error.is_none()), |out, partition| {
            let (node, topology) =
                (broker.node_for(partition.group(), &endpoints), context.topology.borrow());
            let others =
                topology.groups.get(&partition.group()).into_iter().flat_map(|place| &place.replicas);
            let replicas = [&node]
                .into_iter()
                .chain(others.filter(|other| **other != node && endpoints.contains_key(other)))
                .map(|node| *node as i32);
            out.error(None).i32(partition.get().into()).i32(node as i32).since(7).no_epoch();
            out.array(replicas.clone(), Encoder::i32).array(replicas, Encoder::i32);
            out.since(5).empty_array() // offline_replicas
        });
        out.since(8).no_operations()
    });
    out.since(8).no_operations();
}

/// Any node passes the requests of a group on, so the answer only saves a hop.
pub(super) fn find_coordinator(broker: &Broker, client: &Client, group: Option<String>, out: &mut Encoder) {
    out.since(1).no_throttle();
    let (error, code, message) = match (group, client.caller(true)) {
        (None, _) => (ErrorCode::TransactionalIdAuthorizationFailed, RefusalCode::Protocol, READ_ONLY),
        (_, Err(error)) => (error, RefusalCode::KafkaView, "there is no view that this client may read"),
        (Some(id), Ok(_)) => {
            let endpoints = broker.endpoints(client);
            let node = broker.node_for(broker.context.session_group(&id), &endpoints);
            out.error(None)
                .since(1)
                .nullable_string(None)
                .i32(node as i32)
                .string(&endpoints[&node].host)
                .i32(endpoints[&node].port.cast_signed());
            return;
        }
    };
    client.report(code, message);
    out.error(Some(error)).since(1).string(message).i32(-1).string("").i32(-1);
}

pub(super) fn describe_configs(
    client: &Client,
    resources: BTreeMap<(i8, String), Option<Vec<String>>>,
    out: &mut Encoder,
) {
    out.no_throttle().array(resources, |out, ((kind, name), keys)| {
        let view = (kind == TOPIC_RESOURCE).then(|| client.view(&name).map(|view| view.backlog_ms));
        let retention_ms = view.and_then(Result::ok).map(|ms| ms.to_string());
        let configs = retention_ms
            .iter()
            .flat_map(|ms| TOPIC_CONFIGS.into_iter().chain([("retention.ms", ms.as_str())]));
        let is_wanted = |key: &str| {
            keys.as_ref().is_none_or(|keys| keys.is_empty() || keys.iter().any(|wanted| wanted == key))
        };
        out.error(view.and_then(Result::err)).nullable_string(None).i8(kind).string(&name);
        out.array(configs.filter(|(key, _)| is_wanted(key)), |out, (key, value)| {
            // Read only, a default, not sensitive, no synonyms; a string without documentation.
            out.string(key)
                .string(value)
                .i8(1)
                .i8(5)
                .i8(0)
                .empty_array()
                .since(3)
                .i8(2)
                .since(3)
                .nullable_string(None)
        })
    });
}

/// Frameworks start an idempotent producer even if they only read. All get the same id, since none can write with it.
pub(super) fn init_producer_id(client: &Client, is_transactional: bool, out: &mut Encoder) {
    out.no_throttle();
    if is_transactional {
        client.report(RefusalCode::Protocol, READ_ONLY);
        out.error(Some(ErrorCode::TransactionalIdAuthorizationFailed)).i64(-1).i16(-1);
    } else {
        out.error(None).i64(0).i16(0); // producer_id, producer_epoch
    }
}

pub(super) fn refuse_produce(topics: Topics<()>, out: &mut Encoder) {
    out.topics(topics, |out, ()| {
        out.error(Some(ErrorCode::PolicyViolation))
            .offset(None)
            .offset(None)
            .since(5)
            .offset(None)
            .since(8)
            .empty_array()
            .since(8)
            .string(READ_ONLY)
    });
    out.no_throttle();
}
