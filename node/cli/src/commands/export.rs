//! `holdfast export`: all stored resources as one file, with a reference in place of each secret.

use std::collections::BTreeSet;

use holdfast_node_api::resources::secrets::secret_places;
use holdfast_node_api::resources::{Document, Resource, ResourceKind};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::{ApiClient, CallError};

#[derive(Deserialize)]
struct ResourcePage {
    items: Vec<Resource>,
    next_cursor: Option<String>,
}

/// The file: JSON if the command prints that, and TOML otherwise.
///
/// # Errors
/// [`CallError`] if the node refuses it or does not answer, or TOML cannot hold a value.
pub fn export(api: &ApiClient, users: bool) -> Result<String, CallError> {
    let mut resources = stored_resources(api, users, false)?;
    insert_references(&mut resources);
    // A kind without resources is named too, so that `--prune` removes what somebody adds by hand.
    let kinds = ResourceKind::ALL.into_iter().filter(|kind| users || *kind != ResourceKind::Users);
    let tables = kinds.map(|kind| (kind.table().to_owned(), table(kind, &resources)));
    if api.prints_json {
        return Ok(format!("{:#}\n", tables.collect::<Value>()));
    }
    let as_toml = |(name, table): (String, Value)| {
        let cause =
            |error| CallError::Unknown(format!("TOML cannot hold a value in {name} ({error}); use --json"));
        toml::to_string(&json!({ &name: table })).map_err(cause)
    };
    // In TOML an empty list has to come before all tables.
    let mut texts = tables.map(as_toml).collect::<Result<Vec<_>, _>>()?;
    texts.sort_by_key(|text| text.starts_with('['));
    Ok(texts.join("\n"))
}

/// All resources of the cluster in the order of their kinds and names, without their secrets.
pub(super) fn stored_resources(
    api: &ApiClient,
    users: bool,
    for_apply: bool,
) -> Result<Vec<Resource>, CallError> {
    let mut resources = Vec::new();
    let mut cursor = String::new();
    loop {
        let page: ResourcePage =
            api.get(&format!("/api/v1/export?limit=1000&users={users}&for_apply={for_apply}{cursor}"))?;
        resources.extend(page.items);
        let Some(next) = page.next_cursor else { return Ok(resources) };
        cursor = format!("&cursor={next}");
    }
}

/// Names a variable for each secret. Two secrets never share one, or a server would get the secret of another.
fn insert_references(resources: &mut [Resource]) {
    let mut taken = BTreeSet::new();
    for Resource { kind, name, document, .. } in resources {
        let Some(document) = document else { continue };
        for place in secret_places(*kind, document) {
            let words = format!("{}_{name}_{}", kind.noun(), place.name());
            let stem = words.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            let mut variables =
                (1..).map(|number| if number == 1 { stem.clone() } else { format!("{stem}_{number}") });
            let variable = variables.find(|variable| taken.insert(variable.clone())).unwrap_or_default();
            place.set(document, &format!("${{env:{variable}}}"));
        }
    }
}

/// The resources of one kind, as a file has them.
fn table(kind: ResourceKind, resources: &[Resource]) -> Value {
    let of_kind = resources.iter().filter(|resource| resource.kind == kind);
    let mut named = of_kind.filter_map(|resource| Some((resource.name.clone(), resource.document.clone()?)));
    match kind {
        ResourceKind::Limits => named.next().unwrap_or_default().1.into(),
        ResourceKind::Users => named.map(|(name, document)| with_user_names(&name, document)).collect(),
        _ => named.collect(),
    }
}

fn with_user_names(name: &str, mut document: Document) -> Document {
    let names = ["user", "client_id"].into_iter().zip(name.split('\0')).filter(|(_, name)| !name.is_empty());
    document.extend(names.map(|(field, name)| (field.to_owned(), name.into())));
    document
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_differ_only_in_signs_get_variables_of_their_own() {
        let mut resources = ["a-b", "a.b"].map(|name| Resource {
            kind: ResourceKind::Integrations,
            name: name.to_owned(),
            document: serde_json::from_value(json!({ "password": "***" })).unwrap(),
            version: None,
        });
        insert_references(&mut resources);
        let variables = resources.map(|resource| resource.document.unwrap()["password"].clone());
        assert_eq!(variables, ["${env:INTEGRATION_A_B_PASSWORD}", "${env:INTEGRATION_A_B_PASSWORD_2}"]);
    }
}
