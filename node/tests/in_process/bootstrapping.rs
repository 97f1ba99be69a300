//! A hub whose cluster has not formed yet, because it reaches no other node.

use std::sync::Arc;

use holdfast_cluster::Member;
use holdfast_log::MemoryStore;
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::query::append::{Append, Writer};
use holdfast_node_channel::query::publish_outcome::PublishOutcome;
use holdfast_node_channel::query::{PublishedMessage, Query};
use holdfast_node_channel::{Mailbox, Request};
use holdfast_node_hub as hub;
use holdfast_node_ingress::{Admitted, AdmittedEntry};
use tokio::sync::oneshot;

use crate::subscribing::plan;

#[test]
fn a_publish_of_the_api_is_refused_before_the_cluster_has_its_key() {
    let mut config = plan(&Arc::new(MemoryStore::new()), &Arc::default(), &Arc::new(Mailbox::blocking()));
    config.members = (1..=3).map(|node| Member { node, ..Member::default() }).collect();
    config.members[0].uuid.clone_from(&config.identity.node_uuid);
    let mut hub = hub::open(config).expect("a sound store").hub;
    let message = PublishedMessage {
        topic: "kelp".to_owned(),
        payload: b"early".to_vec(),
        qos: 1,
        retain: false,
        expiry: None,
        properties: Vec::new(),
        is_silent: false,
    };
    let entry = AdmittedEntry::new(Routing::new(1, 1), Admitted::of_broker(message.record(0)));
    let (reply, mut outcome) = oneshot::channel();
    hub.turn(&mut vec![Request::Query(Query::Append(Append { entry, writer: Writer::Api, reply }))])
        .expect("nothing fails");
    assert_eq!(outcome.try_recv(), Ok(PublishOutcome::NotServing));
}
