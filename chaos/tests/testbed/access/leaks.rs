//! No route of the admin API shows a marked payload or secret to somebody who may not read it.
//!
//! `node/tests/clients/access/leaks.py` tries the other entrances.

use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_chaos::sim::{ApiRequest, Exchange, TargetAnswer};
use serde_json::{Value, json};

use super::site::Files;
use crate::helpers::cluster::{Node, nodes, seconds};
use crate::helpers::packets::message;
use crate::helpers::recording::Log;
use crate::helpers::target::Target;
use crate::helpers::users::{Login, allow, login};

const MARK: &str = "Xk3vMarked";
const QUERY: [(&str, &str); 4] =
    [("under", "plant/pump-1"), ("filter", "%23"), ("from", "first"), ("topic", "plant/pump-1/recipe")];
/// The endings of the routes that take a POST, and change nothing.
const QUESTIONS: [&str; 3] = ["/preview", "/test", "/warnings"];

/// Whether a text has the mark, also at any alignment of Base64.
fn has_mark(text: &str) -> bool {
    text.contains(MARK) || (0..3).any(|skip| text.contains(&BASE64_STANDARD.encode(&MARK[skip..skip + 6])))
}

/// The paths of a route, with the names that the site has.
fn paths_of(route: &str) -> Vec<String> {
    let Some((before, rest)) = route.split_once('{') else { return vec![route.to_owned()] };
    let (placeholder, after) = rest.split_once('}').expect("the placeholder ends");
    let values: &[&str] = match placeholder {
        "client_id" | "user" => &["pump-1"],
        "name" => &["hook", "device", "tokens", "service", "plant", "ann"],
        "partition" => &["0", "1"],
        "offset" => &["1", "2", "3", "4", "5", "6", "7", "8"],
        "part" => &["0", "meta"],
        _ => &["1"],
    };
    values.iter().flat_map(|value| paths_of(&format!("{before}{value}{after}"))).collect()
}

/// The requests of a route that change nothing.
fn requests_of(route: &str, methods: &Value) -> Vec<ApiRequest> {
    let is_question = QUESTIONS.iter().any(|ending| route.ends_with(ending));
    let Some(operation) = methods.get(if is_question { "post" } else { "get" }) else { return Vec::new() };
    let parameters = operation["parameters"].as_array().cloned().unwrap_or_default();
    let known =
        QUERY.iter().filter(|(name, _)| parameters.iter().any(|parameter| parameter["name"] == *name));
    let query = Vec::from_iter(known.map(|(name, value)| format!("{name}={value}"))).join("&");
    let request = |path| {
        let path = format!("{path}?{query}");
        if is_question {
            ApiRequest::new("POST", &path).json(&json!({}))
        } else {
            ApiRequest::new("GET", &path)
        }
    };
    paths_of(route).into_iter().map(request).collect()
}

/// Three nodes whose passwords, keys, URLs, headers and payloads have the mark.
struct Site {
    nodes: [Node; 3],
    backend: Login,
    _target: Target,
}

impl Site {
    fn start() -> Self {
        let files = Files::new();
        files.write("jwt.key", &format!("{MARK}-signing-key-of-32-bytes-or-more"));
        let nodes: [Node; 3] =
            nodes(&files.settings("partitions = 2\nsession_groups = 1\naccess.secrets_dir = \"~\""));
        let node = &nodes[0];
        let [backend, pump] = [("backend", "backend", "#"), ("pump-1", "device", "plant/${user}/#")].map(
            |(user, role, filter)| {
                let login = login(user, &format!("{MARK}-{user}"));
                node.put(&format!("access/roles/{role}"), allow(&[filter]));
                node.put(
                    &format!("access/users/{user}"),
                    json!({ "roles": [role], "password": login.password }),
                );
                login
            },
        );
        let target = add_resources(node);
        node.client("pump-1")
            .user(&pump)
            .durable()
            .connect()
            .subscribe("plant/pump-1/command", 1)
            .disconnect();
        let payload = format!("{MARK} payload");
        let sent =
            [message("plant/pump-1/recipe", &payload).retained(), message("plant/pump-1/command", &payload)];
        node.client("backend").user(&backend).connect().publish_all(sent);
        node.get_until("integrations/hook/dead_letters", |page| page["items"] != json!([]));
        Self { nodes, backend, _target: target }
    }

    /// Sends all requests that change nothing, and returns those whose responses have the mark.
    fn leaks(&self, token: Option<&str>) -> Vec<String> {
        let node = &self.nodes[1];
        let mut backend = node.client("backend").user(&self.backend).connect();
        let mut leaks = Vec::new();
        for (route, methods) in node.get("openapi.json")["paths"].as_object().expect("an object") {
            for request in requests_of(route, methods) {
                let request = token.into_iter().fold(request.without_token(), ApiRequest::token);
                let exchange = node.begin(request.clone());
                node.wait_for("a response", || (exchange.response().status != 0).then_some(()));
                if is_stream(&exchange) {
                    backend.publish("plant/pump-1/live", format!("{MARK} live"));
                    node.sleep(seconds(1));
                } else {
                    node.finish(&exchange);
                }
                let response = exchange.response();
                // A simulated disk has nothing to back up, so being admitted counts.
                let reads_disk = route.ends_with("/backup/{part}") && !matches!(response.status, 401 | 403);
                leaks.extend((reads_disk || has_mark(&response.text())).then(|| request.to_string()));
            }
        }
        leaks
    }
}

fn is_stream(exchange: &Exchange) -> bool {
    let headers = exchange.response().headers;
    headers.get("content-type").is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"))
}

/// Saves a view, two providers and a webhook. That fails, and repeats the request in its response.
fn add_resources(node: &Node) -> Target {
    let target = node.target("hook");
    target.script(|request| {
        let body = [request.path.as_bytes(), &request.body].concat();
        TargetAnswer::Respond { status: 400, headers: Vec::new(), body }
    });
    node.put("kafka/views/plant", json!({ "topics": ["plant/#"], "readers": ["*"] }));
    node.put("access/providers/tokens", json!({ "roles": ["device"], "jwt": { "secret_file": "jwt.key" } }));
    let service = json!({ "url": format!("http://127.0.0.1:1/login/{MARK}?key={MARK}") });
    node.put("access/providers/service", json!({ "position": 100, "enabled": false, "http": service }));
    let settings = json!({
        "topics": ["plant/pump-1/recipe"],
        "url": format!("{}/services/T01/{MARK}?key={MARK}", target.url()),
        "headers": { "x-key": MARK },
        "template": { "routing_key": MARK, "text": "${payload}" },
    });
    node.integration("hook").put_http(&target, settings).wait_for_state("running");
    target
}

#[test]
fn only_an_administrator_finds_the_mark_in_the_api_and_the_log_has_none() {
    let log = Log::begin();
    let site = Site::start();
    let node = &site.nodes[0];
    node.put("admins/ann", json!({ "role": "admin", "password": format!("{MARK} of ann") }));
    let tokens = ["admin", "metrics", "viewer", "operator"]
        .map(|role| node.operator_token(json!({ "name": role, "role": role })));
    let [admin, lesser @ ..] = &tokens;
    let found = site.leaks(Some(admin));
    for route in ["messages?", "messages/live?", "retained?", "topics?", "integrations/hook?"] {
        assert!(found.iter().any(|request| request.contains(route)), "{route}: {found:?}");
    }
    assert_eq!(site.leaks(None), [""; 0]);
    for token in lesser {
        assert_eq!(site.leaks(Some(token)), [""; 0]);
    }
    let log = log.text();
    assert!(!has_mark(&log) && !tokens.iter().any(|token| log.contains(token)), "{log}");
}
