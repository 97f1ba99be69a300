//! One integration through the admin API.

use serde_json::{Value, json};

use super::cluster::Node;
use super::target::Target;

/// An integration as one node shows it.
pub(crate) struct Integration {
    node: Node,
    /// Its path in the API.
    pub(crate) path: String,
}

/// An object with the fields of `changes` added or replaced.
pub(crate) fn merged(mut object: Value, changes: Value) -> Value {
    for (name, value) in changes.as_object().expect("an object") {
        object[name] = value.clone();
    }
    object
}

impl Node {
    pub(crate) fn integration(&self, name: &str) -> Integration {
        Integration { node: self.clone(), path: format!("integrations/{name}") }
    }
}

impl Integration {
    /// Saves it with these settings.
    #[track_caller]
    pub(crate) fn put(self, settings: Value) -> Self {
        self.node.put(&self.path, settings);
        self
    }

    /// Saves it as one that sends `t/#` to a target. The fields of `settings` are added, or replace those.
    #[track_caller]
    pub(crate) fn put_http(self, target: &Target, settings: Value) -> Self {
        self.put(merged(json!({ "kind": "http", "url": target.url(), "topics": ["t/#"] }), settings))
    }

    #[track_caller]
    pub(crate) fn remove(&self) {
        self.node.delete(&self.path);
    }

    #[track_caller]
    pub(crate) fn status(&self) -> Value {
        self.node.get(&format!("{}/status", self.path))
    }

    /// Posts an action that has no arguments, such as `pause`.
    #[track_caller]
    pub(crate) fn command(&self, action: &str) -> Value {
        self.post(action, json!({}))
    }

    #[track_caller]
    pub(crate) fn post(&self, action: &str, body: Value) -> Value {
        self.node.post(&format!("{}/{action}", self.path), body)
    }

    /// Returns the first status that is good.
    #[track_caller]
    pub(crate) fn wait(&self, is_good: impl Fn(&Value) -> bool) -> Value {
        self.node.get_until(&format!("{}/status", self.path), is_good)
    }

    #[track_caller]
    pub(crate) fn wait_for_state(&self, state: &str) -> Value {
        self.wait(|status| status["state"] == state)
    }

    /// Waits for a state, and for an error with this text.
    #[track_caller]
    pub(crate) fn wait_for_error(&self, state: &str, text: &str) -> Value {
        self.wait(|status| status["state"] == state && status["errors"].to_string().contains(text))
    }

    /// Waits until no message is left, and the counters that `counts` names have its values.
    #[track_caller]
    pub(crate) fn wait_for_counts(&self, counts: Value) -> Value {
        let counts = counts.as_object().expect("an object");
        self.wait(|status| {
            let has_counts = counts.iter().all(|(name, count)| status["messages"][name] == *count);
            has_counts && status["lag"]["messages"] == 0
        })
    }
}
