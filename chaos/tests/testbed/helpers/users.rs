//! Users, roles and tokens, and what a node tells about those that it refuses.

use holdfast_chaos::sim::ApiRequest;
use serde_json::{Value, json};

use super::client::{Client, Connect};
use super::cluster::Node;
use super::packets::{Properties, message};

pub(crate) const NOT_AUTHORIZED: u8 = 0x87;
pub(crate) const QUOTA_EXCEEDED: u8 = 0x97;

#[derive(Clone, Debug)]
pub(crate) struct Login {
    pub(crate) user: String,
    pub(crate) password: String,
}

pub(crate) fn login(user: &str, password: &str) -> Login {
    Login { user: user.to_owned(), password: password.to_owned() }
}

/// A role that may publish and subscribe to these filters.
pub(crate) fn allow(filters: &[&str]) -> Value {
    json!({ "rules": Vec::from_iter(filters.iter().map(|topic| json!({ "allow": "both", "topic": topic }))) })
}

/// An object with the fields of both. Those of `more` win.
pub(crate) fn merged(mut object: Value, more: Value) -> Value {
    for (name, value) in more.as_object().expect("an object") {
        object[name] = value.clone();
    }
    object
}

/// Whether any string in `value` contains `text`.
pub(crate) fn mentions(value: &Value, text: &str) -> bool {
    match value {
        Value::String(own) => own.contains(text),
        Value::Array(items) => items.iter().any(|item| mentions(item, text)),
        Value::Object(fields) => fields.values().any(|field| mentions(field, text)),
        _ => false,
    }
}

impl Node {
    /// Stores a user with a role of the same name. That allows everything, unless `role` has rules.
    #[track_caller]
    pub(crate) fn user_with_role(&self, user: &str, role: Value) -> Login {
        self.put(&format!("access/roles/{user}"), merged(allow(&["#"]), role));
        self.stored_user(user, json!({ "roles": [user] }))
    }

    /// Stores a user whose password the node generates.
    #[track_caller]
    pub(crate) fn stored_user(&self, user: &str, fields: Value) -> Login {
        let answer = self.put(&format!("access/users/{user}"), fields);
        login(user, answer["password"].as_str().expect("a password"))
    }

    /// Stores the first administrator, so that tokens count.
    #[track_caller]
    pub(crate) fn require_logins(&self) {
        self.put("admins/ann", json!({ "role": "admin", "password": "kelp and seaweed" }));
    }

    /// Creates a token of an operator, with further fields.
    #[track_caller]
    pub(crate) fn operator_token(&self, fields: Value) -> String {
        let created = self.post("tokens", merged(json!({ "name": "erp", "role": "operator" }), fields));
        created["token"].as_str().expect("a token").to_owned()
    }

    /// Status and body of a POST with a token.
    #[track_caller]
    pub(crate) fn post_with_token(&self, token: &str, path: &str, body: Value) -> (u16, Value) {
        let response = self.send(&ApiRequest::new("POST", path).json(&body).token(token));
        (response.status, response.json())
    }

    /// Waits until the list of refusals has a row with this text, and returns it.
    #[track_caller]
    pub(crate) fn refusal_with(&self, text: &str) -> Value {
        let page = self.get_until("access/refusals", |page| mentions(page, text));
        let rows = page["items"].as_array().expect("a list");
        rows.iter().find(|row| mentions(row, text)).expect("a row").clone()
    }

    /// Waits until the finding with this code is good, and returns it. It is null while there is none.
    #[track_caller]
    pub(crate) fn finding_when(&self, code: &str, is_good: impl Fn(&Value) -> bool) -> Value {
        let find = || {
            let health = self.get("health");
            let findings = health["findings"].as_array().expect("a list");
            findings.iter().find(|finding| finding["code"] == code).cloned().unwrap_or_default()
        };
        self.until(find, is_good)
    }
}

impl Connect {
    pub(crate) fn user(self, login: &Login) -> Self {
        self.login(&login.user, &login.password)
    }

    /// The reason code of its CONNACK. The client does not stay.
    #[track_caller]
    pub(crate) fn connack_code(&self) -> u8 {
        self.try_connect().map_or_else(|reason| reason.expect("a CONNACK"), |_| 0)
    }
}

impl Client {
    /// The reason code of a PUBLISH at QoS 1.
    #[track_caller]
    pub(crate) fn puback_code(&mut self, topic: &str, payload: impl AsRef<[u8]>) -> u8 {
        self.try_publish(message(topic, payload))
    }

    /// The reason code of a SUBSCRIBE at QoS 0.
    #[track_caller]
    pub(crate) fn suback_code(&mut self, filter: &str) -> u8 {
        self.try_subscribe(filter, 0, &Properties::default())
    }

    /// Whether a subscription is granted. It gets no retained messages, and ends at once.
    #[track_caller]
    pub(crate) fn may_subscribe(&mut self, filter: &str, qos: u8) -> bool {
        let code = self.try_subscribe(filter, qos | 0x20, &Properties::default());
        self.unsubscribe(filter);
        code == qos
    }

    /// Those of these topics to which it may publish.
    #[track_caller]
    pub(crate) fn allowed_topics<'a>(&mut self, topics: &[&'a str]) -> Vec<&'a str> {
        topics.iter().copied().filter(|topic| self.puback_code(topic, "x") == 0).collect()
    }

    /// Sends a DISCONNECT that asks for the will, and waits until the node has closed the connection.
    #[track_caller]
    pub(crate) fn disconnect_with_will(&mut self) {
        self.send(&[0xE0, 1, 4]).wait_until_closed();
    }
}
