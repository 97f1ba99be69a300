//! A member of a shared subscription loses its permission, and the subscription loses no message in silence.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_chaos::sim::ApiRequest;
use serde_json::json;

use super::helpers::devices::Devices;
use super::helpers::nodes::Nodes;
use super::helpers::observers::dropped;
use super::helpers::queue::dead_letters;
use crate::helpers::answers::text;
use crate::helpers::client::{Client, Connect};
use crate::helpers::packets::{PUBCOMP, PUBREL};
use crate::helpers::recording::Series;
use crate::helpers::users::allow;

const SHARE: &str = "$share/crew/jobs/#";
/// Bursts of jobs before a change, and after it.
const BURSTS_AROUND: usize = 15;

/// Each member has a user and a role of its own name.
struct Share {
    nodes: Nodes,
    publisher: Devices,
    members: Vec<Client>,
    received: Vec<String>,
}

impl Share {
    fn new() -> Self {
        let nodes = Nodes::start::<3>("").with_detour();
        let mut publisher = Devices::default();
        publisher.add(&user_at(&nodes, "publisher", 0), "jobs");
        Self { nodes, publisher, members: Vec::new(), received: Vec::new() }
    }

    fn join(&mut self, member: &str, node: usize, qos: u8) {
        let mut client = user_at(&self.nodes, member, node).connect();
        client.subscribe(SHARE, qos);
        self.members.push(client);
    }

    /// Sends a request while jobs are at each stage of their way.
    fn change_under_load(&mut self, request: ApiRequest) {
        (0..BURSTS_AROUND).for_each(|_| self.begin_burst());
        let exchange = self.nodes[0].begin(request);
        while !exchange.has_ended() {
            self.begin_burst();
        }
        assert!(exchange.response().is_success(), "{}", exchange.response().text());
        (0..BURSTS_AROUND).for_each(|_| self.begin_burst());
        self.publisher.finish();
    }

    fn begin_burst(&mut self) {
        self.publisher.begin_burst(4, &[2]);
        self.nodes[0].sleep(Duration::from_millis(2));
    }

    /// Waits until each job has arrived, and returns the number of repeats.
    #[track_caller]
    fn await_all(&mut self) -> usize {
        let count_different = || {
            self.received.extend(self.members.iter_mut().flat_map(Client::drain).map(|job| job.text()));
            BTreeSet::from_iter(&self.received).len()
        };
        self.nodes[0].until(count_different, |different| *different == self.publisher.sent());
        self.received.len() - self.publisher.sent()
    }
}

fn user_at(nodes: &Nodes, user: &str, node: usize) -> Connect {
    nodes[node].client(user).durable().user(&nodes[0].user_with_role(user, json!({})))
}

fn set_role(member: &str, filters: &[&str]) -> ApiRequest {
    ApiRequest::new("PUT", &format!("access/roles/{member}")).json(&allow(filters))
}

#[test]
fn what_was_not_sent_to_a_member_without_its_role_goes_to_another() {
    for (qos, strategy) in [(2, "round_robin"), (2, "hash_topic"), (1, "round_robin"), (0, "round_robin")] {
        let mut share = Share::new();
        share.nodes[0].put("shared_policies/crew", json!({ "strategy": strategy }));
        let members = ["a", "b", "c"];
        for (node, member) in members.iter().enumerate() {
            share.join(member, node, qos);
        }
        // One member after the other, so that some are on another node than the dispatcher.
        for member in members {
            share.change_under_load(set_role(member, &[]));
            if member != "c" {
                share.change_under_load(set_role(member, &["#"]));
            }
        }
        let repeats = share.await_all();
        assert!(qos == 1 || repeats == 0, "{repeats} repeats at QoS {qos}");
        assert!(dead_letters(&share.nodes[0], "crew").is_empty());
    }
}

#[test]
fn a_member_that_is_closed_for_good_keeps_only_what_was_sent_to_it() {
    let mut share = Share::new();
    share.join("stays", 0, 2);
    for (node, member) in ["a", "b", "c"].iter().enumerate() {
        share.join(member, node, 2);
    }
    share.change_under_load(ApiRequest::new("PUT", "access/blocks/user/a").json(&json!({})));
    share.change_under_load(ApiRequest::new("DELETE", "access/users/b"));
    share.change_under_load(ApiRequest::new("PUT", "access/blocks/client_id/c").json(&json!({})));
    assert_eq!(share.await_all(), 0);
}

#[test]
fn a_sent_message_of_a_member_that_returns_without_its_role_is_a_dead_letter() {
    let series = Series::begin();
    for (has_policy, drops) in [(true, 1), (false, 2)] {
        let mut share = Share::new();
        let operator = share.nodes[0].clone();
        if has_policy {
            operator.put("shared_policies/crew", json!({}));
        }
        let login = operator.user_with_role("only", json!({}));
        let [at_second, at_third] =
            [1, 2].map(|at| share.nodes[at].client("only").durable().manual().user(&login));
        let mut member = at_second.connect();
        member.subscribe(SHARE, 2);
        share.publisher.burst(1, &[2]);
        let sent = member.message();
        member.disconnect();
        operator.put("access/roles/only", allow(&[]));
        share.publisher.burst(1, &[2]);

        let mut member = at_third.connect();
        assert_eq!(member.expect(PUBREL).packet_id(), sent.packet_id);
        member.acknowledge(PUBCOMP, sent.packet_id, 0).expect_nothing();
        assert_eq!(dropped(&operator, &series, "not_authorized"), drops);
        // The subscription has kept the later message, although no member could read it.
        operator.put("access/roles/only", allow(&["#"]));
        assert_eq!(member.payloads(1), ["0 1"]);
        let letters = dead_letters(&operator, "crew");
        assert_eq!(letters.len(), 1);
        for letter in letters {
            assert_eq!(
                ["reason", "member", "status"].map(|name| text(&letter[name])),
                ["not_authorized", "only", "135"]
            );
        }
    }
}
