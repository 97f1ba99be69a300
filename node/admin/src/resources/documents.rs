//! A stored row as the document that its route would take.

use holdfast_node_api::resources::secrets::{MASK, masked};
use holdfast_node_api::resources::{Document, ResourceKind};
use holdfast_node_base::clock::format_rfc_3339;
use holdfast_node_integration::row::IntegrationRow;
use holdfast_node_integration::sealing::{SEALED_PREFIX, mask};
use serde_json::Value;

use crate::access::resource::without_nulls;
use crate::access::rows::shown_fields;

/// The document of a row, with its secrets. A sealed one stands where it was written, such as in `password`.
pub(super) fn with_secrets(kind: ResourceKind, text: &str) -> Document {
    let mut fields = shown_fields(text);
    match kind {
        ResourceKind::Blocks => {
            if let Some(until) = fields.get("until").and_then(Value::as_u64) {
                fields.insert("until".to_owned(), format_rfc_3339(until).into());
            }
        }
        ResourceKind::Limits => {
            fields.retain(|_, value| value.as_object().is_none_or(|table| !table.is_empty()))
        }
        ResourceKind::Users => {
            fields.retain(|name, _| name != "secret_changed" && name != "replaced_hash");
            for (stored, written) in [("password", "password_hash"), ("scram", "scram_keys")] {
                let value = fields.remove(stored);
                fields.extend(value.map(|value| (written.to_owned(), value)));
            }
        }
        ResourceKind::Integrations => {
            let stored = fields.remove("settings").map(into_document).unwrap_or_default();
            fields = stored.clone();
            mask(&mut fields);
            insert_sealed(&mut fields, &stored);
        }
        _ => {}
    }
    into_document(without_nulls(fields.into()))
}

/// Replaces each mask by the sealed secret that it stands for, so that a new secret is a difference.
fn insert_sealed(masked: &mut Document, stored: &Document) {
    for (name, value) in masked {
        let sealed = stored.get(&format!("{name}_file")).and_then(Value::as_str);
        match (value, stored.get(name)) {
            (Value::Object(table), Some(Value::Object(stored))) => insert_sealed(table, stored),
            (value, None) if sealed.is_some_and(|text| text.starts_with(SEALED_PREFIX)) => {
                *value = sealed.into()
            }
            _ => {}
        }
    }
}

/// The document as a difference shows it: unlike an export it has no hashes either.
pub(super) fn without_secrets(kind: ResourceKind, document: &Document) -> Document {
    let mut shown = masked(kind, document.clone());
    for field in ["password_hash", "scram_keys"].into_iter().filter(|_| kind == ResourceKind::Users) {
        shown.entry(field).and_modify(|value| *value = MASK.into());
    }
    shown
}

/// Whether the row of an integration comes from a file in `integrations.dir`.
pub(super) fn is_in_file(text: &str) -> bool {
    serde_json::from_str(text).is_ok_and(|row: IntegrationRow| row.in_file)
}

fn into_document(value: Value) -> Document {
    if let Value::Object(fields) = value { fields } else { Document::new() }
}
