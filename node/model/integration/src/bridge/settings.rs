//! Settings of a bridge. docs/guides/integration-mqtt.md describes the fields.

use std::num::NonZeroU16;
use std::time::Duration;

use holdfast_codec::{Limits, Qos, TopicFilter, Version, topic_name_valid};
use holdfast_node_base::topic::{is_reserved, matches_filter, overlaps};
use holdfast_node_base::units::{duration, size};
use serde::Deserialize;
use serde_json::Value;

use super::options::{BridgeOptions, Notifications};
use crate::connection::proxy::Proxy;
use crate::connection::secret::SecretName;
use crate::connection::server::Server;
use crate::connection::tls::{TlsProtocol, TlsSettings};
use crate::failure::InvalidSetting;

/// Mappings of one direction, at most.
const MAPPINGS_MAX: usize = 64;

/// Entries of `fallback_servers`, at most.
const FALLBACK_SERVERS_MAX: usize = 16;

/// Default of `inflight_max` in 3.1.1, which has no Receive Maximum. Mosquitto drops QoS 2 messages beyond it.
const INFLIGHT_3_1_1: u16 = 20;

/// Checked settings of a bridge.
#[derive(Clone, Debug)]
pub struct BridgeSettings {
    /// The target.
    pub server: Server,
    /// The way to it.
    pub proxy: Option<Proxy>,
    /// `None`: plain TCP.
    pub tls: Option<TlsSettings>,
    /// Version of MQTT.
    pub version: Version,
    /// Client Identifier at the target.
    pub client_id: String,
    /// Credentials at the target.
    pub auth: Option<BridgeAuth>,
    /// Messages to the target. The first mapping that matches applies.
    pub outgoing: Vec<Mapping>,
    /// Messages from the target. The first mapping that matches applies.
    pub incoming: Vec<Mapping>,
    /// Whether messages keep their RETAIN flag.
    pub keeps_retain: bool,
    /// Keep Alive. Unit: seconds.
    pub keep_alive: u16,
    /// Session Expiry Interval at the target. Unit: seconds.
    pub session_expiry: u32,
    /// Unacknowledged messages to the target, at most.
    pub inflight_max: u16,
    /// Time limit of each step of a connection.
    pub timeout: Duration,
    /// All further settings.
    pub options: BridgeOptions,
}

/// The table `auth`.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum BridgeAuth {
    /// User Name and Password of the CONNECT.
    Basic {
        /// User Name.
        user: String,
        /// File with the Password.
        password_file: Option<SecretName>,
    },
}

/// Topics that cross the bridge in one direction, and their names on the other side.
#[derive(Clone, Debug)]
pub struct Mapping {
    /// Topic Filter on the side that the messages come from.
    pub filter: String,
    /// Highest QoS.
    pub qos_max: Qos,
    /// Length of `$share/name/` in the filter.
    share_len: usize,
    /// Each prefix is empty or ends with a slash, unless it is literal.
    remove_prefix: String,
    add_prefix: String,
    /// Whether the prefixes are any text, as in mosquitto, and not whole levels.
    is_literal: bool,
}

impl Mapping {
    /// Whether the filter is that of a shared subscription.
    pub fn is_shared(&self) -> bool {
        self.share_len > 0
    }

    fn plain(&self) -> &str {
        &self.filter[self.share_len..]
    }

    /// Whether the filter matches a topic.
    pub fn matches(&self, topic: &str) -> bool {
        matches_filter(self.plain(), topic)
    }

    /// Replaces the content of `out` by the name that a matching topic has on the other side. It may be invalid.
    pub(crate) fn rename(&self, topic: &str, out: &mut String) {
        out.clone_from(&self.add_prefix);
        match topic.strip_prefix(&self.remove_prefix) {
            Some(rest) => out.push_str(rest),
            // `a/#` also matches `a`, which is the prefix without its slash.
            None if self.is_literal => out.push_str(topic),
            None => drop(out.pop()),
        }
    }

    /// The filter that matches the topics after their renaming.
    pub fn renamed_filter(&self) -> String {
        let mut filter = String::new();
        self.rename(self.plain(), &mut filter);
        filter
    }
}

/// The fields of a bridge as they are written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BridgeDocument {
    server: String,
    proxy: Option<Proxy>,
    /// The API uses `version` for that of the row.
    mqtt_version: Option<u8>,
    client_id: String,
    auth: Option<BridgeAuth>,
    tls: Option<TlsSettings>,
    #[serde(default)]
    out: Vec<MappingDocument>,
    #[serde(default, rename = "in")]
    incoming: Vec<MappingDocument>,
    retain: Option<Retain>,
    keep_alive: Option<String>,
    session_expiry: Option<String>,
    inflight_max: Option<NonZeroU16>,
    timeout: Option<String>,
    fallback_servers: Option<Vec<String>>,
    round_robin: Option<bool>,
    try_private: Option<bool>,
    clean_start: Option<bool>,
    drop_backlog: Option<bool>,
    resend_retained: Option<bool>,
    literal_prefixes: Option<bool>,
    notifications: Option<Notifications>,
    notification_topic: Option<String>,
    packet_bytes_max: Option<Value>,
    tls_version_min: Option<String>,
    alpn: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MappingDocument {
    filter: String,
    #[serde(default)]
    remove_prefix: String,
    remote_prefix: Option<String>,
    local_prefix: Option<String>,
    qos_max: Option<u8>,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Retain {
    Keep,
    Drop,
    DropOutgoing,
}

impl BridgeDocument {
    /// Checks the fields without reading a file.
    ///
    /// # Errors
    /// The first [`InvalidSetting`]. The document must not be saved.
    pub(crate) fn check(self) -> Result<BridgeSettings, InvalidSetting> {
        let (server, tls) = match (self.server.split_once("://"), self.tls.clone()) {
            (Some(("mqtt", _)), Some(_)) => {
                return Err(InvalidSetting::new("tls", "needs a `server` with mqtts://"));
            }
            (Some(("mqtt", rest)), None) => (Server::parse(rest, 1883), None),
            (Some(("mqtts", rest)), tls) => (Server::parse(rest, 8883), Some(tls.unwrap_or_default())),
            _ => (None, None),
        };
        let expected = "expected mqtt://HOST:PORT or mqtts://HOST:PORT, without a user part";
        let server = server.ok_or_else(|| InvalidSetting::new("server", expected))?;
        tls.iter().try_for_each(TlsSettings::check)?;
        let (version, inflight_max) = match self.mqtt_version {
            Some(3) => (Version::V3, INFLIGHT_3_1_1),
            Some(4) => (Version::V4, INFLIGHT_3_1_1),
            Some(5) | None => (Version::V5, u16::MAX),
            Some(_) => {
                return Err(InvalidSetting::new(
                    "mqtt_version",
                    "expected 5, 4 for MQTT 3.1.1, or 3 for MQTT 3.1",
                ));
            }
        };
        if version == Version::V5 && self.try_private.is_some() {
            return Err(InvalidSetting::new("try_private", "needs `mqtt_version` 3 or 4"));
        }
        if version < Version::V5 && self.session_expiry.is_some() {
            return Err(InvalidSetting::new("session_expiry", "needs `mqtt_version` 5"));
        }
        check_name("client_id", &self.client_id)?;
        self.auth.iter().try_for_each(|BridgeAuth::Basic { user, .. }| check_name("auth.user", user))?;
        let keep_alive = time("keep_alive", self.keep_alive.as_deref().unwrap_or("30s"), ["1s", "18h"])?;
        let options = self.options(tls.is_some())?;
        let is_literal = self.literal_prefixes == Some(true);
        let default_expiry = if options.clean_start { "0s" } else { "7d" };
        let expiry = time(
            "session_expiry",
            self.session_expiry.as_deref().unwrap_or(default_expiry),
            ["0s", "3650d"],
        )?;
        let settings = BridgeSettings {
            server,
            tls,
            version,
            client_id: self.client_id,
            auth: self.auth,
            proxy: self.proxy,
            outgoing: mappings("out", self.out, is_literal)?,
            incoming: mappings("in", self.incoming, is_literal)?,
            keeps_retain: self.retain != Some(Retain::Drop),
            keep_alive: u16::try_from(keep_alive.as_secs()).unwrap_or(u16::MAX),
            session_expiry: u32::try_from(expiry.as_secs()).unwrap_or(u32::MAX),
            inflight_max: self.inflight_max.map_or(inflight_max, NonZeroU16::get),
            timeout: time("timeout", self.timeout.as_deref().unwrap_or("10s"), ["1ms", "10m"])?,
            options,
        };
        settings.check_directions().map(|()| settings)
    }

    fn options(&self, has_tls: bool) -> Result<BridgeOptions, InvalidSetting> {
        let notifications = self.notifications.unwrap_or_default();
        Ok(BridgeOptions {
            fallback_servers: self.fallback_servers(has_tls)?,
            round_robin: self.round_robin == Some(true),
            try_private: self.try_private,
            clean_start: self.clean_start == Some(true),
            drops_backlog: self.drop_backlog == Some(true),
            drops_qos0_backlog: false,
            resends_retained: self.resend_retained == Some(true),
            sends_retain: matches!(self.retain, None | Some(Retain::Keep)),
            packet_bytes_max: self.packet_bytes_max()?,
            notifications,
            notification_topic: notifications.topic(self.notification_topic.as_deref(), &self.client_id)?,
            tls: self.tls_protocol(has_tls)?,
        })
    }

    fn fallback_servers(&self, has_tls: bool) -> Result<Vec<Server>, InvalidSetting> {
        let (scheme, port) = if has_tls { ("mqtts://", 8883) } else { ("mqtt://", 1883) };
        let parse = |text: &String| Server::parse(text.strip_prefix(scheme)?, port);
        let servers: Option<Vec<_>> = self.fallback_servers.iter().flatten().map(parse).collect();
        let reason = format!("expected at most {FALLBACK_SERVERS_MAX} of {scheme}HOST:PORT, like `server`");
        servers
            .filter(|all| all.len() <= FALLBACK_SERVERS_MAX)
            .ok_or_else(|| InvalidSetting::new("fallback_servers", reason))
    }

    fn packet_bytes_max(&self) -> Result<u32, InvalidSetting> {
        let Some(value) = &self.packet_bytes_max else { return Ok(u32::MAX) };
        match value.as_u64().or_else(|| size(value.as_str()?)) {
            Some(bytes @ 1..) => Ok(u32::try_from(bytes).unwrap_or(u32::MAX)),
            _ => Err(InvalidSetting::new("packet_bytes_max", "expected a size such as \"128KiB\"")),
        }
    }

    fn tls_protocol(&self, has_tls: bool) -> Result<TlsProtocol, InvalidSetting> {
        for (field, value) in [("tls_version_min", &self.tls_version_min), ("alpn", &self.alpn)] {
            if value.is_some() && !has_tls {
                return Err(InvalidSetting::new(field, "needs a `server` with mqtts://"));
            }
        }
        if self.alpn.as_ref().is_some_and(|name| !(1..=255).contains(&name.len())) {
            return Err(InvalidSetting::new("alpn", "expected 1 to 255 bytes"));
        }
        let requires_1_3 = match self.tls_version_min.as_deref() {
            None | Some("1.2") => false,
            Some("1.3") => true,
            Some(_) => return Err(InvalidSetting::new("tls_version_min", "expected \"1.2\" or \"1.3\"")),
        };
        Ok(TlsProtocol { requires_1_3, alpn: self.alpn.clone() })
    }
}

impl BridgeSettings {
    /// The mapping of a local topic; `None`: it does not go to the target.
    pub fn outgoing_mapping(&self, topic: &str) -> Option<&Mapping> {
        self.outgoing.iter().find(|mapping| mapping.matches(topic))
    }

    /// Whether some topics cross in both directions.
    pub fn is_two_way(&self) -> bool {
        self.incoming.iter().any(|incoming| self.sends_to(incoming))
    }

    fn sends_to(&self, incoming: &Mapping) -> bool {
        self.outgoing.iter().any(|out| overlaps(&out.renamed_filter(), incoming.plain()))
    }

    fn check_directions(&self) -> Result<(), InvalidSetting> {
        if self.outgoing.is_empty() && self.incoming.is_empty() {
            return Err(InvalidSetting::new("out", "name at least one filter in `out` or `in`"));
        }
        for incoming in &self.incoming {
            let filter = &incoming.filter;
            if is_reserved(&incoming.renamed_filter()) {
                let reason =
                    format!("the local topics of {filter:?} would be reserved topics: set `local_prefix`");
                return Err(InvalidSetting::new("in", reason));
            }
            let may_echo = self.version < Version::V5 && self.options.try_private.is_none();
            if may_echo && self.sends_to(incoming) {
                let advice = "MQTT 3 may loop them back, so use prefixes, `mqtt_version` 5 or `try_private`";
                return Err(InvalidSetting::new(
                    "in",
                    format!("{filter:?} matches topics of `out`: {advice}"),
                ));
            }
        }
        Ok(())
    }
}

fn check_name(field: &str, name: &str) -> Result<(), InvalidSetting> {
    if !(1..=4_096).contains(&name.len()) || name.contains(char::is_control) {
        return Err(InvalidSetting::new(field, "expected 1 to 4096 bytes without control characters"));
    }
    Ok(())
}

fn time(field: &str, text: &str, [min, max]: [&str; 2]) -> Result<Duration, InvalidSetting> {
    let found = duration(text).filter(|found| (duration(min)..=duration(max)).contains(&Some(*found)));
    found.ok_or_else(|| InvalidSetting::new(field, format!("expected a duration from {min} to {max}")))
}

fn mappings(
    field: &str,
    documents: Vec<MappingDocument>,
    is_literal: bool,
) -> Result<Vec<Mapping>, InvalidSetting> {
    if documents.len() > MAPPINGS_MAX {
        return Err(InvalidSetting::new(field, format!("at most {MAPPINGS_MAX} filters")));
    }
    let mut all: Vec<Mapping> = Vec::new();
    for MappingDocument { filter, remove_prefix, remote_prefix, local_prefix, qos_max } in documents {
        let invalid = |reason: &str| InvalidSetting::new(field, format!("{filter:?}: {reason}"));
        let (("out", add_prefix, None) | ("in", None, add_prefix)) = (field, remote_prefix, local_prefix)
        else {
            return Err(invalid("`remote_prefix` is only valid in `out`, and `local_prefix` only in `in`"));
        };
        let (add_prefix, limits) = (add_prefix.unwrap_or_default(), Limits::default());
        let parsed = TopicFilter::parse(&filter, &limits).filter(|_| !filter.contains(char::is_control));
        let plain = parsed.ok_or_else(|| invalid("this is not a valid topic filter"))?.filter();
        for prefix in [&remove_prefix, &add_prefix].into_iter().filter(|prefix| !prefix.is_empty()) {
            if !is_literal && !prefix.ends_with('/')
                || prefix.contains(char::is_control)
                || !topic_name_valid(prefix, &limits)
            {
                return Err(invalid(
                    "a prefix must not contain a wildcard, and must end with a slash unless `literal_prefixes` is set",
                ));
            }
        }
        if !plain.starts_with(&remove_prefix) {
            return Err(invalid("the filter does not begin with `remove_prefix`"));
        }
        if all.iter().any(|earlier| earlier.filter == filter) {
            return Err(invalid("the filter is named twice"));
        }
        let qos_max =
            Qos::from_u8(qos_max.unwrap_or(2)).ok_or_else(|| invalid("`qos_max` must be 0, 1 or 2"))?;
        let share_len = filter.len() - plain.len();
        all.push(Mapping { filter, qos_max, share_len, remove_prefix, add_prefix, is_literal });
    }
    Ok(all)
}
