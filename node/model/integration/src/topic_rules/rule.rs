//! One topic rule, as operators write it and as it is in force.

use std::borrow::Cow;
use std::sync::{Mutex, OnceLock};

use holdfast_node_access::{StoredDocument, has_placeholder};
use holdfast_node_base::characters::has_disallowed;
use holdfast_node_base::topic::{delayed, is_filter, is_reserved};
use holdfast_node_base::units::duration;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::properties::AddedProperty;
use super::requirement::{Evaluation, Requirement};
use crate::failure::InvalidSetting;

const UNREADABLE: &str = "this node cannot read the rule; set it again, or remove it";

/// A rule for new messages on some topics. All rules that match a topic apply.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TopicRule)]
pub struct TopicRuleDocument {
    /// A Topic Filter. It is matched against the whole topic, including a mount point.
    #[schema(example = "plant/+/command")]
    pub filter: String,
    /// The Message Expiry Interval of messages that have none. The shortest one of all matching rules applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(example = "10m")]
    pub expiry: Option<String>,
    /// User Properties to add. While any rule has one, publishers cannot set any of them on any topic.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub add: Vec<AddedProperty>,
    /// A condition in CEL. A message is refused unless it is true. The deletion of a retained message is not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(example = "payload.speed <= 100")]
    pub require: Option<String>,
    /// Refuse the deletion of a retained message.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deny_delete: bool,
    /// What becomes of a refused QoS 1 or 2 message of an MQTT 3.x client or a bridge. Default: `publish`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<RuleDeadLetter>,
}

/// Treatment of a refused message whose publisher cannot be told so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RuleDeadLetter {
    /// It is stored as a dead letter before it is acknowledged.
    Publish,
    /// It is acknowledged and dropped.
    Drop,
}

impl TopicRuleDocument {
    /// Checks the settings.
    ///
    /// # Errors
    /// The first mistake.
    pub fn check(&self) -> Result<(), InvalidSetting> {
        let invalid = |field, reason| Err(InvalidSetting::new(field, reason));
        if is_reserved(&self.filter) {
            return invalid("filter", "its first level belongs to the broker");
        }
        if !is_filter(&self.filter) || has_disallowed(&self.filter) {
            return invalid("filter", "expected a topic filter, such as plant/+/command");
        }
        // With these filters, the rule would seem to be in force and match nothing.
        if has_placeholder(&self.filter) {
            return invalid(
                "filter",
                "it cannot have placeholders; use `+`, and compare `levels` in `require`",
            );
        }
        if self.filter.starts_with(delayed::PREFIX) {
            return invalid(
                "filter",
                "rules apply to the target of a delayed message; leave out $delayed/SECONDS/",
            );
        }
        if self.expiry.is_some() && self.expiry_seconds().is_none() {
            return invalid("expiry", "expected whole seconds from 1s to 49710d, such as 10m");
        }
        if let Some(source) = &self.require {
            Requirement::parse(source).map_err(|reason| InvalidSetting::new("require", reason))?;
        } else if self.expiry.is_none() && self.add.is_empty() && !self.deny_delete {
            return invalid("filter", "a rule also needs `expiry`, `add`, `require` or `deny_delete`");
        }
        Ok(())
    }

    fn requirement(&self) -> Option<Requirement> {
        Requirement::parse(self.require.as_ref()?).ok()
    }

    /// Whether its condition reads the names of the publisher.
    pub fn needs_names(&self) -> bool {
        self.requirement().is_some_and(|requirement| requirement.condition.needs_names())
    }

    /// Sentences about what is valid in its condition, and probably not meant.
    pub fn warnings(&self) -> Vec<String> {
        self.requirement().iter().flat_map(|requirement| requirement.condition.warnings()).collect()
    }

    fn expiry_seconds(&self) -> Option<u32> {
        let time = duration(self.expiry.as_deref()?).filter(|time| time.subsec_nanos() == 0)?;
        u32::try_from(time.as_secs()).ok().filter(|seconds| *seconds > 0)
    }
}

/// The messages that a rule has refused on one node, since the rule changed or the node started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Refusals {
    /// Their number.
    pub count: u64,
    /// Group time of the last one, ms.
    pub last: u64,
    /// Its cause.
    pub cause: Cow<'static, str>,
}

/// A rule in force.
#[derive(Debug)]
pub(super) struct Rule {
    pub(super) name: String,
    /// Version of its row.
    pub(super) version: u64,
    pub(super) document: TopicRuleDocument,
    pub(super) expiry_seconds: Option<u32>,
    is_readable: bool,
    /// Compiled at its first use: the hub loads all rules in one turn, and a pattern can take milliseconds.
    requirement: OnceLock<Option<Requirement>>,
    pub(super) refusals: Mutex<Refusals>,
}

impl Rule {
    /// A row that cannot be read refuses the messages of its filter, because it may have been a check.
    pub(super) fn of_row(row: &StoredDocument<'_>) -> Self {
        let parsed = serde_json::from_str::<TopicRuleDocument>(row.document);
        let is_readable = parsed.is_ok();
        let document = parsed.unwrap_or_else(|error| {
            tracing::error!(rule = row.name, %error, "a topic rule cannot be read, so its messages are refused");
            let fields: Value = serde_json::from_str(row.document).unwrap_or_default();
            let filter = fields["filter"].as_str().unwrap_or("#").to_owned();
            TopicRuleDocument { filter, ..TopicRuleDocument::default() }
        });
        Self {
            name: row.name.to_owned(),
            version: row.version,
            expiry_seconds: document.expiry_seconds(),
            document,
            is_readable,
            requirement: OnceLock::new(),
            refusals: Mutex::default(),
        }
    }

    pub(super) fn may_refuse(&self) -> bool {
        self.document.require.is_some() || self.document.deny_delete || !self.is_readable
    }

    /// Fails with the cause if the rule refuses a message.
    pub(super) fn check(&self, evaluation: &Evaluation<'_>) -> Result<(), Cow<'static, str>> {
        let message = &evaluation.message;
        let is_deletion = message.retain && message.payload.is_empty();
        if !self.is_readable {
            return Err(UNREADABLE.into());
        }
        if is_deletion && self.document.deny_delete {
            return Err("`deny_delete` forbids deleting the retained message".into());
        }
        let Some(source) = self.document.require.as_ref().filter(|_| !is_deletion) else { return Ok(()) };
        let requirement = self.requirement.get_or_init(|| Requirement::parse(source).ok());
        requirement.as_ref().ok_or(UNREADABLE)?.check(evaluation)
    }
}
