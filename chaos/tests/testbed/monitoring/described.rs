//! Answers of the admin API that are checked against its OpenAPI description.

use serde_json::Value;

use crate::helpers::answers::{list, text};
use crate::helpers::cluster::Node;

/// The description of the API.
pub(super) struct Described(pub(super) Value);

impl Described {
    pub(super) fn of(node: &Node) -> Self {
        Self(node.get("openapi.json"))
    }

    /// The answer to a GET, as soon as that succeeds.
    #[track_caller]
    pub(super) fn get(&self, node: &Node, path: &str) -> Value {
        let answer = node.get_until(path, |_| true);
        self.check_answer(path, &answer);
        answer
    }

    /// Waits until the part that `pick` takes from the answer of each node is the expected one.
    #[track_caller]
    pub(super) fn expect(&self, nodes: &[Node], path: &str, pick: impl Fn(&Value) -> Value, expected: Value) {
        for node in nodes {
            node.until(|| (path, pick(&self.get(node, path))), |(_, found)| *found == expected);
        }
    }

    pub(super) fn check_answer(&self, path: &str, answer: &Value) {
        let asked = format!("/api/v1/{}", path.split('?').next().expect("a first part"));
        let matches = |route: &str| {
            route.split('/').count() == asked.split('/').count()
                && route
                    .split('/')
                    .zip(asked.split('/'))
                    .all(|(own, part)| own == part || own.starts_with('{'))
        };
        let mut routes = self.0["paths"].as_object().expect("an object").iter();
        let (_, route) = routes.find(|(route, _)| matches(route)).expect("a route");
        self.check(&route["get"]["responses"]["200"]["content"]["application/json"]["schema"], answer, path);
    }

    fn check(&self, schema: &Value, value: &Value, place: &str) {
        if let Some(reference) = schema["$ref"].as_str() {
            return self.check(self.0.pointer(&reference[1..]).expect("a schema"), value, place);
        }
        let kinds = &schema["type"];
        let has_kind =
            kinds.is_null() || list(kinds).iter().chain([kinds]).any(|kind| is_of(text(kind), value));
        assert!(has_kind, "{place}: {value} is no {kinds}");
        assert!(schema["enum"].is_null() || list(&schema["enum"]).contains(value), "{place}: {value}");
        if let Some(fields) = value.as_object() {
            let missing = list(&schema["required"]).iter().find(|name| !fields.contains_key(text(name)));
            assert_eq!(missing, None, "{place}");
            for (name, field) in fields {
                let described = schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]);
                assert!(described.is_object(), "{place}: {name} is not described");
                self.check(described, field, &format!("{place} {name}"));
            }
        }
        for element in value.as_array().into_iter().flatten() {
            self.check(&schema["items"], element, place);
        }
    }
}

fn is_of(kind: &str, value: &Value) -> bool {
    match value {
        Value::Null => kind == "null",
        Value::Bool(_) => kind == "boolean",
        Value::Number(number) => kind == "number" || kind == "integer" && !number.is_f64(),
        Value::String(_) => kind == "string",
        Value::Array(_) => kind == "array",
        Value::Object(_) => kind == "object",
    }
}
