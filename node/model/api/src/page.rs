//! Pages of a sorted list, and cursors that identify the next page.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use utoipa::openapi::schema::SchemaType;
use utoipa::openapi::{ArrayBuilder, ObjectBuilder, Ref, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

use crate::answer::Subscription;

/// Request for a part of a sorted list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageQuery {
    /// Maximum number of items, 1..=1000.
    pub limit: usize,
    /// Only items whose key is greater than this one.
    pub after: Option<String>,
}

/// A part of a sorted list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page<T> {
    /// The items. There may be fewer than the limit although the list continues.
    pub items: Vec<T>,
    /// Key after which the list continues; `None` at its end.
    pub next: Option<String>,
}

impl<T> Default for Page<T> {
    fn default() -> Self {
        Self { items: Vec::new(), next: None }
    }
}

/// JSON form of a page.
#[derive(Debug, Serialize)]
pub struct PageAnswer<T> {
    items: Vec<T>,
    next_cursor: Option<String>,
}

impl<T> From<Page<T>> for PageAnswer<T> {
    fn from(page: Page<T>) -> Self {
        Self { items: page.items, next_cursor: page.next.as_deref().map(cursor) }
    }
}

impl<T: ToSchema> PartialSchema for PageAnswer<T> {
    fn schema() -> RefOr<Schema> {
        let cursor = ObjectBuilder::new()
            .schema_type(SchemaType::from_iter([Type::String, Type::Null]))
            .description(Some("`cursor` of the next page; null on the last one."));
        let items = ArrayBuilder::new().items(Ref::from_schema_name(T::name()));
        ObjectBuilder::new()
            .property("items", items)
            .required("items")
            .property("next_cursor", cursor)
            .required("next_cursor")
            .into()
    }
}

impl<T: ToSchema> ToSchema for PageAnswer<T> {
    fn name() -> Cow<'static, str> {
        format!("{}Page", T::name().trim_start_matches("Stored")).into()
    }

    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        schemas.push((T::name().into_owned(), T::schema()));
        T::schemas(schemas);
    }
}

/// Encodes a key as text that needs no escapes in a URL. Clients must not interpret it, because it may change.
pub fn cursor(key: &str) -> String {
    key.bytes().map(|byte| format!("{byte:02x}")).collect()
}

/// Decodes a [`cursor`]. `None`: the text is none.
pub fn cursor_key(cursor: &str) -> Option<String> {
    if !cursor.len().is_multiple_of(2) || !cursor.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    let byte = |at: usize| u8::from_str_radix(&cursor[at..at + 2], 16).ok();
    String::from_utf8((0..cursor.len()).step_by(2).map(byte).collect::<Option<_>>()?).ok()
}

impl Subscription {
    /// Position of a subscription in the list: by client id, then by filter as the client wrote it. Neither contains
    /// U+0000.
    fn key(&self) -> String {
        let Self { client_id, filter, share, .. } = self;
        match share {
            Some(share) => format!("{client_id}\0$share/{share}/{filter}"),
            None => format!("{client_id}\0{filter}"),
        }
    }

    /// A key after all subscriptions of a client and before those of the next one.
    pub fn end_of(client_id: &str) -> String {
        format!("{client_id}\u{1}")
    }

    /// One page of the subscriptions after the key `after`, up to `through`.
    pub fn page(found: Vec<Self>, after: &str, through: Option<String>, limit: usize) -> Page<Self> {
        let keyed = found.into_iter().map(|subscription| (subscription.key(), subscription));
        let within = |key: &str| key > after && through.as_deref().is_none_or(|through| key <= through);
        let mut keyed: Vec<(String, Self)> = keyed.filter(|(key, _)| within(key)).collect();
        keyed.sort_by(|(a, _), (b, _)| a.cmp(b));
        keyed.dedup_by(|(a, _), (b, _)| a == b);
        let more = keyed.len() > limit;
        keyed.truncate(limit);
        let next = if more { keyed.last().map(|(key, _)| key.clone()) } else { through };
        Page { items: keyed.into_iter().map(|(_, subscription)| subscription).collect(), next }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_carries_any_key() {
        for text in ["", "a", "a/b c&d", "\u{e9}\u{1f980}", "a\0b"] {
            assert_eq!(cursor_key(&cursor(text)).as_deref(), Some(text));
        }
        for text in ["0", "zz", "ff", "+1", "\u{e9}"] {
            assert_eq!(cursor_key(text), None, "{text}");
        }
    }
}
