//! The bridges of a configuration, as files of integrations.
//!
//! Invariant: the same messages cross as under mosquitto, or the difference needs consent.

mod options;
mod secrets;
mod topics;
mod document;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_node_base::topic::bridge_state::SYS_ROOT;
use holdfast_node_integration::connection::addresses::AddressRules;
use serde_json::{Value, json};

use super::conf::{Conf, Directive, Section};
use super::database::{Database, Queued, Session};
use super::roots::Roots;
use super::settings::{Settings, inside, plain_name};
use crate::report::{Outcome, Report};

/// Host and port of each server.
fn servers(address: &Directive) -> impl Iterator<Item = (&str, &str)> {
    address.value.split_whitespace().take_while(|word| !word.starts_with('#')).map(|word| {
        let (host, port) = word.rsplit_once(':').unwrap_or((word, "1883"));
        (host.trim_matches(['[', ']']), port)
    })
}

fn add_servers(section: &Section, address: &Directive, document: &mut Value) -> Option<()> {
    let scheme = if document.get("tls").is_some() { "mqtts" } else { "mqtt" };
    let urls = Vec::from_iter(servers(address).map(|(host, port)| {
        if host.contains(':') {
            format!("{scheme}://[{host}]:{port}")
        } else {
            format!("{scheme}://{host}:{port}")
        }
    }));
    let (first, others) = address.taken("server").ok(urls.split_first().ok_or("expected HOST:PORT"))?;
    document["server"] = json!(first);
    if !others.is_empty() {
        address.taken("server and fallback_servers");
        document["fallback_servers"] = json!(others);
        document["round_robin"] = section.switch("round_robin", "round_robin").unwrap_or(false).into();
    }
    Some(())
}

/// The loopback addresses of a bridge, which a node calls only if its settings name them.
fn loopback_targets(address: &Directive) -> Vec<&str> {
    let mut allowed = Vec::new();
    for (host, _) in servers(address) {
        match host.parse::<IpAddr>() {
            Ok(ip) if ip.is_loopback() => allowed.push(host),
            Ok(ip) if AddressRules::default().refusal((ip, 0).into(), &[]).is_some() => address.mark(
                Outcome::NeedsConsent,
                format!("{host} is not called; name another address, or see integrations.targets_allowed"),
            ),
            Err(_) if host.eq_ignore_ascii_case("localhost") => allowed.extend(["127.0.0.1", "::1"]),
            _ => {}
        }
    }
    allowed
}

/// The settings of a bridge. `None`: it is left out.
fn document(
    section: &Section,
    global: &Section,
    client_id: &str,
    roots: Roots<'_>,
    settings: &mut Settings,
) -> Option<Value> {
    let connection = section.get("connection")?;
    let address = connection.ok(section.get("address addresses").ok_or("it has no address"))?;
    let is_manual = section.get("start_type").is_some_and(|start| start.word() == "manual");
    if is_manual || section.get("bridge_psk").is_some() {
        connection
            .mark(Outcome::NeedsConsent, "a bridge with a pre-shared key or a manual start is left out");
        return None;
    }
    let mut document = json!({ "kind": "mqtt", "client_id": client_id });
    secrets::add_secrets(section, roots, &mut document, settings)?;
    add_servers(section, address, &mut document)?;
    options::add_protocol(section, &mut document);
    options::add_outages(section, global, &mut document);
    options::add_limits(section, global, &mut document);
    topics::add_topics(section, &mut document);
    if let Err(fault) = document::check(&document) {
        connection.mark(Outcome::NeedsConsent, format!("the bridge is left out: {fault}"));
        return None;
    }
    connection.taken("an integration");
    options::add_handshake(section, &mut document);
    options::add_notifications(section, connection, &mut document);
    Some(document)
}

/// Notes the differences that depend on the remote broker, and not on the configuration.
fn report_differences(connection: &Directive, document: &Value, report: &mut Report) {
    if document::is_two_way(document) {
        let text = "after an outage both sides keep the retained value that has changed; mosquitto swapped their values";
        report.note(&connection.place, text);
    }
    if document["mqtt_version"] == 5 {
        let text = "this bridge does not fall back to MQTT 3.1.1, as mosquitto did; if the server lacks MQTT 5.0, it never \
            connects, so import it with `bridge_protocol_version mqttv311`";
        report.note(&connection.place, text);
    }
    if document["tls"].get("ca_file").is_some() {
        let text =
            "the certificate of the server needs a subjectAltName; try it with `holdfast integration test`";
        report.note(&connection.place, text);
    }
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

/// Adds the bridges to the settings, and takes their own sessions out of the database.
pub(super) fn read(
    conf: &Conf,
    roots: Roots<'_>,
    database: &mut Database,
    settings: &mut Settings,
    report: &mut Report,
) {
    let Database { sessions, messages, .. } = database;
    // The statistics and states of a mosquitto that has stopped are no loss.
    let is_of_client = |queued: &&Queued| {
        messages.get(&queued.message).is_none_or(|message| !message.topic.starts_with(SYS_ROOT))
    };
    let mut allowed = BTreeSet::new();
    for (section, connection) in
        conf.bridges.iter().filter_map(|section| Some((section, section.get("connection")?)))
    {
        let id = client_id(section, connection.word(), sessions);
        let local = sessions
            .remove(&section.get("local_clientid").map_or(format!("local.{id}"), |local| local.value.clone()))
            .unwrap_or_default();
        if let count @ 1.. = local.outgoing.iter().filter(is_of_client).count() + local.incoming.len() {
            report.add(
                &connection.place,
                Outcome::NeedsConsent,
                format!("{count} messages that wait for this bridge; let mosquitto deliver them first"),
            );
        }
        let Some(document) = document(section, &conf.global, &id, roots, settings) else {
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
        report.note(&connection.place, format!("the settings of this bridge are in {path}"));
        report_differences(connection, &document, report);
        options::report_queue(&conf.global, connection, &document, report);
        allowed.extend(section.get("address addresses").map(loopback_targets).unwrap_or_default());
    }
    if !allowed.is_empty() {
        settings.set("integrations.targets_allowed", Vec::from_iter(allowed));
    }
}
