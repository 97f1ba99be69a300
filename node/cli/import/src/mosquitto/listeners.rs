//! The listeners of a configuration, as `[listener.NAME]`.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use holdfast_node_access::MountPoint;
use toml::Table;

use super::conf::{Conf, Directive, Section};
use super::roots::Roots;
use super::security::{Security, SecurityReader, Users};
use super::settings::{Settings, inside};
use super::tls;
use crate::report::Outcome;

const DEFAULT_PORT: u16 = 1883;
const OPEN_ACL: &str =
    "pattern readwrite #\npattern read $SYS/#\npattern write $SYS/broker/connection/+/state\n";
const HTTP_PORT: u16 = 8083;
/// With one of these before the first `listener` of a file, mosquitto opens its default listener too.
const OF_DEFAULT_LISTENER: &str = "certfile psk_hint password_file psk_file plugin auth_plugin";

pub(super) struct Listener {
    /// 0: it has a Unix socket.
    pub(super) port: u16,
    pub(super) security: Security,
    /// Values of `address`, or that of `socket`.
    addresses: Vec<String>,
    table: Table,
}

/// The name of the loopback interface.
const LOOPBACK: &str = "lo";

/// The addresses of a host. A WebSocket listener of mosquitto may name an interface instead.
fn resolve(directive: &Directive, host: &str) -> Option<BTreeSet<IpAddr>> {
    if host == LOOPBACK {
        return Some([Ipv4Addr::LOCALHOST.into()].into());
    }
    match (host, 0).to_socket_addrs() {
        Ok(addresses) => Some(addresses.map(|address| address.ip()).collect()),
        Err(error) => {
            let text = format!(
                "{host} has no address here: {error}; name an IP address, or the listener is left out"
            );
            directive.mark(Outcome::NeedsConsent, text);
            None
        }
    }
}

fn addresses(section: &Section, is_local: bool, roots: Roots<'_>) -> Option<(u16, Vec<String>)> {
    let named = section.get("listener port").map(|directive| directive.taken("the address of a listener"));
    let port = named
        .map_or(Some(DEFAULT_PORT), |named| named.ok(named.word().parse().map_err(|_| "expected a port")))?;
    let host = section.get("listener").and_then(|listener| {
        Some((listener, listener.value.split_whitespace().nth(1).filter(|host| !host.starts_with('#'))?))
    });
    let host = host.or(section
        .get("bind_address")
        .map(|directive| (directive.taken("the address of a listener"), directive.word())));
    if port == 0 {
        return named?.ok(host
            .map(|(_, path)| (0, vec![roots.locate(path).display().to_string()]))
            .ok_or("port 0 needs the path of a socket"));
    }
    let has_ipv6 = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    let domain = section.get("socket_domain").map(|domain| domain.taken("the address of a listener"));
    let loopback =
        section.get("bind_interface").filter(|interface| host.is_none() && interface.word() == LOOPBACK);
    let is_local =
        loopback.map(|interface| interface.taken("the address of a listener")).is_some() || is_local;
    let mut found: BTreeSet<IpAddr> = match host {
        Some((directive, host)) => resolve(directive, host)?,
        None if is_local => [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()].into(),
        // It includes IPv4.
        None if has_ipv6 && domain.is_none() => [Ipv6Addr::UNSPECIFIED.into()].into(),
        None => [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()].into(),
    };
    let is_single = found.len() == 1;
    found.retain(|ip| {
        domain
            .map_or(is_single || has_ipv6 || ip.is_ipv4(), |domain| ip.is_ipv6() == (domain.word() == "ipv6"))
    });
    if let Some(directive) = domain
        .or(host.map(|(directive, _)| directive))
        .filter(|_| found.contains(&Ipv6Addr::UNSPECIFIED.into()))
    {
        directive.mark(
            Outcome::NeedsConsent,
            "[::] also serves IPv4 here, unless another listener has the port; name one IPv6 address",
        );
    }
    Some((port, found.into_iter().map(|ip| SocketAddr::new(ip, port).to_string()).collect()))
}

fn read_one(
    conf: &Conf,
    section: &Section,
    is_local: bool,
    reader: &mut SecurityReader<'_>,
) -> Option<Listener> {
    let (port, addresses) = addresses(section, is_local, reader.roots)?;
    if section.get("psk_hint").is_some() && section.get("certfile").is_none() {
        return None;
    }
    let mut table = tls::of_listener(section, reader.roots, reader.settings)?;
    let kind = match section.get("protocol").map(|protocol| (protocol.taken("kind"), protocol.word())) {
        None | Some((_, "mqtt")) => "mqtt",
        Some((_, "websockets")) => "ws",
        Some((other, _)) => {
            other.mark(
                Outcome::NeedsConsent,
                "only mqtt and websockets are served; the admin API has a port of its own",
            );
            return None;
        }
    };
    let full_kind = format!("{kind}{}", if table.is_empty() { "" } else { "s" });
    if kind == "ws" {
        let origins =
            Vec::from_iter(section.all("websockets_origin").map(|origin| origin.taken("origins").word()));
        table.insert("origins".into(), if origins.is_empty() { vec!["*"] } else { origins }.into());
    }
    if let Some(mount) = section.get("mount_point") {
        if let Some(fault) = MountPoint::parse(&mount.value)
            .err()
            .or((mount.value.contains("%u") || mount.value.contains("${"))
                .then_some("would be read as a placeholder"))
        {
            mount.mark(Outcome::NeedsConsent, format!("it {fault}; change it, or the listener is left out"));
            return None;
        }
        table.insert("mount_point".into(), mount.taken("mount_point").value.clone().into());
    }
    if let Some(max) = section
        .get("max_connections")
        .and_then(|max| max.taken("connections_max").number())
        .filter(|max| *max > 0)
    {
        table.insert("connections_max".into(), max.min(100_000_000).into());
    }
    let security = reader.read(conf, section, table.contains_key("client_ca"), is_local);
    if let Some(directive) = section.get("use_username_as_clientid")
        && directive.is_on()
        && security.users != Users::Unverified
    {
        directive.taken("session_id");
        table.insert("session_id".into(), "${user}".into());
    }
    let place =
        section.get("listener port").map_or(reader.roots.conf.into(), |directive| directive.place.clone());
    let certificate = if table.contains_key("client_ca") { " with client certificates" } else { "" };
    reader.plan.report.note(
        &place,
        format!("{full_kind} at {}{certificate}: {}", addresses.join(" and "), security.describe()),
    );
    table.insert("kind".into(), full_kind.into());
    Some(Listener { port, security, addresses, table })
}

/// Reads the listeners, and adds them to the settings.
pub(super) fn read(conf: &Conf, reader: &mut SecurityReader<'_>) -> Vec<Listener> {
    let (default, named) = conf.listeners.split_first().expect("the default listener has a section");
    let has_address = default.get("port bind_address").is_some();
    let is_local = named.is_empty() && !has_address;
    let is_taken = named
        .iter()
        .filter_map(|section| section.get("listener"))
        .any(|listener| listener.word().parse() == Ok(DEFAULT_PORT));
    let has_default = is_local || has_address || default.get(OF_DEFAULT_LISTENER).is_some() && !is_taken;
    if is_local {
        reader.plan.report.note(
            &reader.roots.conf.into(),
            "without `listener` only this machine is served, as in mosquitto 2; 1.6 had `listener 1883`",
        );
    }
    for stray in default.all("password_file acl_file certfile mount_point").filter(|_| !has_default) {
        stray.mark(
            Outcome::NeedsConsent,
            "it belongs to no listener; put it after its `listener`, in the same file",
        );
    }
    let mut listeners = Vec::new();
    for section in &conf.listeners[usize::from(!has_default)..] {
        match read_one(conf, section, is_local, reader) {
            Some(listener) => listeners.push(listener),
            None => section.leave_out(),
        }
    }
    let http = (HTTP_PORT..u16::MAX)
        .find(|port| listeners.iter().all(|listener| listener.port != *port))
        .unwrap_or(0);
    if http != HTTP_PORT {
        reader.settings.set("listeners.http", format!("127.0.0.1:{http}"));
        reader.plan.report.note(
            &reader.roots.conf.into(),
            format!("a listener has the port {HTTP_PORT}, so the console and the API use {http}"),
        );
    }
    write(&listeners, reader.settings);
    listeners
}

fn write(listeners: &[Listener], settings: &mut Settings) {
    // The rules of the node also count for MQTT on the HTTP port, which has no certificates, mount point or session id.
    let is_plain = |listener: &&Listener| {
        listener.port > 0
            && !listener.table.contains_key("client_ca")
            && !listener.table.contains_key("mount_point")
            && !listener.table.contains_key("session_id")
    };
    let common = listeners
        .iter()
        .find(is_plain)
        .map(|listener| &listener.security)
        .filter(|common| listeners.iter().all(|other| other.security == **common));
    let has_stored = listeners.iter().any(|listener| matches!(listener.security.users, Users::Stored(_)));
    settings.set("listeners.mqtt", "off");
    settings.set("allow_anonymous", common.is_some_and(|common| common.allows_anonymous));
    let mut names = BTreeSet::new();
    for (listener, address) in listeners
        .iter()
        .flat_map(|listener| listener.addresses.iter().map(move |address| (listener, address)))
    {
        let (mut table, Security { users, acl_file, allows_anonymous }) =
            (listener.table.clone(), &listener.security);
        let (field, first) = if listener.port == 0 {
            ("socket", "listener.socket".to_owned())
        } else {
            ("address", format!("listener.port-{}", listener.port))
        };
        let name = [first.clone()]
            .into_iter()
            .chain((2..).map(|number| format!("{first}-{number}")))
            .find(|name| names.insert(name.clone()))
            .unwrap_or_default();
        table.insert(field.into(), address.clone().into());
        table.extend(common.is_none().then(|| ("allow_anonymous".into(), (*allows_anonymous).into())));
        table.into_iter().for_each(|(field, value)| settings.set(format!("{name}.{field}"), value));
        let owner = if common.is_some() { "access" } else { &name };
        match users {
            Users::File(file, _) => settings.set(format!("{owner}.password_file"), file.clone()),
            Users::Certificates => settings.set(format!("{name}.user_from_certificate"), true),
            Users::Unverified if common.is_none() => {
                settings.set(format!("{name}.providers"), Vec::<String>::new())
            }
            Users::Unverified | Users::Stored(_) => {}
        }
        if let Some(file) = acl_file {
            settings.set(format!("{owner}.acl_file"), file.clone());
        } else if has_stored && *allows_anonymous && !matches!(users, Users::Stored(_)) {
            // Otherwise the anonymous group of dynamic security would count here too.
            let file = settings.add_file("access", "open-acl", OPEN_ACL.into());
            settings.set(format!("{name}.acl_file"), inside(&file));
        }
    }
}
