//! A worker that gets more QoS 0 from other threads than it can deliver.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::common::client::Client;
use crate::common::cluster::Cluster;
use crate::common::wire::Message;
use crate::common::{StopOnDrop, eventually, metric};

/// With so many receivers, a message costs their worker more than it costs the publisher's node.
const RECEIVERS: usize = 30;

#[test]
fn a_worker_serves_its_clients_during_a_flood_from_another_node() {
    let mut cluster = Cluster::three();
    let mut publisher = cluster.node(0).clean(5, "publisher");
    let node = &*cluster.node(2);
    let mut bystander = node.clean(5, "bystander");
    let mut receivers: Vec<Client> = (0..RECEIVERS).map(|at| node.clean(5, &format!("r{at}"))).collect();
    receivers.iter_mut().for_each(|receiver| receiver.subscribe("flood", 0));
    let batch = Message::new("flood", 0, &[0; 200]).bytes(5).repeat(200);
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::SeqCst) {
                publisher.send(&batch);
            }
        });
        eventually("the mailbox of the worker is full", || {
            metric(node, r#"holdfast_messages_dropped_total{reason="queue_full"}"#) > 0
        });
        bystander.expect_silence();
        bystander.store("other", b"x");
    });
}
