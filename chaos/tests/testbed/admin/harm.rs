//! Every change states its harm.

use holdfast_chaos::sim::ApiRequest;
use serde_json::{Value, json};

use super::changes::{
    HARMLESS, add_users, allowing, apply, delete, device, post, put, removed, removed_user, resource, user,
};
use crate::helpers::answers::{becomes, column, encoded, list, settled};
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, node, seconds};
use crate::helpers::packets::message;
use crate::helpers::sessions::{leave_session, repeated, subscriber, wait_until_away};

/// A document with further or other fields.
fn with(document: &Value, fields: Value) -> Value {
    let mut all = document.as_object().expect("an object").clone();
    all.extend(fields.as_object().expect("an object").clone());
    all.into()
}

/// Saves an integration whose target is down, and pauses it.
fn paused(node: &Node, name: &str, settings: &Value) {
    let integration = node.integration(name).put(settings.clone());
    integration.post("pause", json!({}));
    integration.wait_for_state("paused");
}

#[test]
fn a_plan_counts_over_all_nodes() {
    let nodes = settled::<3>("");
    let pumps = ["pump-0", "pump-1", "pump-2", "pump-3", "pump-4", "pump-5"];
    // More than one request takes.
    let spares: Vec<String> = (0..600).map(|number| format!("spare-{number}")).collect();
    let mut fleet = [&["erp"], &pumps[..], &["new-1", "new-2"]].concat();
    fleet.extend(spares.iter().map(String::as_str));
    add_users(&nodes[0], &fleet);
    let mut clients: Vec<Client> = (0..6).map(|at| device(&nodes[at % 3], pumps[at]).connect()).collect();
    leave_session(device(&nodes[1], "new-1"), "to/new-1");
    leave_session(device(&nodes[2], "new-2"), "to/+");
    let mut erp = device(&nodes[0], "erp").connect();
    erp.publish_all(repeated("to/new-1", 3).chain(repeated("to/other", 2)).chain(repeated("elsewhere", 4)));

    let block = resource("blocks", "pattern/pump-[1-3]", json!({}));
    let older = apply([block].into_iter().chain(fleet[3..].iter().map(|name| removed_user(name))));
    let effects = older.needs_yes(&nodes[1]);
    let without_names: Vec<&str> = effects.iter().filter_map(|effect| effect.split(" (").next()).collect();
    let lost = "gives up 8 waiting messages of those sessions";
    assert_eq!(without_names, ["disconnects 5 clients", "removes 606 users", "gives up 2 sessions", lost]);
    for client in &mut clients {
        client.publish("t", "asking changes nothing");
    }
    older.make(&nodes[0]);
    let reasons: Vec<_> = clients[1..].iter_mut().map(Client::wait_until_closed).collect();
    assert_eq!(reasons, [0x98, 0x98, 0x98, 0x87, 0x87].map(Some));
    clients[0].publish("t", "still connected");
}

#[test]
fn the_clients_of_a_silent_node_are_unknown_harm_but_blocking_and_disabling_need_no_yes() {
    let nodes = settled::<3>("");
    add_users(&nodes[0], &["ann"]);
    // The meta group keeps its leader, so only the count fails.
    let leader = &nodes[nodes[0].get("cluster")["meta_group"]["leader"].as_u64().unwrap() as usize - 1];
    let silent = (leader.at + 1) % 3;
    leader.testbed().set_frozen(silent, true);

    let harm = apply([resource("blocks", "user/nobody", json!({}))]).harm(leader);
    assert!(harm.effects.is_empty(), "{harm:?}");
    assert!(harm.unknown[0].contains(&format!("node {} are not counted", silent + 1)), "{harm:?}");
    let block = put("access/blocks/user/eve", json!({}));
    let harm = block.harm(leader);
    assert!(!harm.needs_confirmation && harm.unknown[0].contains("are not counted"), "{harm:?}");
    let disabled = json!({ "disabled": true });
    let request = json!({ "method": "PATCH", "path": "access/users/ann", "body": disabled });
    assert_eq!(leader.post("harm", json!({ "request": request }))["needs_confirmation"], false);
    block.make(leader);
    leader.get_until("access/users/ann", |_| true);
    leader.ok("PATCH", "access/users/ann", disabled);
    leader.testbed().set_frozen(silent, false);
    assert!(device(leader, "ann").try_connect().is_err());
}

#[test]
fn an_integration_counts_the_backlog_that_its_new_filters_leave_behind() {
    let node = node("");
    let saved = json!({ "kind": "http", "url": "http://down/", "topics": ["erp/+/order"] });
    paused(&node, "orders", &saved);
    // More than one count of the reader takes.
    node.publish_all((0..750).map(|number| message(&format!("erp/{}/order", number % 3), [0; 16_000])));
    node.publish_all(repeated("erp/0/other", 50));
    let changed = |fields| apply([resource("integrations", "orders", with(&saved, fields))]).effects(&node);
    let ended = "ends for the integration orders the delivery of erp/+/order";
    let lost = |count: u32| format!("gives up {count} waiting messages of the integration orders");

    assert_eq!(changed(json!({ "topics": ["erp/+/orders"] })), [ended, &lost(750)]);
    assert_eq!(changed(json!({ "topics": ["erp/0/#"] })), [ended, &lost(500)]);
    assert_eq!(changed(json!({ "topics": ["erp/#"], "url": "http://down/other" })), HARMLESS);
    assert_eq!(changed(json!({ "when": "topic == 'erp/0/order'" })), [lost(500)]);
    assert_eq!(
        changed(json!({ "dead_letter": "drop", "backlog_age": "1h" })),
        ["ends for the integration orders the dead letters and the protection of a part of its backlog"]
    );
    assert_eq!(apply([removed("integrations", "orders")]).effects(&node)[1..], [lost(750)]);
    let seek = |to: &str| post("integrations/orders/seek", json!({ "to": to })).make_unasked(&node);
    assert_eq!(seek("earliest"), HARMLESS);
    let narrow =
        put("integrations/orders", with(&saved, json!({ "topics": ["erp/1/order", "erp/2/order"] })));
    assert_eq!(narrow.needs_yes(&node)[1..], [lost(250)]);
    narrow.make(&node);
    assert_eq!(seek("now"), [lost(500)]);
}

#[test]
fn whatever_may_fail_on_the_backlog_of_an_integration_without_dead_letters_needs_a_yes() {
    let node = node("");
    let saved = json!({ "kind": "http", "url": "http://down/", "topics": ["t"], "dead_letter": "drop" });
    paused(&node, "out", &saved);
    let change = |fields| put("integrations/out", with(&saved, fields));
    assert_eq!(change(json!({ "url": "http://down/other" })).effects(&node), HARMLESS);
    node.publish_all((0..30).map(|_| message("t", "no JSON")));
    assert_eq!(
        change(json!({ "when": "payload.celsius > 20" })).needs_yes(&node),
        ["gives up 30 waiting messages of the integration out"]
    );
    assert_eq!(
        change(json!({ "url": "http://down/other" })).needs_yes(&node),
        [
            "may drop 30 waiting messages of the integration out: it keeps no dead letters, and its requests change"
        ]
    );
    assert_eq!(change(json!({ "concurrency": 2 })).effects(&node), HARMLESS);
    assert_eq!(
        change(json!({ "url": "http://down/other", "dead_letter": "publish" })).effects(&node),
        HARMLESS
    );
}

#[test]
fn a_bridge_states_the_filter_that_it_no_longer_receives() {
    let node = node("");
    let bridge =
        |filters| json!({ "kind": "mqtt", "server": "mqtt://down", "client_id": "edge", "in": filters });
    node.put("integrations/edge", bridge(json!([{ "filter": "a/#" }, { "filter": "b" }])));
    assert_eq!(
        put("integrations/edge", bridge(json!([{ "filter": "b" }]))).make_unasked(&node),
        ["ends for the integration edge the delivery of a/# from its target"]
    );
}

#[test]
fn whatever_leaves_the_event_of_a_backlog_is_harm() {
    let node = node("");
    let bridge =
        json!({ "kind": "mqtt", "server": "mqtt://down", "client_id": "edge", "out": [{ "filter": "a/#" }] });
    let rules = json!([{ "allow": "both", "topic": "#" }, { "deny": "subscribe", "topic": "a/1" }]);
    node.put("access/roles/part", json!({ "rules": rules, "kafka_groups": "read" }));
    paused(&node, "edge", &bridge);
    node.publish_all(repeated("a/1", 3));
    node.publish_all([message("a/2", "").qos(0)]);
    node.integration("edge").wait(|status| status["lag"]["messages"] == 4);
    for (fields, lost) in [
        (json!({ "drop_backlog": true }), "4 waiting messages"),
        (json!({ "qos0": "connected" }), "1 waiting message"),
        (json!({ "role": "part" }), "at least 3 waiting messages"),
    ] {
        let mut effects = apply([resource("integrations", "edge", with(&bridge, fields))]).needs_yes(&node);
        assert_eq!(effects.pop(), Some(format!("gives up {lost} of the integration edge")));
    }
    assert_eq!(
        apply([resource("roles", "part", allowing("#"))]).effects(&node),
        [
            "gives those with the role part the permission to receive a/1",
            "takes from the role part the permission to describe all Kafka groups"
        ]
    );
}

/// A node at which ann is connected, and one message waits for the absent bob.
fn ann_and_absent_bob() -> (Node, Client) {
    let node = node("");
    add_users(&node, &["ann", "bob"]);
    leave_session(device(&node, "bob"), "plant/#");
    let mut ann = device(&node, "ann").connect();
    ann.subscribe("plant/main", 0).publish("plant/1", "");
    (node, ann)
}

#[test]
fn roles_state_the_permissions_and_sessions_that_they_take() {
    let (node, _ann) = ann_and_absent_bob();
    let every = resource("roles", "every", allowing("#"));
    let renamed = [every, user("ann", &["every"]), user("bob", &["every"]), removed("roles", "all")];
    assert_eq!(apply(renamed).effects(&node), HARMLESS);
    let changed = |role| apply([resource("roles", "all", role)]).effects(&node);
    assert_eq!(
        changed(json!({ "rules": [{ "allow": "publish", "topic": "#" }] })),
        [
            "takes a permission in use from 1 connected client",
            "takes from the role all the permission to receive #",
            "restricts the subscriptions of 1 durable session",
            "may drop 1 waiting message of the restricted subscriptions"
        ]
    );
    assert_eq!(
        changed(with(&allowing("#"), json!({ "mount_point": "t/" }))),
        [
            "disconnects 1 client",
            "takes from the role all the sessions under the present mount point",
            "leaves 1 session under the former mount point, where messages collect unread"
        ]
    );
    let effects = apply([user("bob", &[])]).effects(&node);
    assert!(effects[0].contains("takes from the user bob the permission to publish to #"), "{effects:?}");
}

#[test]
fn actions_on_clients_imports_and_providers_state_whom_they_concern() {
    let (node, _ann) = ann_and_absent_bob();
    assert_eq!(delete("clients/ann/subscriptions?filter=plant/main").make_unasked(&node), HARMLESS);
    assert_eq!(
        delete("clients/bob?forget=true").make_unasked(&node),
        ["gives up 1 session", "gives up 1 waiting message of that session"]
    );
    let line = json!({ "user": "ann", "no_password": true, "roles": ["all"], "client_ids": ["other"] });
    let harm = post("access/import", line.to_string().into()).harm(&node);
    assert_eq!(harm.effects, ["disconnects 1 client"]);
    assert_eq!(harm.connections, 1);
    node.put("access/providers/passwords", json!({ "basic": {} }));
    node.put("access/providers/scram", json!({ "scram": {} }));
    assert_eq!(
        delete("access/providers/passwords").make_unasked(&node),
        ["disconnects 1 client", "removes the provider passwords, so it admits no client any more"]
    );
}

#[test]
fn shares_and_topic_rules_state_their_backlogs_and_promises() {
    let node = node("");
    let share = "$share/crew/plant/#";
    let rule = json!({ "filter": "plant/#", "require": "true", "add": ["user"] });
    apply([
        resource("views", "plant", json!({ "topics": ["plant/#"] })),
        resource("topic_rules", "checked", rule.clone()),
        resource("shared_policies", "crew", json!({ "strategy": "hash_topic" })),
        resource("shared_policies", "idle", json!({})),
    ])
    .make(&node);
    leave_session(node.client("member"), share);
    node.publish_all(repeated("plant/1", 7).chain(repeated("office/1", 5)));
    let _client = node.client("client").connect();

    let policies = ["idle", "crew"].map(|name| removed("shared_policies", name));

    assert_eq!(
        apply(policies.into_iter().chain([removed("topic_rules", "checked")])).effects(&node),
        [
            "ends the dead letters and the order by key of the shared policy crew",
            "ends `require` and `add` of the topic rule checked on plant/#"
        ]
    );
    let expiring = with(&rule, json!({ "filter": "#", "expiry": "1m" }));
    assert_eq!(
        apply([resource("topic_rules", "checked", expiring)]).effects(&node),
        ["lets messages on # expire after 1m, also for these views: plant"]
    );
    let limits = resource("limits", "", json!({ "sessions_max": 5 }));
    let block = resource("blocks", "address/127.0.0.1", json!({}));
    assert_eq!(apply([limits, block]).effects(&node), ["disconnects 1 client"]);
    let reset = post(&format!("shared_subscriptions/{}/reset", encoded(share)), json!({ "to": "now" }));
    assert_eq!(reset.make_unasked(&node), [format!("gives up 7 waiting messages of {share}")]);
}

#[test]
fn only_who_may_make_a_change_learns_its_harm() {
    let node = node("");
    node.put("kafka/views/plant", json!({ "topics": ["plant/#"] }));
    node.put("admins/ann", json!({ "role": "admin", "password": "kelp and seaweed" }));
    let token = node.post("tokens", json!({ "name": "shift", "role": "operator" }));
    let ask = |question: Value| {
        let request = ApiRequest::new("POST", "harm").json(&question);
        node.send(&request.token(token["token"].as_str().unwrap()))
    };
    let changes = [delete("access/users/ann"), apply([]), delete("kafka/views/plant")];
    assert_eq!(changes.map(|change| ask(change.question()).status), [200, 403, 403]);
    // No route takes this spelling, so the answer says nothing about the view.
    let answer = ask(delete("kafka/%76iews/plant").question()).json();
    assert!(!list(&answer["unknown"]).is_empty() && answer["effects"] == json!([]), "{answer}");
}

#[test]
fn the_last_member_of_a_share_takes_its_backlog_with_it() {
    let node = node("");
    for name in ["first", "second"] {
        subscriber(node.client(name).durable(), "$share/crew/plant/#").subscribe("$share/clerks/office/#", 1);
        wait_until_away(&node, name);
    }
    node.publish_all(repeated("plant/1", 7).chain(repeated("office/1", 5)));
    let member_counts = || column(&node.get("shared_subscriptions"), "member_count");

    assert_eq!(delete("clients/first?forget=true").make_unasked(&node), ["gives up 1 session"]);
    becomes(&node, member_counts, json!([1, 1]));
    assert_eq!(delete("clients/second").make_unasked(&node), HARMLESS);
    let path = format!("clients/second/subscriptions?filter={}", encoded("$share/clerks/office/#"));
    assert_eq!(delete(&path).make_unasked(&node), ["gives up 5 waiting messages of $share/clerks/office/#"]);
    becomes(&node, member_counts, json!([1]));
    assert_eq!(
        delete("clients/second?forget=true").make_unasked(&node),
        ["gives up 1 session", "gives up 7 waiting messages of $share/crew/plant/#"]
    );
}

#[test]
fn a_node_that_lags_states_no_count_that_is_too_low_as_complete() {
    let [healthy, _, lagging] = settled("");
    leave_session(healthy.client("sleeper"), "to/#");
    let ask = |path| lagging.call("POST", "harm", delete(path).question());
    let is_unsure = |status, harm: &Value| status == 503 || !list(&harm["unknown"]).is_empty();
    let forget = "clients/sleeper?forget=true";

    healthy.testbed().set_sync_time(lagging.at, seconds(40));
    healthy.publish_all((0..20).map(|number| message(&format!("to/{number}"), "")));
    let (status, harm) = ask(forget);
    assert!(
        is_unsure(status, &harm) || harm["messages"] == 20 || harm["messages_are_more"] == true,
        "{harm}"
    );
    // Nor does it call the removal of an integration harmless because it has not heard of it.
    let hook = json!({ "kind": "http", "topics": ["to/#"], "url": "http://down" });
    becomes(&healthy, || healthy.call("PUT", "integrations/hook", hook.clone()).0, 204);
    let (status, harm) = ask("integrations/hook");
    assert!(is_unsure(status, &harm) || !list(&harm["effects"]).is_empty(), "{harm}");

    healthy.testbed().set_sync_time(lagging.at, seconds(0));
    let is_complete = |harm: &Value| harm["unknown"] == json!([]) && harm["messages_are_more"] == false;
    assert_eq!(lagging.until(|| ask(forget).1, is_complete)["messages"], 20);
}
