//! Answers of the `_bulk` API of Elasticsearch and OpenSearch. Their status is 200 although items have failed.

use std::collections::BTreeMap;

use hyper::StatusCode;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::failure::Failure;

/// Room in an answer for each item, beside the parts of the request that it repeats. Unit: bytes.
pub const ITEM_BYTES: usize = 2_048;

/// Reads the answers for one `action`.
#[derive(Clone, Copy, Debug)]
pub struct BulkFormat {
    /// Whether the action creates a document under the id of its message. A conflict is a repeat then.
    creates_by_id: bool,
    /// Whether a message chooses its index, or a document that must exist.
    pub destination_varies: bool,
}

/// An item that the server has not stored.
#[derive(Debug)]
pub struct FailedItem {
    /// Its status.
    pub status: StatusCode,
    /// Type and reason of its error. They may repeat the payload.
    pub error: String,
}

#[derive(Deserialize)]
struct BulkAnswer {
    errors: Option<bool>,
    #[serde(default)]
    items: Vec<BTreeMap<String, ItemResult>>,
}

#[derive(Deserialize)]
struct ItemResult {
    status: Option<u16>,
    /// It may repeat half a surrogate pair, which is no text.
    error: Option<Box<RawValue>>,
}

impl BulkFormat {
    pub(super) fn new(action: &Value) -> Self {
        let action: Value = action
            .as_str()
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_else(|| action.clone());
        let has = |value: &Value, part| value.as_str().is_some_and(|text| text.contains(part));
        Self {
            creates_by_id: has(&action["create"]["_id"], "${id}"),
            destination_varies: action
                .as_object()
                .into_iter()
                .flatten()
                .any(|(verb, fields)| verb == "update" || has(&fields["_index"], "${")),
        }
    }

    /// The result of each of `count` items.
    ///
    /// # Errors
    /// A [`Failure`] if the answer does not tell.
    pub fn results(self, body: &[u8], count: usize) -> Result<Vec<Result<(), FailedItem>>, Failure> {
        match serde_json::from_slice(body) {
            Ok(BulkAnswer { errors: Some(false), .. }) => Ok((0..count).map(|_| Ok(())).collect()),
            Ok(BulkAnswer { items, .. })
                if items.len() == count && items.iter().all(|item| item.len() == 1) =>
            {
                Ok(items.into_iter().flatten().map(|(_, item)| self.result(item)).collect())
            }
            _ => Err(Failure::misconfigured("the `_bulk` response does not have a result for every item")),
        }
    }

    fn result(self, ItemResult { status, error }: ItemResult) -> Result<(), FailedItem> {
        let status = status
            .and_then(|code| StatusCode::from_u16(code).ok())
            .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        if status.is_success() || status == StatusCode::CONFLICT && self.creates_by_id {
            return Ok(());
        }
        let raw = error.as_deref().map_or("", RawValue::get);
        let texts = |error: Value| {
            Vec::from_iter(["type", "reason"].iter().filter_map(|name| error[name].as_str())).join(": ")
        };
        Err(FailedItem { status, error: serde_json::from_str(raw).map_or_else(|_| raw.to_owned(), texts) })
    }
}
