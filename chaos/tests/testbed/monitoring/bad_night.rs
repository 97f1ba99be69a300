//! What an operator is told when things go wrong, and what is still known after a restart.

use holdfast_chaos::sim::ApiRequest;
use serde_json::{Value, json};

use crate::helpers::answers::{
    assert_says, becomes, column, events, finding, list, rows, settled, sum, text,
};
use crate::helpers::cluster::{Node, node, seconds};
use crate::helpers::packets::message;
use crate::helpers::sessions::{leave_session, repeated, subscriber};

/// Kills two nodes. The third cannot tell whether a token or login is withdrawn, and tells them only the cause.
fn lose_majority([node, second, third]: &[Node; 3]) {
    node.put("admins/ann", json!({ "role": "admin", "password": "kelp and seaweed" }));
    let token = node.post("tokens", json!({ "name": "t", "role": "admin" }))["token"].clone();
    second.kill();
    third.kill();
    let sentence = "Nodes 2 and 3 do not respond. Start one of them.";
    // The cause is known before the lease ends.
    node.until(|| finding(node, "not_serving"), Value::is_object);
    assert_eq!(node.get("health")["sentence"], sentence);
    assert!(finding(node, "mass_disconnect").is_object());
    let with_token = |path| node.send(&ApiRequest::new("GET", path).token(text(&token)));
    assert_eq!(
        ["rates", "stream", "cluster/events", "clients"].map(|path| with_token(path).status),
        [503; 4]
    );
    let login = |password: &str| {
        let request = ApiRequest::new("POST", "login").json(&json!({ "name": "ann", "password": password }));
        node.send(&request.without_token())
    };
    let refusal = login("kelp and seaweed");
    assert_eq!([refusal.status, login("wrong").status], [503, 401]);
    assert_says(&refusal.json()["detail"], sentence);
    assert_says(&refusal.json()["detail"], "holdfast status --data-dir");
}

#[test]
fn a_lockout_and_a_lost_majority_are_named_and_remembered() {
    let nodes = settled::<3>("");
    let [first, second, third] = &nodes;
    let published = |since: &str| {
        let rates = third.get_until(&format!("rates/history?since={since}"), |_| true);
        (sum(&rates["steps"], "published"), rates["step_seconds"].as_u64())
    };
    let out =
        first.integration("out").put(json!({ "kind": "http", "url": "http://down", "topics": ["none"] }));
    out.post("pause", json!({}));
    let _worker = subscriber(first.client("worker").durable(), "$share/erp/orders");
    let _pumps =
        Vec::from_iter((0..30).map(|number| nodes[number % 3].client(&format!("pump-{number}")).connect()));
    first.publish_all(repeated("t", 50));
    first.get_until("rates/history?since=-1h&series=", |rates| {
        let has = |name| list(&rates["steps"]).last().is_some_and(|step| step["series"].get(name).is_some());
        has("integration/out/lag") && has("shared/erp/orders/behind")
    });

    first.put("access/providers/lock", json!({ "scram": {} }));
    first.sleep(seconds(1));
    assert_eq!(first.client("pump-0").try_connect().err(), Some(Some(0x87)));
    let health = first.get_until("health", |health| text(&health["sentence"]).starts_with("All 3"));
    assert!(health["level"] == "warn" && finding(first, "mass_disconnect").is_object(), "{health}");
    second.get_until("cluster/events", |events| {
        let kinds = column(events, "kind");
        list(&kinds).iter().skip_while(|kind| *kind != "mass_disconnect").any(|kind| kind == "access_changed")
    });
    becomes(third, || published("-1h"), (5.0, Some(10)));

    lose_majority(&nodes);
    first.sleep(seconds(10));
    first.stop();
    nodes.iter().for_each(|node| node.testbed().restart(node.at));
    nodes.iter().for_each(Node::wait_until_ready);
    for kind in ["mass_disconnect", "no_majority"] {
        second.until(|| events(second, kind), |found| *found != json!([]));
    }
    becomes(third, || published("-1h"), (5.0, Some(10)));
    assert!(matches!(published("-2h"), (rate, Some(60)) if rate > 0.0));
    assert_eq!(
        column(&third.get("clients/pump-0/events"), "kind"),
        json!(["refused", "closed", "connected"])
    );
    assert!(first.client("pump-0").try_connect().is_err());
    assert_eq!(rows(&second.get("access/refusals"), "client_id count"), json!([["pump-0", 2]]));
}

#[test]
fn rates_are_kept_for_seven_days() {
    const HOUR_MS: u64 = 3_600_000;
    let node = node("");
    node.stop();
    let folder = node.testbed().data_dir(0).join("monitor/rates");
    std::fs::create_dir_all(&folder).unwrap();
    let now = node.testbed().wall(0);
    let [_, too_old] = [6, 8].map(|days| {
        let hour = now / HOUR_MS - 24 * days;
        let minute = json!({ "time": hour * HOUR_MS, "steps": 6, "clients": days, "activity": { "refused": { "quota": 30 } } });
        let file = folder.join(format!("{hour}.jsonl"));
        std::fs::write(&file, minute.to_string()).unwrap();
        file
    });
    node.start();
    becomes(&node, || too_old.exists(), false);
    assert_eq!(rows(&node.get("rates/history?until=-1d")["steps"], "clients refused"), json!([[6, 0.5]]));
}

#[test]
fn floods_of_refusals_and_of_audit_records_hide_nothing() {
    let node = node("");
    node.put("access/roles/none", json!({ "rules": [] }));
    let password = node.put("access/users/ann", json!({ "roles": ["none"] }))["password"].clone();
    let ann = |client_id: &str| node.client(client_id).login("ann", text(&password));
    assert_eq!(ann("one").connect().try_publish(message("a/b", "")), 0x87);
    node.put("access/blocks/user/ann", json!({}));
    for number in 0..700 {
        assert!(ann(&format!("{number:0200}")).try_connect().is_err());
    }
    let flood = node.get("access/refusals");
    let more = flood["more"].as_u64().unwrap() as usize;
    assert!(more > 0);
    assert_eq!(more + list(&flood).len(), 701);
    assert_eq!(column(&node.get("access/refusals?contains=a/b"), "client_id"), json!(["one"]));
    for _ in 0..210 {
        node.post("publish", json!({ "topic": "t" }));
    }
    assert_says(&events(&node, "access_changed")[0]["detail"], "the block");
}

#[test]
fn absent_clients_have_their_own_counts_and_a_gone_publisher_its_name() {
    let node = node("");
    for name in ["idle", "busy"] {
        leave_session(node.client(name), &format!("+/{name}"));
    }
    node.client("sender").connect().publish_all(repeated("a/busy", 7)).disconnect();
    assert_eq!(
        rows(&node.get("clients?waiting=true"), "client_id waiting"),
        json!([["busy", 7], ["idle", 0]])
    );
    let trace = node.get("clients/busy/trace?topic=a/busy").to_string();
    assert!(trace.contains("last stored message") && trace.contains("QoS 0 is not stored"), "{trace}");
    node.sleep(seconds(20));
    node.stop();
    node.start();
    node.get_until("messages", |page| column(page, "client_id") == json!(vec!["sender"; 7]));
}
