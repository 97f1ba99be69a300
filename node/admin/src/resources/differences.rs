//! The fields in which two documents differ.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_node_api::resources::secrets::{MASK, secret_places};
use holdfast_node_api::resources::{Difference, Document, ResourceKind};
use serde_json::Value;

use super::documents::without_secrets;

/// The values that are no tables, or empty ones, by the names that lead to them.
type Leaves<'a> = BTreeMap<Vec<&'a str>, &'a Value>;

/// Compares documents with their secrets, and shows them without.
pub(super) fn differences(kind: ResourceKind, old: &Document, new: &Document) -> Vec<Difference> {
    let mut shown = [old, new].map(|document| without_secrets(kind, document));
    // What is a secret on one side may have the same key in it on the other.
    for place in [old, new].into_iter().flat_map(|document| secret_places(kind, document)) {
        shown.iter_mut().for_each(|document| place.mask(document));
    }
    let [shown_old, shown_new] = shown.each_ref().map(leaves);
    let [old, new] = [old, new].map(leaves);
    let paths: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let changed = paths.into_iter().filter(|path| old.get(*path) != new.get(*path));
    // The names inside a masked template are hidden too, so all its changes are one.
    let is_masked = |path: &[&str]| {
        [&shown_old, &shown_new].iter().any(|shown| shown.get(path).is_some_and(|value| **value == MASK))
    };
    let shown_length =
        |path: &[&str]| (1..path.len()).find(|end| is_masked(&path[..*end])).unwrap_or(path.len());
    let changed: BTreeSet<_> = changed.map(|path| &path[..shown_length(path)]).collect();
    let difference = |path: &[&str]| Difference {
        field: path.join("."),
        before: shown_old.get(path).map(|value| value.to_string()),
        after: shown_new.get(path).map(|value| value.to_string()),
    };
    changed.into_iter().map(difference).collect()
}

fn leaves(document: &Document) -> Leaves<'_> {
    let mut found = Leaves::new();
    for (name, value) in document {
        match value.as_object().filter(|table| !table.is_empty()) {
            Some(table) => found
                .extend(leaves(table).into_iter().map(|(path, leaf)| ([vec![&**name], path].concat(), leaf))),
            None => drop(found.insert(vec![name], value)),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::documents::with_secrets;
    use super::*;

    #[test]
    fn a_changed_secret_is_a_difference_without_its_value() {
        let row = |token: &str, key: &str, qos: Value| {
            let settings =
                json!({ "url": format!("http://h/?k={key}"), "auth": { "token_file": token }, "qos": qos });
            with_secrets(ResourceKind::Integrations, &json!({ "settings": settings }).to_string())
        };
        let found = differences(
            ResourceKind::Integrations,
            &row("sealed/a", "a", Value::Null),
            &row("sealed/b", "b", 1.into()),
        );
        let found: Vec<_> =
            found.iter().map(|one| (&*one.field, one.before.as_deref(), one.after.as_deref())).collect();
        let (secret, url) = (Some("\"***\""), Some("\"http://h/?***\""));
        assert_eq!(found, [("auth.token", secret, secret), ("qos", None, Some("1")), ("url", url, url)]);
    }
}
