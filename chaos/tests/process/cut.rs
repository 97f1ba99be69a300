//! Three nodes, two of which do not reach each other: a node that cannot know of a takeover does not serve the old
//! owner.

use std::time::{Duration, Instant};

use holdfast_chaos::cluster::{Cluster, ClusterConfig};
use holdfast_chaos_net::client::{Client, clean_connect};
use holdfast_chaos_net::endpoint::Endpoint;
use holdfast_chaos_net::proxy::Rule;
use holdfast_chaos_net::seed::Seed;

use crate::binary;

/// Longer than any step takes, also on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Enough client ids for session groups with different leaders.
const CLIENTS: usize = 24;

fn connect(endpoint: &Endpoint, client_id: &str) -> Client {
    let until = Instant::now() + TIMEOUT;
    loop {
        match Client::open(endpoint, &clean_connect(client_id), Duration::from_secs(10)) {
            Ok((client, connack)) if connack.code == 0 => return client,
            other => assert!(Instant::now() < until, "{:?}", other.map(|(_, connack)| connack)),
        }
    }
}

fn closes(client: &mut Client) -> bool {
    let until = Instant::now() + TIMEOUT;
    while Instant::now() < until {
        if client.read(|_| true).is_err() {
            return true;
        }
    }
    false
}

#[test]
fn an_old_owner_is_disconnected_also_where_its_node_cannot_reach_the_leader() {
    let config = ClusterConfig { proxied: true, ..ClusterConfig::new(binary::holdfast(), 3) };
    let cluster = Cluster::local(&config, &mut Seed::new(1)).expect("three nodes can be prepared");
    cluster.start_all(TIMEOUT).expect("all nodes serve");
    let proxy = cluster.proxy().expect("the cluster has a proxy");
    let [to, from] = [0, 2].map(|node| cluster.nodes()[node].mqtt());
    let names: Vec<String> = (0..CLIENTS).map(|number| format!("diver-{number}")).collect();
    let mut old: Vec<Client> = names.iter().map(|name| connect(from, name)).collect();
    let cut = [proxy.add_rule(1, 2, Rule::CUT), proxy.add_rule(2, 1, Rule::CUT)];
    let new: Vec<Client> = names.iter().map(|name| connect(to, name)).collect();
    for (name, client) in names.iter().zip(&mut old) {
        assert!(closes(client), "{name} is still served by a node that cannot know of its new owner");
    }
    cut.into_iter().for_each(|id| proxy.remove_rule(id));
    drop(new);
    // The cut node accepts clients again.
    connect(from, &names[0]);
}
