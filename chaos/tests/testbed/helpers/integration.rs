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
        let mut all = json!({ "kind": "http", "url": target.url(), "topics": ["t/#"] });
        for (name, value) in settings.as_object().expect("an object") {
            all[name] = value.clone();
        }
        self.put(all)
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
}
