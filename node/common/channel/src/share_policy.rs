//! Policies of shared subscriptions: one for each Share Name, stored in the meta group.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, PoisonError, RwLock};

use holdfast_node_base::characters::is_disallowed;
use holdfast_node_base::share_shard::{SHARDS_MAX, subscription_of};
use holdfast_node_base::strategy::SharedStrategy;
use holdfast_node_base::units::duration;
use holdfast_node_state::access::{AccessKind, AccessTable};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const NAME_BYTES_MAX: usize = 256;
const SECONDS_MAX: u64 = 365 * 24 * 3_600;
const ATTEMPTS_MAX: u32 = 1_000;

/// The policy of all shared subscriptions with one share name. With any policy, refused messages become dead letters.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SharedPolicy)]
pub struct SharePolicyDocument {
    /// A member is disconnected if its oldest message stays unacknowledged for this long. If omitted, there is no deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(example = "5m")]
    pub ack_timeout: Option<String>,
    /// Failed attempts after which a QoS 1 message becomes a dead letter. If omitted, it is tried without end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 1000)]
    pub attempts_max: Option<u32>,
    /// `round_robin`, `hash_topic`, `hash_clientid` or `sticky`. If omitted, the settings of the nodes apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(example = "hash_topic")]
    pub strategy: Option<String>,
    /// The health warns when a message has waited for this long. If omitted, it is ten minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(example = "1h")]
    pub warn_after: Option<String>,
    /// Threads that share the work of assigning messages. It applies to subscriptions that are created from now on. More than one needs the
    /// strategy `round_robin` or `hash_topic`. If omitted, there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 16)]
    pub dispatchers: Option<u32>,
}

/// A policy whose settings are checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SharePolicy {
    /// `ack_timeout`.
    pub ack_timeout_ms: Option<u64>,
    /// `attempts_max`.
    pub attempts_max: Option<u32>,
    /// `strategy`.
    pub strategy: Option<SharedStrategy>,
    /// `warn_after`.
    pub warn_after_ms: Option<u64>,
    /// `dispatchers`.
    pub dispatchers: Option<u32>,
}

/// Checks a Share Name [MQTT-4.8.2-2].
///
/// # Errors
/// The rule, in words.
pub fn check_share_name(name: &str) -> Result<(), String> {
    let has_illegal =
        name.chars().any(|character| matches!(character, '/' | '+' | '#' | '\0') || is_disallowed(character));
    if has_illegal || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Err(format!(
            "expected the NAME of $share/NAME/FILTER: 1 to {NAME_BYTES_MAX} bytes without /, +, # and control characters"
        ));
    }
    Ok(())
}

/// The Share Name of `$share/name/filter`, and then the name that members below a mount point of this length have written.
///
/// The name alone does not say where a mount point ends, because a client may write `:` too.
pub fn share_names(share: &str, mount_bytes: u32) -> impl Iterator<Item = &str> {
    let name = subscription_of(share).split('/').nth(1);
    name.into_iter().chain(name.filter(|_| mount_bytes > 0).and_then(|name| name.get(mount_bytes as usize..)))
}

/// Whether a strategy keeps the order of each publisher, which takes a single dispatcher.
pub fn is_by_publisher(strategy: SharedStrategy) -> bool {
    !matches!(strategy, SharedStrategy::RoundRobin | SharedStrategy::HashTopic)
}

impl SharePolicy {
    /// Checks the settings.
    ///
    /// # Errors
    /// The first mistake, in words.
    pub fn new(document: &SharePolicyDocument) -> Result<Self, String> {
        let millis = |field: &str, text: &str| {
            let time = duration(text).filter(|time| (1..=SECONDS_MAX).contains(&time.as_secs()));
            time.map(|time| time.as_millis() as u64)
                .ok_or_else(|| format!("{field}: expected a duration from 1s to 365d, such as 5m"))
        };
        let named = |name| {
            SharedStrategy::named(name)
                .ok_or_else(|| format!("strategy: expected one of {}", SharedStrategy::NAMES.join(", ")))
        };
        if document.attempts_max.is_some_and(|attempts| !(1..=ATTEMPTS_MAX).contains(&attempts)) {
            return Err(format!("attempts_max: expected a number from 1 to {ATTEMPTS_MAX}"));
        }
        if document.dispatchers.is_some_and(|count| !(1..=SHARDS_MAX).contains(&count)) {
            return Err(format!("dispatchers: expected a number from 1 to {SHARDS_MAX}"));
        }
        let strategy = document.strategy.as_deref().map(named).transpose()?;
        // Without one the settings of a node would choose, and they may change.
        if document.dispatchers > Some(1) && strategy.is_none_or(is_by_publisher) {
            return Err(
                "dispatchers: more than one needs the strategy round_robin or hash_topic, because the \
                        messages of a publisher are spread over all of them"
                    .to_owned(),
            );
        }
        Ok(Self {
            ack_timeout_ms: document
                .ack_timeout
                .as_deref()
                .map(|text| millis("ack_timeout", text))
                .transpose()?,
            attempts_max: document.attempts_max,
            strategy,
            dispatchers: document.dispatchers,
            warn_after_ms: document
                .warn_after
                .as_deref()
                .map(|text| millis("warn_after", text))
                .transpose()?,
        })
    }
}

/// All policies, by Share Name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SharePolicies(pub BTreeMap<String, SharePolicy>);

impl SharePolicies {
    /// The policies of the meta group.
    pub fn load(table: &AccessTable) -> Self {
        let rows = table.rows_of(AccessKind::SharePolicy, Bound::Unbounded);
        let parse = |document: &str| SharePolicy::new(&serde_json::from_str(document).ok()?).ok();
        Self(rows.filter_map(|(name, row)| Some((name.to_owned(), parse(&row.document)?))).collect())
    }

    /// The policy of `$share/name/filter`: that of the first of its [`share_names`] that has one.
    pub fn of(&self, share: &str, mount_bytes: u32) -> Option<&SharePolicy> {
        share_names(share, mount_bytes).find_map(|name| self.0.get(name))
    }

    /// The dispatchers that `$share/name/filter` gets if it is created now. `None`: no policy names them.
    pub fn dispatchers_of(&self, share: &str, mount_bytes: u32) -> Option<u32> {
        self.of(share, mount_bytes)?.dispatchers
    }

    /// Whether any has a deadline.
    pub fn has_ack_timeout(&self) -> bool {
        self.0.values().any(|policy| policy.ack_timeout_ms.is_some())
    }
}

/// The policies in force, as all threads of a node read them.
#[derive(Debug, Default)]
pub struct SharePolicyCell {
    policies: RwLock<Arc<SharePolicies>>,
}

impl SharePolicyCell {
    /// The policies.
    pub fn get(&self) -> Arc<SharePolicies> {
        Arc::clone(&self.policies.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces them. Returns whether they have changed.
    pub fn set(&self, policies: SharePolicies) -> bool {
        let mut current = self.policies.write().unwrap_or_else(PoisonError::into_inner);
        let has_changed = **current != policies;
        *current = Arc::new(policies);
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_dispatchers_need_a_strategy_whose_key_stays_in_one_partition() {
        let is_valid = |(dispatchers, strategy): (u32, Option<&str>)| {
            let strategy = strategy.map(str::to_owned);
            SharePolicy::new(&SharePolicyDocument {
                dispatchers: Some(dispatchers),
                strategy,
                ..Default::default()
            })
            .is_ok()
        };
        assert_eq!(
            [(1, None), (1, Some("sticky")), (2, Some("round_robin")), (16, Some("hash_topic"))]
                .map(is_valid),
            [true; 4]
        );
        assert_eq!(
            [(0, None), (2, None), (2, Some("sticky")), (2, Some("hash_clientid")), (17, Some("hash_topic"))]
                .map(is_valid),
            [false; 5]
        );
    }

    #[test]
    fn a_tenant_has_its_own_policy_or_that_of_the_name_that_it_wrote() {
        let policy = |attempts| SharePolicy { attempts_max: Some(attempts), ..SharePolicy::default() };
        let names = [("workers", 1), ("t:bob:workers", 2), ("eu:workers", 3)];
        let policies =
            SharePolicies(names.map(|(name, attempts)| (name.to_owned(), policy(attempts))).into());
        let of = |share, mount_bytes| policies.of(share, mount_bytes).and_then(|policy| policy.attempts_max);
        assert_eq!(of("$share/t:ann:workers/t/ann/jobs", 6), Some(1));
        assert_eq!(of("$share/t:bob:workers/t/bob/jobs", 6), Some(2));
        assert_eq!(of("$share/t:ann:eu:workers/t/ann/jobs", 6), Some(3));
        assert_eq!(of("$share/t:ann:us:workers/t/ann/jobs", 6), None);
        assert_eq!(of("$share/us:workers/us/jobs", 0), None, "it only looks like a mount point");
    }
}
