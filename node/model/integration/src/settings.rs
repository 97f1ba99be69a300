//! Settings of an integration: the fields that all kinds have, and those of its kind.

use std::sync::Arc;
use std::time::Duration;

use holdfast_codec::{Limits, Qos, TopicFilter};
use holdfast_node_base::events::{EVENTS_FILTER, EventKind, EventKinds};
use holdfast_node_base::logged_message::parse_time;
use holdfast_node_base::routing::hash;
use holdfast_node_base::topic::{bridge_state, is_reserved, overlaps};
use holdfast_node_base::units::{duration, size};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::bridge::settings::{BridgeDocument, BridgeSettings};
use crate::condition::Condition;
use crate::expression::Expression;
use crate::failure::InvalidSetting;
use crate::http::influx::InfluxDocument;
use crate::republish::settings::{RepublishDocument, RepublishSettings};
use crate::target_settings::{TargetDefaults, TargetSettings};

/// Topic Filters of one integration, at most.
const FILTERS_MAX: usize = 64;
/// Bytes of unfinished messages that one integration has in memory, at most.
pub const WINDOW_BYTES_MAX: usize = 16 << 20;

/// Checked settings of an integration. docs/reference/integration-settings.md describes the fields.
#[derive(Clone, Debug)]
pub struct IntegrationSettings {
    /// Settings of its kind.
    pub kind: KindSettings,
    /// Topic Filters that it reads, each with the highest QoS of a delivery.
    pub filters: Vec<(String, Qos)>,
    /// Lifecycle events that it reads. `None`: it names none, and its filters decide alone.
    pub events: Option<EventKinds>,
    /// The role that limits its topics. `None`: it may read and publish all.
    pub role: Option<String>,
    /// Whether it gets messages of QoS 0.
    pub forwards_qos0: bool,
    /// Position at which a new integration begins: `now`, `earliest` or a time.
    pub start: String,
    /// Whether a new filter gets the retained messages first.
    pub retained: bool,
    /// Unfinished messages in memory, at most.
    pub window: u16,
    /// The ordering key.
    pub order_by: OrderBy,
    /// Limits of requests.
    pub schedule: ScheduleSettings,
    /// Bytes of the log behind its cursor, in all partitions, within which it keeps messages from retention. `None`: no limit.
    pub backlog_max: Option<u64>,
    /// Age up to which it keeps messages from retention. `None`: no limit.
    pub backlog_age: Option<Duration>,
    /// The condition that its messages must meet.
    pub when: Option<Arc<Condition>>,
    /// `None`: it is not set, so such messages become dead letters.
    pub when_error: Option<WhenError>,
}

/// Treatment of a message for which `when` has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WhenError {
    /// It is left out.
    Skip,
    /// It becomes a dead letter.
    DeadLetter,
}

/// Settings that depend on the kind of an integration.
#[derive(Clone, Debug)]
pub enum KindSettings {
    /// A target that takes batches.
    Target(TargetSettings),
    /// A bridge to another MQTT broker.
    Mqtt(Box<BridgeSettings>),
    /// It publishes derived messages in this cluster.
    Republish(Arc<RepublishSettings>),
}

/// The value whose messages stay in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OrderBy {
    /// The Topic Name.
    Topic,
    /// The publisher.
    Client,
    /// The partition.
    Partition,
    /// Messages keep no order.
    None,
}

/// Treatment of a message that the target never takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeadLetterAction {
    /// It is published to `$dead_letter/NAME`.
    Publish,
    /// It is only counted.
    Drop,
    /// The integration waits for an operator.
    Stop,
}

/// Limits of requests, batches and retries.
#[derive(Clone, Copy, Debug)]
pub struct ScheduleSettings {
    /// Requests under way, at most.
    pub concurrency: usize,
    /// Messages of a batch, at most.
    pub messages_max: usize,
    /// Bytes of the records of a batch, at most. A larger message goes alone.
    pub bytes_max: usize,
    /// Time for which a message waits for a full batch.
    pub wait: Duration,
    /// Counted attempts after which a message is a dead letter.
    pub attempts_max: u32,
    /// Delay after the first failure.
    pub delay: Duration,
    /// Longest delay.
    pub delay_max: Duration,
    /// Treatment of dead letters.
    pub dead_letter: DeadLetterAction,
}

impl ScheduleSettings {
    /// Delay after so many failures in a row: it doubles up to its limit. `seed` changes it by up to 20 %.
    pub fn retry_delay(&self, failures: u32, seed: u64) -> Duration {
        let doubled = self.delay.saturating_mul(2u32.saturating_pow(failures.saturating_sub(1)));
        let permille = 800 + u32::try_from(hash(&seed.to_le_bytes()) % 401).expect("below 401");
        doubled.min(self.delay_max) * permille / 1_000
    }
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Qos0 {
    Forward,
    Connected,
    Skip,
}

impl IntegrationSettings {
    /// Reads and checks the JSON document of an integration.
    ///
    /// # Errors
    /// The first [`InvalidSetting`]. The document must not be saved.
    pub fn parse(document: &Map<String, Value>) -> Result<Self, InvalidSetting> {
        let (common, own): (Map<_, _>, Map<_, _>) =
            document.clone().into_iter().partition(|(name, _)| COMMON_FIELDS.contains(&name.as_str()));
        let mut fields = Fields { prefix: "", values: common };
        let events = fields.take::<Vec<EventKind>>("events")?.filter(|kinds| !kinds.is_empty());
        let is_bridge = own.get("kind").is_some_and(|kind| kind == "mqtt");
        let parse = match own.get("kind").and_then(Value::as_str) {
            Some("mqtt") => KindParts::of_bridge,
            Some("republish") => KindParts::of_republish,
            _ => KindParts::of_target,
        };
        let KindParts { mut kind, filters, schedule } = parse(own, &mut fields, events.is_some())?;
        let qos0 = fields.take("qos0")?;
        if qos0 == Some(Qos0::Connected) {
            let KindSettings::Mqtt(bridge) = &mut kind else {
                return Err(InvalidSetting::new("qos0", "only a bridge can have `connected`"));
            };
            bridge.options.drops_qos0_backlog = true;
        }
        let settings = Self {
            kind,
            filters,
            events: events.map(|kinds| kinds.into_iter().collect()),
            role: fields.take("role")?,
            when: fields.take::<String>("when")?.as_deref().map(Condition::parse).transpose()?.map(Arc::new),
            when_error: fields.take("when_error")?,
            forwards_qos0: qos0 != Some(Qos0::Skip),
            start: fields.take("start")?.unwrap_or_else(|| "now".to_owned()),
            retained: fields.take("retained")?.unwrap_or(is_bridge),
            window: fields.count("window", u16::MAX)?.unwrap_or(8_192),
            order_by: fields.take("order_by")?.unwrap_or(OrderBy::Topic),
            schedule,
            backlog_max: fields.size("backlog_max")?,
            backlog_age: fields.optional_duration("backlog_age", ["1s", "3650d"])?,
        };
        settings.check().map(|()| settings)
    }

    fn check(&self) -> Result<(), InvalidSetting> {
        if !matches!(&*self.start, "now" | "earliest") && parse_time(&self.start, 0).is_none() {
            return Err(InvalidSetting::new("start", "expected `now`, `earliest` or a time"));
        }
        if let (KindSettings::Target(TargetSettings::Http(http)), None) = (&self.kind, &self.role) {
            http.check_without_role()?;
        }
        if self.filters.len() > FILTERS_MAX {
            return Err(InvalidSetting::new("topics", format!("at most {FILTERS_MAX} topic filters")));
        }
        for (filter, _) in &self.filters {
            let is_logged = ["$events/", "$dead_letter/"].iter().any(|prefix| filter.starts_with(prefix));
            if TopicFilter::parse(filter, &Limits::default()).is_none() || filter.contains('\0') {
                return Err(InvalidSetting::new("topics", format!("{filter:?} is not a valid topic filter")));
            }
            let is_bridged_sys = self.bridge().is_some() && filter.starts_with(bridge_state::SYS_ROOT);
            if is_reserved(filter) && !is_logged && !is_bridged_sys {
                let reason = "of the reserved topics only `$events/` and `$dead_letter/` can be read, and `$SYS/` by a bridge";
                return Err(InvalidSetting::new(
                    if self.bridge().is_some() { "out" } else { "topics" },
                    reason,
                ));
            }
        }
        if let KindSettings::Republish(republish) = &self.kind {
            let filters: Vec<&str> = self.subscriptions().map(|(filter, _)| filter).collect();
            republish.check_sources(&filters, self.role.is_some())?;
        }
        Ok(())
    }

    /// Whether `backlog_max` protects less than that of `earlier`.
    pub fn lowers_backlog_max(&self, earlier: &Self) -> bool {
        self.backlog_max.is_some_and(|new| earlier.backlog_max.is_none_or(|old| new < old))
    }

    /// Whether `backlog_age` protects less than that of `earlier`.
    pub fn lowers_backlog_age(&self, earlier: &Self) -> bool {
        self.backlog_age.is_some_and(|new| earlier.backlog_age.is_none_or(|old| new < old))
    }

    /// Its Topic Filters, with that of the lifecycle events if it reads any.
    pub fn subscriptions(&self) -> impl Iterator<Item = (&str, Qos)> {
        let events = self.events.map(|_| (EVENTS_FILTER, Qos::AtLeastOnce));
        self.filters.iter().map(|(filter, qos)| (filter.as_str(), *qos)).chain(events)
    }

    /// Whether its messages need the names of their publishers.
    pub fn needs_names(&self) -> bool {
        match &self.kind {
            _ if self.when.as_ref().is_some_and(|when| when.0.needs_names()) => true,
            KindSettings::Target(target) => target.needs_names(),
            KindSettings::Mqtt(_) => false,
            KindSettings::Republish(republish) => republish.needs_names(),
        }
    }

    fn expressions(&self) -> impl Iterator<Item = &Expression> {
        let value =
            if let KindSettings::Republish(republish) = &self.kind { republish.expression() } else { None };
        self.when.iter().map(|when| &when.0).chain(value)
    }

    /// Sentences about what is valid, and probably not meant.
    pub fn warnings(&self) -> Vec<String> {
        self.expressions().flat_map(Expression::warnings).collect()
    }

    /// Its settings as a bridge; `None`: it is of another kind.
    pub fn bridge(&self) -> Option<&BridgeSettings> {
        match &self.kind {
            KindSettings::Mqtt(bridge) => Some(bridge),
            KindSettings::Target(_) | KindSettings::Republish(_) => None,
        }
    }
}

/// The settings that each kind reads in its own way.
struct KindParts {
    kind: KindSettings,
    filters: Vec<(String, Qos)>,
    schedule: ScheduleSettings,
}

impl KindParts {
    fn of_target(
        mut own: Map<String, Value>,
        fields: &mut Fields,
        has_events: bool,
    ) -> Result<Self, InvalidSetting> {
        let target = match own.get("kind").and_then(Value::as_str) {
            Some("http" | "kafka") => own_fields(own)?,
            Some("postgres") => {
                if let Some(name) =
                    ["order_by", "concurrency"].into_iter().find(|name| fields.values.contains_key(*name))
                {
                    return Err(InvalidSetting::new(
                        name,
                        "the kind `postgres` has no such field: it writes each partition in order",
                    ));
                }
                fields.values.entry("window").or_insert(u16::MAX.into());
                own_fields(own)?
            }
            Some("influx") => {
                own.remove("kind");
                TargetSettings::Http(Box::new(own_fields::<InfluxDocument>(own)?.into_http()?))
            }
            _ => {
                return Err(InvalidSetting::new(
                    "kind",
                    "expected `http`, `kafka`, `mqtt`, `postgres`, `influx` or `republish`",
                ));
            }
        };
        let schedule = schedule(fields, target.defaults())?;
        target.check(schedule.messages_max)?;
        let filters = filters(fields, has_events)?;
        Ok(Self { kind: KindSettings::Target(target), filters, schedule })
    }

    fn of_republish(
        mut own: Map<String, Value>,
        fields: &mut Fields,
        has_events: bool,
    ) -> Result<Self, InvalidSetting> {
        let unused = ["order_by", "concurrency", "batch", "attempts_max"];
        if let Some(name) = unused.into_iter().find(|name| fields.values.contains_key(*name)) {
            return Err(InvalidSetting::new(
                name,
                "the kind `republish` has no such field: it handles each partition in order",
            ));
        }
        // Retained messages do not come in the order of their offsets, on which the tokens rely.
        if fields.take("retained")? == Some(true) {
            return Err(InvalidSetting::new(
                "retained",
                "the kind `republish` reads only the log: use `start` for earlier messages",
            ));
        }
        own.remove("kind");
        Ok(Self {
            kind: KindSettings::Republish(Arc::new(own_fields::<RepublishDocument>(own)?.check()?)),
            filters: filters(fields, has_events)?,
            schedule: schedule(fields, TargetDefaults { messages_max: 1, concurrency: 1 })?,
        })
    }

    fn of_bridge(
        mut own: Map<String, Value>,
        fields: &mut Fields,
        has_events: bool,
    ) -> Result<Self, InvalidSetting> {
        let unused = ["topics", "order_by", "concurrency", "batch"];
        if let Some(name) = unused.into_iter().find(|name| fields.values.contains_key(*name)) {
            return Err(InvalidSetting::new(
                name,
                "a bridge has no such field: it sends the topics of `out` in order",
            ));
        }
        own.remove("kind");
        let bridge = own_fields::<BridgeDocument>(own)?.check()?;
        let filters: Vec<_> = bridge.outgoing.iter().map(|one| (one.filter.clone(), one.qos_max)).collect();
        if has_events && !filters.iter().any(|(filter, _)| overlaps(filter, EVENTS_FILTER)) {
            return Err(InvalidSetting::new("events", format!("needs the filter {EVENTS_FILTER} in `out`")));
        }
        let schedule = schedule(fields, TargetDefaults { messages_max: 1, concurrency: 1 })?;
        Ok(Self { kind: KindSettings::Mqtt(Box::new(bridge)), filters, schedule })
    }
}

fn filters(fields: &mut Fields, has_events: bool) -> Result<Vec<(String, Qos)>, InvalidSetting> {
    let topics: Vec<String> = fields.take("topics")?.unwrap_or_default();
    if topics.is_empty() && !has_events {
        return Err(InvalidSetting::new("topics", "name at least one topic filter, or `events`"));
    }
    Ok(topics.into_iter().map(|filter| (filter, Qos::AtLeastOnce)).collect())
}

fn own_fields<T: DeserializeOwned>(own: Map<String, Value>) -> Result<T, InvalidSetting> {
    serde_json::from_value(own.into())
        .map_err(|error| InvalidSetting::new("settings", without_values(&error)))
}

/// Fields that all kinds have.
const COMMON_FIELDS: [&str; 17] = [
    "when",
    "when_error",
    "topics",
    "events",
    "role",
    "qos0",
    "start",
    "retained",
    "window",
    "order_by",
    "concurrency",
    "batch",
    "attempts_max",
    "retry",
    "dead_letter",
    "backlog_max",
    "backlog_age",
];

fn schedule(fields: &mut Fields, defaults: TargetDefaults) -> Result<ScheduleSettings, InvalidSetting> {
    let mut batch = Fields { prefix: "batch.", values: fields.take("batch")?.unwrap_or_default() };
    let mut retry = Fields { prefix: "retry.", values: fields.take("retry")?.unwrap_or_default() };
    let settings = ScheduleSettings {
        concurrency: fields.count("concurrency", 256)?.map_or(defaults.concurrency, usize::from),
        messages_max: batch.count("messages_max", u16::MAX)?.map_or(defaults.messages_max, usize::from),
        bytes_max: usize::try_from(batch.size("bytes_max")?.unwrap_or(1 << 20)).unwrap_or(usize::MAX),
        wait: batch.duration("wait", "0ms", ["0ms", "1m"])?,
        attempts_max: fields.count("attempts_max", u16::MAX)?.map_or(20, u32::from),
        delay: retry.duration("delay", "1s", ["1ms", "1h"])?,
        delay_max: retry.duration("delay_max", "1m", ["1ms", "1h"])?,
        dead_letter: fields.take("dead_letter")?.unwrap_or(DeadLetterAction::Publish),
    };
    for table in [batch, retry] {
        if let Some(name) = table.values.keys().next() {
            return Err(table.invalid(name, "unknown field"));
        }
    }
    Ok(settings)
}

/// The text of an error without the string that it quotes: a secret may stand in the wrong place.
fn without_values(error: &serde_json::Error) -> String {
    let text = error.to_string();
    match (text.split_once("string \""), text.rsplit_once("\", expected")) {
        (Some((before, _)), Some((_, after))) => format!("{before}string, expected{after}"),
        _ => text,
    }
}

/// Fields of one table that are not read yet.
struct Fields {
    prefix: &'static str,
    values: Map<String, Value>,
}

impl Fields {
    fn invalid(&self, name: &str, reason: impl Into<String>) -> InvalidSetting {
        InvalidSetting::new(format!("{}{name}", self.prefix), reason)
    }

    fn take<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>, InvalidSetting> {
        let value = self.values.remove(name).unwrap_or_default();
        serde_json::from_value(value).map_err(|error| self.invalid(name, without_values(&error)))
    }

    fn count(&mut self, name: &str, max: u16) -> Result<Option<u16>, InvalidSetting> {
        let found = self.take(name).ok().filter(|count| count.is_none_or(|one| (1..=max).contains(&one)));
        found.ok_or_else(|| self.invalid(name, format!("expected a number from 1 to {max}")))
    }

    fn size(&mut self, name: &str) -> Result<Option<u64>, InvalidSetting> {
        let Some(value) = self.take::<Value>(name)? else { return Ok(None) };
        let bytes = value.as_u64().or_else(|| size(value.as_str()?)).filter(|bytes| *bytes > 0);
        bytes.map(Some).ok_or_else(|| self.invalid(name, "expected a size such as \"1MiB\""))
    }

    fn optional_duration(
        &mut self,
        name: &str,
        range: [&str; 2],
    ) -> Result<Option<Duration>, InvalidSetting> {
        self.take::<String>(name)?.map(|text| self.duration(name, &text, range)).transpose()
    }

    fn duration(
        &mut self,
        name: &str,
        default: &str,
        [min, max]: [&str; 2],
    ) -> Result<Duration, InvalidSetting> {
        let found = duration(self.take::<String>(name)?.as_deref().unwrap_or(default));
        let found = found.filter(|_| (duration(min)..=duration(max)).contains(&found));
        found.ok_or_else(|| self.invalid(name, format!("expected a duration from {min} to {max}")))
    }
}
