//! Views: Topic Filters that Kafka consumers read as one topic.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use holdfast_codec::{Limits, TopicFilter};
use holdfast_node_access::SecurityContext;
use holdfast_node_base::topic::is_reserved;
use holdfast_node_base::units::{duration, size};
use holdfast_node_state::access::{AccessKind, AccessTable};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const FILTERS_MAX: usize = 64;
/// Kafka's limit for the name of a topic.
const NAME_BYTES_MAX: usize = 249;
const BACKLOG_SECONDS_MAX: u64 = 3_650 * 24 * 3_600;

/// The settings of a view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = View)]
pub struct ViewDocument {
    /// Topic filters. They cannot be changed later.
    #[schema(min_items = 1, max_items = 64, example = json!(["sensors/#"]))]
    pub topics: Vec<String>,
    /// `user:NAME`, `role:NAME` or `*`. If omitted, only loopback clients can read, and only while access control is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readers: Option<Vec<String>>,
    /// Whether QoS 0 messages are stored for the view. This cannot be changed later.
    #[serde(default)]
    pub qos0: ViewQos0,
    /// Whether records have headers.
    #[serde(default = "default_headers")]
    pub headers: bool,
    /// Whether control records move consumers past messages outside the view. Default: `true`. Set it to `false` for
    /// clients that show control records as messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub markers: Option<bool>,
    /// Maximum size of the backlog that is kept for each consumer group.
    #[serde(default = "default_backlog_max")]
    pub backlog_max: ByteSize,
    /// Maximum age of the backlog that is kept for each consumer group.
    #[serde(default = "default_backlog_age")]
    pub backlog_age: String,
}

fn default_headers() -> bool {
    true
}

fn default_backlog_max() -> ByteSize {
    ByteSize::Text("10GiB".into())
}

fn default_backlog_age() -> String {
    "7d".into()
}

/// A number of bytes, or a string such as `10GiB`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(untagged, expecting = "expected a size such as 10GiB")]
pub enum ByteSize {
    /// Bytes.
    Number(u64),
    /// With a unit.
    Text(String),
}

/// What a view does with messages of QoS 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ViewQos0 {
    /// They are also written to the log.
    #[default]
    Forward,
    /// They are left out, unless they are retained.
    Skip,
}

/// A view whose settings are checked.
#[derive(Debug, PartialEq, Eq)]
pub struct View {
    /// The version at which it was created. Offsets belong to one creation.
    pub created: u64,
    /// Its settings.
    pub document: ViewDocument,
    /// `backlog_max`.
    pub backlog_bytes: u64,
    /// `backlog_age`.
    pub backlog_ms: u64,
}

/// All views, by name.
pub type Views = BTreeMap<String, Arc<View>>;

/// The views of the meta group. Nobody reads one whose row is unusable.
pub fn load_views(table: &AccessTable) -> Views {
    let rows = table.rows_of(AccessKind::View, Bound::Unbounded);
    rows.filter_map(|(name, row)| {
        Some((
            name.to_owned(),
            View::new(name, serde_json::from_str(&row.document).ok()?, row.created).ok()?.into(),
        ))
    })
    .collect()
}

impl View {
    /// Checks name and settings.
    ///
    /// # Errors
    /// The first mistake, in words.
    pub fn new(name: &str, document: ViewDocument, created: u64) -> Result<Self, String> {
        let is_legal = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        if !is_legal
            || matches!(name, "" | "." | "..")
            || name.starts_with("__")
            || name.len() > NAME_BYTES_MAX
        {
            return Err(format!(
                "the name of a view must have at most {NAME_BYTES_MAX} characters from a-z, A-Z, 0-9, `.`, `_` and `-`, and must not begin with `__`"
            ));
        }
        if !(1..=FILTERS_MAX).contains(&document.topics.len()) {
            return Err(format!("topics: a view needs 1 to {FILTERS_MAX} topic filters"));
        }
        for filter in &document.topics {
            if TopicFilter::parse(filter, &Limits::default()).is_none() || filter.contains('\0') {
                return Err(format!("topics: {filter:?} is not a valid topic filter"));
            }
            if is_reserved(filter)
                && !["$events/", "$dead_letter/"].iter().any(|prefix| filter.starts_with(prefix))
            {
                return Err(
                    "topics: of the reserved topics only `$events/` and `$dead_letter/` can be read".into()
                );
            }
        }
        let is_reader = |text: &str| {
            text == "*" || matches!(text.split_once(':'), Some(("user" | "role", name)) if !name.is_empty())
        };
        if let Some(wrong) = document.readers.iter().flatten().find(|reader| !is_reader(reader)) {
            return Err(format!("readers: {wrong:?} is not user:NAME, role:NAME or *"));
        }
        let bytes = match &document.backlog_max {
            ByteSize::Number(bytes) => Some(*bytes),
            ByteSize::Text(text) => size(text),
        };
        let backlog_bytes =
            bytes.filter(|bytes| *bytes > 0).ok_or("backlog_max: expected a size above 0, such as 10GiB")?;
        let age =
            duration(&document.backlog_age).filter(|age| (1..=BACKLOG_SECONDS_MAX).contains(&age.as_secs()));
        let backlog_ms = age.ok_or("backlog_age: expected a duration from 1s to 3650d")?.as_millis() as u64;
        Ok(Self { created, document, backlog_bytes, backlog_ms })
    }

    /// Whether `readers` names a client. `None`: the view has no such field.
    pub fn names_reader(&self, client: Option<&SecurityContext>) -> Option<bool> {
        Some(self.document.readers.as_ref()?.iter().any(|reader| match (reader.split_once(':'), client) {
            (Some(("user", name)), Some(client)) => client.principal().user.as_deref() == Some(name),
            (Some(("role", name)), Some(client)) => client.has_role(name),
            _ => reader == "*",
        }))
    }
}
