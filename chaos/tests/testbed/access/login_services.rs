//! What the responses of an HTTP service mean, also for devices whose user name changes with each login: `car|1700000000`.

use std::cell::RefCell;
use std::rc::Rc;

use holdfast_chaos::sim::Testbed;
use serde_json::{Value, json};

use super::site::{LATER, SERVER_UNAVAILABLE};
use crate::helpers::client::Connect;
use crate::helpers::cluster::{Actor, Node, node, nodes};
use crate::helpers::packets::message;
use crate::helpers::users::{NOT_AUTHORIZED, allow, mentions, merged};

/// Makes the status and the body of a response from the body of a request. A body of null is empty.
type Script = Box<dyn FnMut(Value) -> (u16, Value)>;

/// The service of all providers.
struct Service(Script);

impl Actor for Service {
    fn turn(&mut self, testbed: &mut Testbed) {
        testbed.answer_service_calls(|request| {
            let (status, body) = (self.0)(serde_json::from_slice(request).expect("a body of JSON"));
            (status, if body.is_null() { Vec::new() } else { body.to_string().into_bytes() })
        });
    }
}

fn serve(node: &Node, script: impl FnMut(Value) -> (u16, Value) + 'static) -> Rc<RefCell<Service>> {
    node.put("access/roles/all", allow(&["#"]));
    node.add(Service(Box::new(script)))
}

fn accept(_: Value) -> (u16, Value) {
    (200, json!({ "result": "success" }))
}

fn accept_and_name(request: Value) -> (u16, Value) {
    let user = request["user"].as_str().and_then(|user| user.split('|').next());
    (200, json!({ "result": "success", "user": user }))
}

#[track_caller]
fn set_provider(node: &Node, name: &str, fields: Value) {
    let provider = json!({ "roles": ["all"], "http": { "url": "http://127.0.0.1:1" } });
    node.put(&format!("access/providers/{name}"), merged(provider, fields));
}

/// A client whose user name has the present time.
fn signed(node: &Node, client_id: &str, user: &str) -> Connect {
    node.client(client_id).login(&format!("{user}|{}", node.now().as_micros()), "signature")
}

/// Ends the first connection of the car, and publishes a command for its session.
fn leave_with_a_command(node: &Node) {
    signed(node, "car", "car").durable().connect().subscribe("car/command", 1).disconnect();
    signed(node, "", "car").connect().publish("car/command", "honk");
}

/// Runs a test on a single node, and on the first and the last of three.
fn on_one_and_three_nodes(test: impl Fn(&Node, &Node)) {
    let only = node("");
    test(&only, &only);
    drop(only);
    let [first, _, last] = nodes("");
    test(&first, &last);
}

#[test]
fn a_session_and_its_permissions_belong_to_the_user_that_the_response_names() {
    on_one_and_three_nodes(|first, last| {
        let _service = serve(first, accept_and_name);
        first.put("access/roles/own", allow(&["${user}/#"]));
        set_provider(first, "fleet", json!({ "roles": ["own"] }));
        leave_with_a_command(first);
        assert_eq!(signed(last, "car", "thief").durable().connack_code(), NOT_AUTHORIZED);
        let mut returned = signed(last, "car", "car").durable().connect();
        assert_eq!(returned.payloads(1), ["honk"]);
        assert_eq!(returned.puback_code("thief/command", "x"), NOT_AUTHORIZED);
    });
}

#[test]
fn the_refusal_names_both_cures_and_the_identity_gives_a_device_its_older_session() {
    on_one_and_three_nodes(|first, last| {
        let _service = serve(first, accept);
        set_provider(first, "fleet", json!({}));
        leave_with_a_command(first);
        assert_eq!(signed(last, "car", "car").durable().connack_code(), NOT_AUTHORIZED);
        assert!(mentions(
            &last.refusal_with("name the `user` in its response"),
            r#""identity": "client_id""#
        ));
        set_provider(first, "fleet", json!({ "identity": "client_id" }));
        // The second connection takes the session over from the first one.
        let [_, mut second] =
            [last, first].map(|node| signed(node, "car", "car").durable().manual().connect());
        assert_eq!(second.payloads(1), ["honk"]);
    });
}

#[test]
fn a_device_that_is_identified_by_its_client_id_has_a_will_and_not_the_topics_of_the_user_that_it_claims() {
    on_one_and_three_nodes(|first, last| {
        let _service = serve(first, accept);
        first.put("access/roles/device", allow(&["state/+", "${user}/#"]));
        set_provider(first, "fleet", json!({ "roles": ["device"], "identity": "client_id" }));
        let mut watcher = signed(first, "watcher", "watcher").connect();
        watcher.subscribe("state/car", 0);
        let mut car =
            last.client("car").login("ann", "signature").will(message("state/car", "gone")).connect();
        assert_eq!(car.allowed_topics(&["ann/command", "car/command"]), ["car/command"]);
        drop(car);
        assert_eq!(watcher.payloads(1), ["gone"]);
    });
}

#[test]
fn the_identity_gives_nobody_the_session_of_another_provider() {
    on_one_and_three_nodes(|first, last| {
        let _service = serve(first, accept_and_name);
        set_provider(first, "fleet", json!({ "identity": "client_id", "position": 1 }));
        leave_with_a_command(first);
        set_provider(first, "other", json!({ "identity": "client_id" }));
        assert_eq!(signed(last, "car", "car").durable().connack_code(), NOT_AUTHORIZED);
    });
}

#[test]
fn only_a_service_has_an_identity_and_exports_keep_it() {
    let node = node("");
    let (status, problem) =
        node.call("PUT", "access/providers/fleet", json!({ "identity": "client_id", "basic": {} }));
    assert!(status == 400 && mentions(&problem["detail"], "only to `http`"), "{problem}");
    set_provider(&node, "fleet", json!({ "identity": "client_id", "roles": [] }));
    assert!(node.all_items("export").iter().any(|resource| resource["document"]["identity"] == "client_id"));
}

/// The status and body of a response, and which of the topics `a` and `b` its client gets, or the code of its refusal.
type Response = (u16, Value, Result<&'static [&'static str], u8>);

fn responses(dialect: &str) -> Vec<Response> {
    let (both, only_a) = (Ok(&["a", "b"][..]), Ok(&["a"][..]));
    let allowed = |more| merged(json!({ "result": "allow" }), more);
    match dialect {
        "emqx" => vec![
            (200, allowed(json!({ "is_superuser": false, "client_attrs": {}, "expire_at": LATER })), both),
            (
                200,
                allowed(json!({ "acl": [{ "permission": "allow", "action": "publish", "topic": "a" }] })),
                only_a,
            ),
            (204, Value::Null, both),
            (200, allowed(json!({ "is_superuser": true, "acl": [] })), both),
            (200, json!({ "result": "deny" }), Err(NOT_AUTHORIZED)),
            (200, json!({ "result": "ignore" }), Err(NOT_AUTHORIZED)),
            (200, json!({}), Err(NOT_AUTHORIZED)),
            (403, allowed(json!({})), Err(NOT_AUTHORIZED)),
            (500, Value::Null, Err(SERVER_UNAVAILABLE)),
        ],
        "tbmq" => vec![
            (
                200,
                json!({ "result": "SUCCESS", "clientType": "DEVICE", "authRules": { "pubAuthRulePatterns": ["a.*"] } }),
                only_a,
            ),
            (200, Value::Null, both),
            (200, json!({ "result": "failure" }), Err(NOT_AUTHORIZED)),
            (200, json!({ "result": "skipped" }), Err(NOT_AUTHORIZED)),
            (401, Value::Null, Err(NOT_AUTHORIZED)),
            (200, json!(false), Err(SERVER_UNAVAILABLE)),
        ],
        _ => vec![
            (200, allowed(json!({})), Err(SERVER_UNAVAILABLE)),
            (204, Value::Null, Err(SERVER_UNAVAILABLE)),
        ],
    }
}

#[test]
fn a_service_is_understood_in_its_dialect() {
    for (dialect, user_field) in [("emqx", "username"), ("tbmq", "username"), ("holdfast", "user")] {
        let node = node("partitions = 1");
        let mut scripted = responses(dialect).into_iter();
        let _service = serve(&node, move |request| {
            assert_eq!(request[user_field], "ann");
            scripted.next().map(|(status, body, _)| (status, body)).unwrap()
        });
        set_provider(&node, "one", json!({ "http": { "url": "http://127.0.0.1:1", "dialect": dialect } }));
        for (status, body, expected) in responses(dialect) {
            let connected = node.client("").login("ann", "kelp").try_connect();
            let found =
                connected.map(|mut client| client.allowed_topics(&["a", "b"])).map_err(Option::unwrap);
            assert_eq!(found, expected.map(<[_]>::to_vec), "{dialect}: {status} {body}");
        }
    }
}
