//! How an HTTP integration logs in, and that its secrets reach only the target.

use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_chaos::sim::{TargetAnswer, TargetRequest};
use serde_json::{Value, json};

use super::numbered::publish;
use super::site::{Folder, http, test_error};
use super::values::{assert_mentions, mentions};
use crate::helpers::answers::{list, text};
use crate::helpers::cluster::{Node, node, seconds};
use crate::helpers::recording::Log;
use crate::helpers::target::{Target, response};

const SECRET: &str = "kelp&weed";

fn node_with_secrets() -> (Node, Folder) {
    let secrets = Folder::with(&[("key", SECRET), ("hook", "T0/B0/X?sv=1&sig=a%2Bb\n"), ("spaced", "a b")]);
    (node(&secrets.setting("access.secrets_dir")), secrets)
}

fn oauth2() -> Value {
    let token_url = "http://issuer/token";
    json!({ "auth": { "kind": "oauth2", "token_url": token_url, "client_id": "hf", "client_secret_file": "key", "scope": "a b" } })
}

fn authorization(request: &TargetRequest) -> &str {
    request.header("authorization").expect("the request has a login")
}

/// The issuer's next responses have these tokens. After the last one it refuses.
fn issue(issuer: &Target, tokens: impl IntoIterator<Item = Value, IntoIter: 'static>) {
    let mut tokens = tokens.into_iter();
    issuer.script(move |_| {
        tokens.next().map_or(TargetAnswer::status(400), |token| response(200, token.to_string()))
    });
}

/// The target responds to this login with this status, and accepts any other.
fn revoke(target: &Target, login: &'static str, status: u16) {
    target.script(move |request| {
        TargetAnswer::status(if authorization(request) == login { status } else { 200 })
    });
}

/// The login with which the target accepts the next message.
#[track_caller]
fn next_login(node: &Node, target: &Target) -> String {
    let before = target.accepted().len();
    publish(node, 0..1);
    authorization(&target.wait_for_accepted(before + 1)[before]).to_owned()
}

#[test]
fn a_secret_reaches_the_target_and_nobody_else() {
    let log = Log::begin();
    let (node, _secrets) = node_with_secrets();
    let basic = BASE64_STANDARD.encode(format!("hf:{SECRET}"));
    for (scheme, credentials, settings) in [
        (
            "Basic",
            basic.as_str(),
            json!({ "auth": { "kind": "basic", "user": "hf", "password_file": "key" } }),
        ),
        ("Bearer", SECRET, json!({ "auth": { "kind": "bearer", "token_file": "key" } })),
        ("Key", SECRET, json!({ "headers": { "Authorization": "Key ${secret:key}" } })),
    ] {
        let name = scheme.to_lowercase();
        let target = node.target(&name);
        target.script(|request| response(403, format!("bad: {}", authorization(request))));
        let out = http(&node, &name, &target, settings);
        publish(&node, 0..1);
        let status = out.wait_for_error("misconfigured", "403");
        let preview = out.command("preview");
        assert_eq!(authorization(&target.requests()[0]), format!("{scheme} {credentials}"));
        assert_eq!(status["errors"][0]["body"], format!("bad: {scheme} ***"));
        assert!(
            list(&preview["requests"][0]["headers"])
                .contains(&json!(["authorization", format!("{scheme} ***")]))
        );
        assert!(!mentions(&json!([status, preview]), credentials));
        assert!(log.text().contains("403") && !log.text().contains(credentials));
        out.remove();
    }
}

#[test]
fn an_oauth2_token_is_shared_and_renewed_after_a_401_and_by_its_age() {
    let (node, _secrets) = node_with_secrets();
    let issuer = node.target("issuer");
    let target = node.target("target");
    issue(&issuer, ["t1", "t2", "t3"].map(|token| json!({ "access_token": token, "expires_in": 20 })));
    let out = http(&node, "out", &target, oauth2());
    publish(&node, 0..20);
    assert!(target.wait_for_accepted(20).iter().all(|request| authorization(request) == "Bearer t1"));
    let [request] = &issuer.requests()[..] else { panic!("not one request for a token") };
    assert_eq!(String::from_utf8_lossy(&request.body), "grant_type=client_credentials&scope=a%20b");
    assert_eq!(authorization(request), format!("Basic {}", BASE64_STANDARD.encode("hf:kelp%26weed")));

    revoke(&target, "Bearer t1", 401);
    assert_eq!(next_login(&node, &target), "Bearer t2");
    node.sleep(seconds(20));
    assert_eq!(next_login(&node, &target), "Bearer t3");
    assert_eq!(target.requests().len(), target.accepted().len() + 1, "one request has got 401");
    assert_eq!(out.status()["errors"], json!([]));

    node.sleep(seconds(20));
    publish(&node, 0..1);
    assert_eq!(out.wait_for_error("misconfigured", "no OAuth2 token")["messages"]["dead_letter"], 0);
}

#[test]
fn a_token_is_renewed_after_a_403_and_after_a_life_with_a_fraction() {
    let (node, _secrets) = node_with_secrets();
    let issuer = node.target("issuer");
    let target = node.target("target");
    let short = json!({ "access_token": "short", "token_type": "bearer", "expires_in": 0.5 });
    issue(&issuer, [json!({ "access_token": "old" }), short, json!({ "access_token": "last" })]);
    revoke(&target, "Bearer old", 403);
    let out = http(&node, "out", &target, oauth2());
    assert_eq!(next_login(&node, &target), "Bearer short");
    node.sleep(seconds(2));
    assert_eq!(next_login(&node, &target), "Bearer last");
    assert_eq!(out.status()["errors"], json!([]));
}

#[test]
fn the_reason_why_there_is_no_token_is_named() {
    let (node, _secrets) = node_with_secrets();
    let issuer = node.target("issuer");
    let out = http(&node, "out", &node.target("target"), oauth2());
    let refusal = json!({ "error": "invalid_scope", "error_description": format!("not for\n {SECRET}") });
    for (status, body, cause) in [
        (400, refusal, "invalid_scope: not for ***"),
        (200, json!({ "access_token": "t", "token_type": "DPoP" }), "`token_type` is DPoP"),
    ] {
        issuer.script(move |_| response(status, body.to_string()));
        assert_mentions(&test_error(&out, "login"), cause);
    }
}

#[test]
fn a_raw_secret_is_sent_as_it_is_written() {
    let (node, _secrets) = node_with_secrets();
    let target = node.target("target");
    let out = http(&node, "out", &target, json!({ "url": "http://target/services/${raw_secret:spaced}" }));
    publish(&node, 0..1);
    out.wait_for_error("misconfigured", "is not valid in a URL");
    http(&node, "out", &target, json!({ "url": "http://target/services/${raw_secret:hook}" }));
    assert_eq!(target.wait_for_accepted(1)[0].path, "/services/T0/B0/X?sv=1&sig=a%2Bb");
    assert!(text(&out.command("preview")["requests"][0]["destination"]).ends_with("/services/***"));
}
