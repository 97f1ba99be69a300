//! A hub whose cluster has not formed yet, because it reaches no other node.

use std::sync::Arc;

use holdfast_node::admin::{PublishOutcome, PublishedMessage, Query};
use holdfast_node::channel::{Mailbox, Request};
use holdfast_node::cluster::Member;
use holdfast_node::hub;
use holdfast_node::log::MemoryStore;
use tokio::sync::oneshot;

use crate::subscribing::plan;

#[test]
fn a_publish_of_the_api_is_refused_before_the_cluster_has_its_key() {
    let mut config = plan(&Arc::new(MemoryStore::new()), &Arc::default(), &Arc::new(Mailbox::blocking()));
    config.members = (1..=3).map(|node| Member { node, ..Member::default() }).collect();
    config.members[0].uuid.clone_from(&config.identity.node_uuid);
    let mut hub = hub::open(config).expect("a sound store").hub;
    let message = Box::new(PublishedMessage {
        topic: "kelp".to_owned(),
        payload: b"early".to_vec(),
        qos: 1,
        retain: false,
        expiry: None,
        properties: Vec::new(),
        is_silent: false,
    });
    let (reply, mut outcome) = oneshot::channel();
    hub.turn(&mut vec![Request::Query(Query::Publish { message, reply })]).expect("nothing fails");
    assert_eq!(outcome.try_recv(), Ok(PublishOutcome::NotServing));
}
