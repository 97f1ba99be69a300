//! A full table names its limit, and expired tokens make room for new ones.

use serde_json::{Value, json};

use crate::helpers::cluster::node;
use crate::helpers::users::{allow, merged};

#[test]
fn expired_tokens_make_room_unless_a_delayed_message_may_need_them() {
    let node = node("partitions = 1");
    node.put("access/roles/pumps", allow(&["#"]));
    node.require_logins();
    let create =
        |fields| node.call("POST", "tokens", merged(json!({ "name": "script", "role": "operator" }), fields));
    let publish = |token: &Value, topic: &str| {
        node.post_with_token(token["token"].as_str().unwrap(), "publish", json!({ "topic": topic })).0
    };
    let (_, plain) = create(json!({ "expires_in": 1 }));
    let (_, for_topics) = create(json!({ "expires_in": 10, "topic_roles": ["pumps"] }));
    assert_eq!(publish(&for_topics, "$delayed/3600/t"), 204);
    for _ in 0..998 {
        assert_eq!(create(json!({})).0, 201);
    }
    node.until(|| [&plain, &for_topics].map(|token| publish(token, "t")), |statuses| *statuses == [401; 2]);

    assert_eq!(create(json!({})).0, 201);
    let status_of =
        |token: &Value| node.call("GET", &format!("tokens/{}", token["id"].as_str().unwrap()), Value::Null).0;
    assert_eq!([&plain, &for_topics].map(status_of), [404, 200]);
    let (status, problem) = create(json!({}));
    assert_eq!((status, &problem["code"]), (409, &json!("full")));
    assert_eq!(problem["detail"], "a cluster stores at most 1000 API tokens; remove some first");

    node.post("delayed/cancel", json!({ "ids": [node.all_items("delayed")[0]["id"]] }));
    assert_eq!(create(json!({})).0, 201);
}
