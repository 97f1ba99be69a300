//! Operation of integrations: settings, roles, pause, seek, test and preview.

use std::collections::BTreeSet;

use holdfast_chaos::sim::ApiRequest;
use serde_json::{Value, json};

use super::numbered::{arrived, assert_arrive, publish, publish_to};
use super::site::{crash_and_start, findings, http, mistake, subscriber, wait_for_finding};
use super::values::{assert_mentions, column, mentions, number};
use crate::helpers::answers::{list, text};
use crate::helpers::cluster::{node, seconds};
use crate::helpers::integration::merged;
use crate::helpers::packets::message;

fn plain_settings() -> Value {
    json!({ "kind": "http", "url": "http://target", "topics": ["t"] })
}

fn keys(object: &Value) -> BTreeSet<&str> {
    object.as_object().expect("an object").keys().map(String::as_str).collect()
}

#[test]
fn no_request_starts_after_pause_and_resume_goes_on_at_the_cursor() {
    let node = node("");
    let target = node.target("target");
    let out = http(&node, "out", &target, json!({}));
    for (status, first) in [(200, 0), (503, 200)] {
        target.respond_with(status);
        out.command("pause");
        publish(&node, first..first + 190);
        let before = target.requests().len();
        out.command("resume");
        target.wait_for_requests(before + 20);
        out.command("pause");
        let at_pause = target.requests().len();
        publish(&node, first + 190..first + 200);
        node.sleep(seconds(3));
        assert_eq!(target.requests().len(), at_pause);
        assert_eq!(out.status()["state"], "paused");
        target.respond_with(200);
        out.command("resume");
        assert_arrive(&node, &target, 0..first + 200);
    }
    out.wait_for_counts(json!({ "delivered": 400 }));
}

#[test]
fn start_and_seek_choose_the_first_message() {
    let node = node("");
    let target = node.target("target");
    for number in 0..4 {
        publish_to(&node, number..number + 1, 1);
        node.sleep(seconds(1));
    }
    let logged = node.all_items("messages?filter=t/0");
    let out = http(&node, "out", &target, json!({ "start": "earliest" }));
    let mut expected = Vec::new();
    let mut expect_from = |first: u64| {
        expected.extend(first..4);
        out.wait_for_counts(json!({ "delivered": expected.len() }));
        assert_eq!(arrived(&target), expected);
    };
    expect_from(0);
    out.post("seek", json!({ "to": logged[2]["time"] }));
    expect_from(2);
    out.post("seek", json!({ "to": { logged[0]["partition"].to_string(): 1 } }));
    expect_from(1);
    out.command("pause");
    out.post("seek", json!({ "to": "earliest" }));
    assert_eq!(out.status()["lag"]["messages"], 4);
    out.post("seek", json!({ "to": "now" }));
    out.command("resume");
    expect_from(4);
    for wrong in [json!("soon"), json!({}), json!({ "999": 0 }), json!({ "0": 1_000_000_000 })] {
        assert_eq!(node.call("POST", "integrations/out/seek", json!({ "to": wrong })).0, 400, "{wrong}");
    }

    out.remove();
    http(&node, "out", &target, json!({ "start": logged[2]["time"] }));
    expected.extend(2..4);
    node.until(|| arrived(&target), |arrived| *arrived == expected);
    out.remove();
    node.until(|| node.call("GET", "clients/$integration%2Fout", Value::Null).0, |status| *status == 404);
}

#[test]
fn retained_messages_come_first_and_once_and_changed_filters_keep_the_cursor() {
    let node = node("");
    let target = node.target("target");
    for number in 0..8 {
        node.publish_all([message(&format!("t/{number}"), number.to_string()).qos(number % 3).retained()]);
    }
    publish(&node, 8..16);
    target.respond_with(503);
    let out = http(&node, "out", &target, json!({ "topics": ["t/#", "t/3"], "retained": true, "window": 2 }));
    publish(&node, 16..24);
    crash_and_start(&node);
    target.respond_with(200);
    out.wait_for_counts(json!({ "delivered": 16 }));
    out.command("pause");
    publish(&node, 24..32);
    http(&node, "out", &target, json!({ "topics": ["t/+"] })).command("resume");
    assert_arrive(&node, &target, (0..8).chain(16..32));
    assert_eq!(arrived(&target).len(), 24);
}

#[test]
fn a_role_limits_the_topics_and_its_loss_holds_the_integration() {
    let node = node("");
    let target = node.target("target");
    let role = json!({ "rules": [{ "allow": "subscribe", "topic": "t/#" }, { "deny": "subscribe", "topic": "t/1" }] });
    node.put("access/roles/reader", role.clone());
    let beyond_role = merged(plain_settings(), json!({ "topics": ["u"], "role": "reader" }));
    assert!(mistake(&node, beyond_role).contains("may not subscribe"));
    let out = http(&node, "out", &target, json!({ "role": "reader" }));
    node.delete("access/roles/reader");
    publish_to(&node, 0..6, 2);
    assert_mentions(&out.wait_for_state("misconfigured")["reason"], "no role");
    assert!(target.requests().is_empty());
    node.put("access/roles/reader", role);
    out.wait_for_counts(json!({ "delivered": 3 }));
    assert_eq!(arrived(&target), [0, 2, 4]);
}

#[test]
fn wrong_settings_are_refused_by_their_names() {
    let node = node("");
    for (field, value) in [
        ("topics", json!([])),
        ("topics", json!(["a/#/b"])),
        ("topics", json!(["$share/g/t"])),
        ("window", json!(0)),
        ("window", json!(65_536)),
        ("batch", json!({ "size": 1 })),
        ("start", json!("soon")),
        ("retry", json!({ "delay": "0s" })),
        ("colour", json!(1)),
        ("role", json!("x")),
        ("auth", json!({ "kind": "bearer", "token": "no key seals it" })),
        ("auth", json!(["bearer", "secret", null])),
    ] {
        let reason = mistake(&node, merged(plain_settings(), json!({ field: value })));
        assert!(reason.contains(field), "{field}: {reason}");
    }
    assert_eq!(node.call("PUT", "integrations/a%2Fb", plain_settings()).0, 400);
}

#[test]
fn a_save_without_a_change_keeps_the_version_and_an_old_version_is_refused() {
    let node = node("");
    node.integration("out").put(plain_settings());
    let shown = node.get("integrations/out");
    let request =
        ApiRequest::new("PUT", "integrations/out").header("if-match", &format!("\"{}\"", shown["version"]));
    let saves = [shown.clone(), merged(shown.clone(), json!({ "window": 7 })), shown];
    assert_eq!(saves.map(|settings| node.send(&request.clone().json(&settings)).status), [204, 204, 412]);
}

#[test]
fn nobody_takes_over_or_deletes_the_session_of_an_integration() {
    let node = node("");
    node.integration("out").put(plain_settings());
    for (version, code) in [(4, 0x02), (5, 0x85)] {
        assert_eq!(node.client("$integration/out").version(version).try_connect().err(), Some(Some(code)));
    }
    assert_eq!(node.call("DELETE", "clients/$integration%2Fout?forget=true", Value::Null).0, 409);
}

#[test]
fn the_description_of_the_api_has_the_fields_of_each_kind() {
    let node = node("");
    let schemas = &node.get("openapi.json")["components"]["schemas"];
    let described = |schema: &str| keys(&schemas[schema]["properties"]);
    for kind in ["http", "kafka", "mqtt", "postgres", "influx"] {
        let reason = mistake(&node, json!({ "kind": kind, "colour": 1 }));
        let fields =
            BTreeSet::from_iter(reason.split_once("expected").unwrap().1.split('`').skip(1).step_by(2));
        assert!(fields.len() > 1 && fields.contains("tls"), "{reason}");
        assert!(fields.is_subset(&described("Integration")), "{reason}");
    }
    node.integration("out").put(plain_settings());
    let listed = &node.get("integrations")["items"][0];
    assert_eq!(keys(listed), described("IntegrationSummary"));
    assert_eq!(&keys(&listed["status"]) | &BTreeSet::from(["paused_by"]), described("IntegrationStatus"));
}

#[test]
fn test_and_preview_send_nothing_and_move_no_cursor() {
    let node = node("");
    let target = node.target("target");
    let out = http(&node, "out", &target, json!({}));
    out.command("pause");
    publish(&node, 0..200);
    let steps = &out.command("test")["steps"];
    assert!(column(list(steps), "step") == ["connect"] && steps[0]["error"].is_null(), "{steps}");
    let mut device = node.client("device").connect();
    let preview = node.begin(ApiRequest::new("POST", "integrations/out/preview").json(&json!({})));
    let mut sent = 200;
    while !preview.has_ended() {
        device.publish("t/1", sent.to_string());
        sent += 1;
        node.sleep(seconds(1) / 10);
    }
    let matching = &preview.response().json()["matching"];
    assert!(matching["qos1"].as_f64() > Some(0.0), "{matching}");

    let unsaved = json!({ "settings": merged(plain_settings(), json!({ "topics": ["t/0"] })) });
    let shown = node.integration("unsaved").post("preview", unsaved);
    let bodies = list(&shown["requests"]).iter().map(|one| serde_json::from_str(text(&one["body"])).unwrap());
    let last_ten = (120..200).step_by(8).map(|number| number.to_string());
    assert_eq!(column(&Vec::from_iter(bodies), "payload"), Vec::from_iter(last_ten));
    assert!(target.requests().is_empty());
    assert_eq!(number(&out.status()["lag"]["messages"]), sent);

    out.command("resume");
    assert_arrive(&node, &target, 0..sent);
    assert_eq!(list(&out.post("test", json!({ "send": true }))["steps"]).last().unwrap()["step"], "send");
    assert_eq!(target.messages().last().unwrap()["topic"], "t/test");
    target.stop();
    assert_eq!(out.command("test")["ok"], false);
}

#[test]
fn the_health_names_an_integration_whose_target_refuses_everything() {
    let node = node("");
    let target = node.target("target");
    target.respond_with(400);
    http(&node, "out", &target, json!({}));
    publish_to(&node, 0..10, 1);
    let finding = wait_for_finding(&node, "integration_failing", "400");
    assert!(finding["subject"] == "out" && mentions(&finding["advice"], "400"), "{finding}");
    target.respond_with(200);
    publish(&node, 0..1);
    node.until(|| findings(&node, "integration_failing"), Vec::is_empty);
}

#[test]
fn a_new_integration_gets_no_dead_letter_of_an_earlier_one_with_its_name() {
    let node = node("");
    let mut letters = subscriber(&node, "$dead_letter/out");
    for level in ["old", "new"] {
        let target = node.target(level);
        target.respond_with(400);
        let out = http(&node, "out", &target, json!({ "topics": [level], "start": "earliest" }));
        node.publish_all([message(level, level)]);
        assert_eq!(letters.message().text(), level);
        assert_eq!(out.command("dead_letters/retry"), json!({ "retried": 1 }));
        assert_eq!(letters.message().text(), level);
        assert!(target.requests().iter().all(|request| request.messages()[0]["payload"] == level));
        out.remove();
    }
}
