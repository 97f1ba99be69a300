//! The bridges of a configuration, as files of integrations.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_node_integration::settings::IntegrationSettings;
use serde_json::{Value, json};

use super::conf::{Conf, Directive, Section};
use super::database::Session;
use super::roots::Roots;
use super::settings::{Settings, inside, plain_name};
use super::tls::{certificates, content, to_pem};
use crate::report::{Outcome, Report};

/// The largest file that `access.secrets_dir` may have.
const SECRET_BYTES_MAX: usize = 64 << 10;

fn check(document: &Value) -> Result<(), String> {
    IntegrationSettings::parse(document.as_object().expect("it was made as one"))
        .map(drop)
        .map_err(|fault| fault.to_string())
}

/// The mappings of `topic FILTER [DIRECTION [QOS [LOCAL [REMOTE]]]]`, by direction.
fn mappings(value: &str) -> Result<Vec<(&'static str, Value)>, &'static str> {
    let (filter, rest) = value
        .strip_prefix('"')
        .and_then(|rest| rest.split_once('"'))
        .or(value.split_once(char::is_whitespace))
        .unwrap_or((value, ""));
    let mut words = rest
        .split_whitespace()
        .take_while(|word| !word.starts_with('#'))
        .map(|word| if word == "\"\"" { "" } else { word });
    let [direction, qos, local, remote] = ["out", "0", "", ""].map(|default| words.next().unwrap_or(default));
    let qos: u8 = qos.parse().map_err(|_| "the QoS is not a number")?;
    let mapping = |from: &str, field: &str, to: &str| {
        let mut mapping = json!({ "filter": format!("{from}{filter}"), "qos_max": qos });
        for (field, prefix) in [("remove_prefix", from), (field, to)]
            .into_iter()
            .filter(|(_, prefix)| !prefix.is_empty() && from != to)
        {
            mapping[field] = prefix.into();
        }
        mapping
    };
    let both =
        [("out", mapping(local, "remote_prefix", remote)), ("in", mapping(remote, "local_prefix", local))];
    let wanted = Vec::from_iter(
        both.into_iter().filter(|(name, _)| [*name, "both"].contains(&&*direction.to_lowercase())),
    );
    if wanted.is_empty() { Err("the direction must be out, in or both") } else { Ok(wanted) }
}

fn add_topics(section: &Section, document: &mut Value) {
    for topic in section.all("topic") {
        for (direction, mapping) in
            topic.taken("a mapping of the bridge").ok(mappings(&topic.value)).unwrap_or_default()
        {
            let (mut with, mut all) =
                (document.clone(), document[direction].as_array().cloned().unwrap_or_default());
            all.extend((!all.contains(&mapping)).then_some(mapping));
            with[direction] = all.into();
            match check(&with) {
                Ok(()) => *document = with,
                Err(fault) => {
                    topic.mark(Outcome::NotSupported, format!("{fault}; see docs/integration-mqtt.md"))
                }
            }
        }
    }
}

/// Adds login and TLS. `None`: a directive has an error.
fn add_secrets(
    section: &Section,
    roots: Roots<'_>,
    document: &mut Value,
    settings: &mut Settings,
) -> Option<()> {
    let name = plain_name(section.get("connection")?.word());
    let mut add = |directive: &Directive, ending: &str, content: Vec<u8>| {
        directive.ok((content.len() <= SECRET_BYTES_MAX)
            .then_some(())
            .ok_or("it is larger than 64 KiB; keep only the certificates that the bridge needs"))?;
        let path = settings.add_file("secrets", &format!("{name}-{ending}"), content);
        settings.set("access.secrets_dir", inside("secrets"));
        directive.taken(format!("copied to {path}"));
        Some(json!(path.rsplit('/').next()))
    };
    if let Some(user) = section.get("remote_username username") {
        document["auth"] = json!({ "kind": "basic", "user": user.taken("auth").value });
        if let Some(password) = section.get("remote_password password") {
            document["auth"]["password_file"] = add(password, "password", password.value.clone().into())?;
        }
    }
    let is_of_system = |directive: &&Directive| {
        [
            "/etc/ssl/certs",
            "/etc/ssl/certs/ca-certificates.crt",
            "/etc/ssl/cert.pem",
            "/etc/pki/tls/certs/ca-bundle.crt",
        ]
        .contains(&directive.value.trim_end_matches('/'))
    };
    let (system, own): (Vec<_>, Vec<_>) = section
        .all("bridge_cafile bridge_capath")
        .map(|directive| directive.taken("tls"))
        .partition(is_of_system);
    if let Some(first) = own.first() {
        document["tls"]["ca_file"] = add(
            first,
            "ca.pem",
            to_pem(&Vec::from_iter(own.iter().flat_map(|directive| certificates(directive, roots)))),
        )?;
    } else if section.switch("bridge_tls_use_os_certs", "tls") == Some(true) || !system.is_empty() {
        document["tls"] = json!({});
    } else {
        return Some(());
    }
    for (name, field, ending) in
        [("bridge_certfile", "cert_file", "client.pem"), ("bridge_keyfile", "key_file", "client.key")]
    {
        if let Some(directive) = section.get(name) {
            document["tls"][field] = add(directive, ending, content(directive, roots)?)?;
        }
    }
    Some(())
}

/// Host and port of the first server.
fn server(address: &Directive) -> (&str, &str) {
    if address.taken("server").value.split_whitespace().nth(1).is_some_and(|word| !word.starts_with('#')) {
        address.mark(
            Outcome::NotSupported,
            "only the first server is imported; use a name with several addresses",
        );
    }
    let (host, port) = address.word().rsplit_once(':').unwrap_or((address.word(), "1883"));
    (host.trim_matches(['[', ']']), port)
}

fn document(section: &Section, client_id: &str, roots: Roots<'_>, settings: &mut Settings) -> Option<Value> {
    let connection = section.get("connection")?;
    let (host, port) = server(connection.ok(section.get("address addresses").ok_or("it has no address"))?);
    if section.get("bridge_psk").is_some()
        || section.get("start_type").is_some_and(|start| start.word() == "manual")
    {
        connection
            .mark(Outcome::NotSupported, "a bridge with a pre-shared key or a manual start is left out");
        return None;
    }
    let mut document = json!({ "kind": "mqtt", "client_id": client_id });
    add_secrets(section, roots, &mut document, settings)?;
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    document["server"] =
        format!("{}://{host}:{port}", if document.get("tls").is_some() { "mqtts" } else { "mqtt" }).into();
    let seconds =
        |name, field, max| Some(format!("{}s", section.get(name)?.taken(field).number()?.clamp(1, max)));
    document["keep_alive"] =
        seconds("keepalive_interval", "keep_alive", 18 * 3_600).unwrap_or("60s".into()).into();
    if section.switch("bridge_outgoing_retain", "retain, which applies to both directions") == Some(false) {
        document["retain"] = "drop".into();
    }
    add_topics(section, &mut document);
    check(&document)
        .map_err(|fault| connection.mark(Outcome::NotSupported, format!("the bridge is left out: {fault}")))
        .ok()?;
    let mut older = document.clone();
    older["mqtt_version"] = 4.into();
    if section
        .get("bridge_protocol_version")
        .is_none_or(|version| version.taken("mqtt_version").word() != "mqttv50")
        && check(&older).is_ok()
    {
        return Some(older);
    }
    seconds("bridge_session_expiry_interval", "session_expiry", 3_650 * 86_400)
        .into_iter()
        .for_each(|time| document["session_expiry"] = time.into());
    Some(document)
}

/// The client id at the server, by default `HOST.NAME`. The database knows the host that mosquitto had.
fn client_id(section: &Section, name: &str, sessions: &BTreeMap<String, Session>) -> String {
    let named = section.get("remote_clientid clientid").map(|id| &*id.taken("client_id").value);
    let known = || {
        sessions
            .keys()
            .filter_map(|id| id.strip_prefix("local."))
            .find(|id| id.ends_with(&format!(".{name}")))
    };
    let host = || std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    named.or_else(known).map_or_else(|| format!("{}.{name}", host().trim()), str::to_owned)
}

/// Adds the bridges to the settings, and takes their own sessions out of `sessions`.
pub(super) fn read(
    conf: &Conf,
    roots: Roots<'_>,
    sessions: &mut BTreeMap<String, Session>,
    settings: &mut Settings,
    report: &mut Report,
) {
    let mut allowed = BTreeSet::new();
    for (section, connection) in
        conf.bridges.iter().filter_map(|section| Some((section, section.get("connection")?)))
    {
        let id = client_id(section, connection.word(), sessions);
        let local = sessions
            .remove(&section.get("local_clientid").map_or(format!("local.{id}"), |local| local.value.clone()))
            .unwrap_or_default();
        if let count @ 1.. = local.outgoing.len() + local.incoming.len() {
            report.add(
                &connection.place,
                Outcome::NeedsConsent,
                format!("{count} messages that wait for this bridge; let mosquitto deliver them first"),
            );
        }
        let Some(document) = document(section, &id, roots, settings) else {
            section.leave_out();
            continue;
        };
        let text = toml::to_string(&document).expect("it has no null");
        let path = settings.add_file(
            "integrations",
            &format!("{}.toml", plain_name(connection.word())),
            text.into(),
        );
        settings.set("integrations.dir", inside("integrations"));
        connection.taken(match (document.get("mqtt_version"), document.get("in")) {
            (None, _) => format!("{path}, with MQTT 5.0, which topics in both directions need"),
            (_, Some(_)) => format!(
                "{path}, with MQTT 3.1.1; with mqtt_version = 5 incoming messages keep their RETAIN flag"
            ),
            _ => path,
        });
        match section.get("address addresses").map(server) {
            Some(("localhost", _)) => allowed.extend(["127.0.0.1", "::1"]),
            Some((host, _)) if host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) => {
                allowed.extend([host])
            }
            _ => {}
        }
    }
    if !allowed.is_empty() {
        settings.set("integrations.targets_allowed", Vec::from_iter(allowed));
    }
}
