//! Changes as the commands make them: first the question for the harm, then the request.

use holdfast_chaos::sim::Testbed;
use holdfast_node_api::harm::Harm;
use holdfast_node_api::resources::BATCH_MAX;
use serde_json::{Value, json};

use crate::helpers::client::Connect;
use crate::helpers::cluster::{Actor, Node};

/// A change that is not made yet.
pub(super) enum Change {
    Request { method: &'static str, path: String, body: Value },
    Apply(Vec<Value>),
}

pub(super) fn put(path: &str, body: Value) -> Change {
    Change::Request { method: "PUT", path: path.to_owned(), body }
}

pub(super) fn post(path: &str, body: Value) -> Change {
    Change::Request { method: "POST", path: path.to_owned(), body }
}

pub(super) fn delete(path: &str) -> Change {
    Change::Request { method: "DELETE", path: path.to_owned(), body: Value::Null }
}

pub(super) fn apply(resources: impl IntoIterator<Item = Value>) -> Change {
    Change::Apply(Vec::from_iter(resources))
}

impl Change {
    /// The body of the question for its harm.
    pub(super) fn question(&self) -> Value {
        match self {
            Self::Request { method, path, body } => {
                json!({ "request": { "method": method, "path": path, "body": body } })
            }
            Self::Apply(resources) => json!({ "resources": resources }),
        }
    }

    #[track_caller]
    pub(super) fn harm(&self, node: &Node) -> Harm {
        serde_json::from_value(node.post("harm", self.question())).expect("a harm")
    }

    /// Its effects, which have to be all known.
    #[track_caller]
    pub(super) fn effects(&self, node: &Node) -> Vec<String> {
        let harm = self.harm(node);
        assert!(harm.unknown.is_empty(), "{harm:?}");
        harm.effects
    }

    /// The effects of a change that has to need a yes.
    #[track_caller]
    pub(super) fn needs_yes(&self, node: &Node) -> Vec<String> {
        let harm = self.harm(node);
        assert!(harm.needs_confirmation && harm.unknown.is_empty(), "{harm:?}");
        harm.effects
    }

    /// Makes a change that may not need a yes, and returns its effects.
    #[track_caller]
    pub(super) fn make_unasked(&self, node: &Node) -> Vec<String> {
        let harm = self.harm(node);
        assert!(!harm.needs_confirmation && harm.unknown.is_empty(), "{harm:?}");
        self.make(node);
        harm.effects
    }

    #[track_caller]
    pub(super) fn make(&self, node: &Node) {
        match self {
            Self::Request { method, path, body } => drop(node.ok(method, path, body.clone())),
            Self::Apply(resources) => {
                let kinds = resources.chunk_by(|one, next| one["kind"] == next["kind"]);
                for batch in kinds.flat_map(|kind| kind.chunks(BATCH_MAX)) {
                    let answer = node.post("apply", json!({ "resources": batch }));
                    let results = answer["results"].as_array().expect("a list");
                    assert!(results.iter().all(|result| result["error"].is_null()), "{answer}");
                }
            }
        }
    }
}

pub(super) fn resource(kind: &str, name: &str, document: Value) -> Value {
    json!({ "kind": kind, "name": name, "document": document })
}

pub(super) fn removed(kind: &str, name: &str) -> Value {
    resource(kind, name, Value::Null)
}

/// A user that takes any password.
pub(super) fn user(name: &str, roles: &[&str]) -> Value {
    resource("users", &format!("{name}\0"), json!({ "no_password": true, "roles": roles }))
}

pub(super) fn removed_user(name: &str) -> Value {
    removed("users", &format!("{name}\0"))
}

/// A role that may publish to a filter, and receive it.
pub(super) fn allowing(filter: &str) -> Value {
    json!({ "rules": [{ "allow": "both", "topic": filter }] })
}

/// Stores the role `all`, and users that have it.
#[track_caller]
pub(super) fn add_users(node: &Node, names: &[&str]) {
    let users = names.iter().map(|name| user(name, &["all"]));
    let effects =
        apply([resource("roles", "all", allowing("#"))].into_iter().chain(users)).make_unasked(node);
    assert!(effects.is_empty(), "{effects:?}");
}

/// The client whose id is the name of its user.
pub(super) fn device(node: &Node, name: &str) -> Connect {
    node.client(name).login(name, "any")
}

/// No effect.
pub(super) const HARMLESS: [&str; 0] = [];

/// The HTTP service of a provider, which admits everybody.
pub(super) struct AdmittingService;

impl Actor for AdmittingService {
    fn turn(&mut self, testbed: &mut Testbed) {
        testbed.answer_service_calls(|_| (200, br#"{"result": "success"}"#.to_vec()));
    }
}
