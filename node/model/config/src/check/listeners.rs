//! Listeners of MQTT clients: the short form `[listeners]`, and `[listener.NAME]` for everything else.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use holdfast_node_access::{AnonymousClients, ListenerRules, MountPoint, PASSWORD_FILE, SessionIdTemplate};
use holdfast_node_base::networks::Networks;

use super::{access, networks, wide};
use crate::key::LISTENER;
use crate::layers::Layers;
use crate::mistake::{Mistakes, Origin};
use crate::{ClientCertificates, Listener, ListenerKind, ListenerTls};

/// Each kind with its name. Its address in the short form is `listeners.` and the name.
const KINDS: [(&str, ListenerKind); 6] = [
    ("mqtt", ListenerKind::Mqtt),
    ("mqtts", ListenerKind::Mqtts),
    ("ws", ListenerKind::Ws),
    ("wss", ListenerKind::Wss),
    ("kafka", ListenerKind::Kafka),
    ("kafkas", ListenerKind::Kafkas),
];
const OF_TLS: [&str; 7] = [
    "tls_record_bytes_max",
    "tls_version_min",
    "cert",
    "key",
    "client_certificate",
    "client_ca",
    "client_crl",
];
const OF_WEBSOCKET: [&str; 4] = ["path", "forwarded_from", "origins", "header_bytes_max"];

const KAFKA_ADVERTISE: &str = "listeners.kafka_advertise";

/// All listeners of MQTT clients. Adds what is wrong with them to `mistakes`.
pub(super) fn finish(layers: &Layers, mistakes: &mut Mistakes) -> Vec<Listener> {
    let mut listeners = Vec::new();
    for (name, kind) in KINDS {
        let key = format!("listeners.{name}");
        for address in layers.addresses(&key) {
            let tls = kind.is_secure().then(|| own_tls(layers, "tls", &key, mistakes));
            let advertise = kind
                .is_kafka()
                .then(|| advertised(layers, KAFKA_ADVERTISE, &key, address, mistakes))
                .flatten();
            listeners.push(Listener { tls, advertise, ..Listener::new(name, kind, address) });
        }
    }
    if listeners.iter().filter(|listener| matches!(listener.advertise, Some((_, Some(_))))).count() > 1 {
        mistakes.add(
            layers.origin(KAFKA_ADVERTISE),
            KAFKA_ADVERTISE,
            "names one port for several listeners; leave the port out",
        );
    }
    for name in layers.listeners() {
        listeners.extend(Table { layers, name: &name, mistakes }.finish());
    }
    // A listener may be missing only because of a mistake in its own settings.
    let has_invalid_listener = mistakes.0.iter().any(|mistake| mistake.key.starts_with("listener"));
    if listeners.iter().all(|listener| listener.kind.is_kafka()) && !has_invalid_listener {
        let key = "listeners.mqtt";
        mistakes.add(layers.origin(key), key, "is off, and there is no other listener for MQTT clients");
    }
    for (at, listener) in listeners.iter().enumerate() {
        if listener.socket.is_some() && listeners[..at].iter().any(|other| other.socket == listener.socket) {
            let key = format!("{LISTENER}{}.socket", listener.name);
            mistakes.add(layers.origin(&key), &key, "is the socket of two listeners");
        }
        let address = listener.address;
        if address.port() != 0 && listeners[..at].iter().any(|other| other.address == address) {
            let text = format!("{address} is the address of two listeners");
            mistakes.add(layers.origin_of_address(listener), &listener.key(), text);
        } else if address.port() != 0 && layers.address("listeners.http") == Some(address) {
            let text = format!("{address} is also the address of listeners.http");
            mistakes.add(layers.origin_of_address(listener), &listener.key(), text);
        }
    }
    listeners
}

/// Certificates and keys under `prefix`, for the listener that `used_by` names.
pub(super) fn own_tls(layers: &Layers, prefix: &str, used_by: &str, mistakes: &mut Mistakes) -> ListenerTls {
    let [cert, key] = ["cert", "key"].map(|field| format!("{prefix}.{field}"));
    let (certs, keys) = (layers.list(&cert).unwrap_or_default(), layers.list(&key).unwrap_or_default());
    if certs.is_empty() && keys.is_empty() {
        let text = "needs a certificate: set tls.cert and tls.key (`holdfast cert server` creates them)";
        mistakes.add(layers.origin(used_by), used_by, text);
    } else if certs.len() != keys.len() {
        let text = format!(
            "has {} files, but {key} has {}; each certificate needs its key",
            certs.len(),
            keys.len()
        );
        if !mistakes.0.iter().any(|mistake| mistake.key == cert) {
            mistakes.add(layers.origin(&cert), &cert, text);
        }
    }
    let pairs = certs.iter().zip(&keys).map(|(cert, key)| (cert.into(), key.into())).collect();
    ListenerTls { pairs, clients: ClientCertificates::None, record_bytes_max: None, requires_tls_1_3: false }
}

/// Host and port of the setting `key`, for the Kafka listener that `used_by` binds to `address`.
fn advertised(
    layers: &Layers,
    key: &str,
    used_by: &str,
    address: SocketAddr,
    mistakes: &mut Mistakes,
) -> Option<(String, Option<u16>)> {
    let Some(text) = layers.text(key) else {
        if address.ip().is_unspecified() {
            mistakes.add(
                layers.origin(used_by),
                used_by,
                format!("Kafka clients cannot be sent to {address}; set the host of this node in {key}"),
            );
        }
        return None;
    };
    let found = host_and_port(text);
    if found.is_none() {
        mistakes.add(
            layers.origin(key),
            key,
            format!("`{text}` is not an address such as node-1.example or 10.0.0.5:9092"),
        );
    }
    found
}

fn host_and_port(text: &str) -> Option<(String, Option<u16>)> {
    let (host, port) =
        match text.rsplit_once(':').filter(|(host, _)| !host.contains(':') || host.ends_with(']')) {
            Some((host, port)) => (host, Some(port.parse().ok().filter(|port| *port != 0)?)),
            None => (text, None),
        };
    let host = host.trim_matches(['[', ']']);
    // Clients would resolve a port alone as an IPv4 address, and send their passwords there.
    let is_number = host.bytes().all(|byte| byte.is_ascii_digit());
    let is_name = !is_number
        && (1..=253).contains(&host.len())
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    host.parse::<std::net::IpAddr>()
        .map_or(is_name, |ip| !ip.is_unspecified())
        .then(|| (host.to_owned(), port))
}

/// One `[listener.NAME]`.
struct Table<'a> {
    layers: &'a Layers,
    name: &'a str,
    mistakes: &'a mut Mistakes,
}

impl Table<'_> {
    fn key(&self, field: &str) -> String {
        format!("{LISTENER}{}.{field}", self.name)
    }

    fn text(&self, field: &str) -> Option<&str> {
        self.layers.text(&self.key(field))
    }

    fn is_set(&self, field: &str) -> bool {
        self.layers.origin(&self.key(field)) != Origin::Default
    }

    fn wrong(&mut self, field: &str, text: impl Into<String>) {
        let key = self.key(field);
        let origin = match self.layers.origin(&key) {
            Origin::Default => self.layers.origin_of_table(self.name),
            given => given,
        };
        self.mistakes.add(origin, &key, text);
    }

    fn finish(mut self) -> Option<Listener> {
        let socket = self.text("socket").map(PathBuf::from);
        if socket.is_some() && self.is_set("address") {
            self.wrong("socket", "cannot be set together with `address`");
        }
        for field in ["kind", if socket.is_some() { "socket" } else { "address" }] {
            if !self.is_set(field) && !self.mistakes.0.iter().any(|mistake| mistake.key == self.key(field)) {
                self.wrong(field, "is missing");
            }
        }
        // Any listener may be called `kafka` while the short form does not need that name.
        let has_short_form = !self.layers.addresses("listeners.kafka").is_empty()
            || !self.layers.addresses("listeners.kafkas").is_empty();
        if KINDS.into_iter().any(|(name, kind)| name == self.name && (has_short_form || !kind.is_kafka())) {
            self.wrong("kind", "a listener cannot have the name of a kind; rename the listener");
        }
        let Some((_, kind)) = KINDS.into_iter().find(|(name, _)| self.text("kind") == Some(*name)) else {
            self.check_without_kind();
            return None;
        };
        // A missing or invalid address is a mistake already, and the other settings are still checked.
        let address = self.layers.address(&self.key("address")).filter(|_| socket.is_none());
        let address = address.unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
        if !kind.is_secure() {
            self.refuse(&OF_TLS, "mqtts, wss and kafkas");
        }
        if !kind.is_websocket() {
            self.refuse(&OF_WEBSOCKET, "ws and wss");
        }
        let advertise = if kind.is_kafka() {
            self.refuse(&["socket", "mount_point", "session_id"], "mqtt, mqtts, ws and wss");
            advertised(self.layers, &self.key("advertise"), &self.key("address"), address, self.mistakes)
        } else {
            self.refuse(&["advertise"], "kafka and kafkas");
            None
        };
        let tls = kind.is_secure().then(|| self.tls());
        Some(Listener {
            advertise,
            tls,
            proxy_from: self.networks("proxy_from"),
            forwarded_from: self.networks("forwarded_from"),
            origins: self.origins(),
            has_origins: self.is_set("origins"),
            header_bytes_max: self.layers.number(&self.key("header_bytes_max")).map(wide),
            socket,
            path: self.path(),
            access: self.access(),
            connections_max: self
                .layers
                .number(&self.key("connections_max"))
                .map(wide)
                .filter(|max| *max > 0),
            ..Listener::new(self.name, kind, address)
        })
    }

    /// Adds the mistakes that do not depend on the kind.
    fn check_without_kind(&mut self) {
        self.networks("proxy_from");
        self.networks("forwarded_from");
        self.origins();
        self.path();
        self.access();
    }

    fn refuse(&mut self, fields: &[&str], kinds: &str) {
        for field in fields {
            if self.is_set(field) {
                self.wrong(field, format!("applies only to listeners of the kinds {kinds}"));
            }
        }
    }

    fn networks(&mut self, field: &str) -> Networks {
        let texts = self.layers.list(&self.key(field)).unwrap_or_default();
        let (networks, invalid) = networks(&texts);
        invalid.into_iter().for_each(|text| self.wrong(field, text));
        networks
    }

    fn path(&mut self) -> Option<String> {
        let path = self.text("path")?.to_owned();
        if !path.starts_with('/') || path.contains(['?', '#', ' ']) {
            self.wrong("path", format!("`{path}` is not a path such as /mqtt"));
        }
        Some(path)
    }

    fn access(&mut self) -> ListenerRules {
        access::check(self.layers, &format!("{LISTENER}{}", self.name), self.mistakes);
        let [mut password_file, acl_file] =
            ["password_file", "acl_file"].map(|field| self.text(field).map(PathBuf::from));
        // A listener that names its users admits no others, unless it says so.
        let mut providers =
            self.layers.list(&self.key("providers")).or(password_file.as_ref().map(|_| Vec::new()));
        if password_file
            .take_if(|own| Some(own.as_path()) == self.layers.text("access.password_file").map(Path::new))
            .is_some()
        {
            providers.get_or_insert_default().push(PASSWORD_FILE.to_owned());
        }
        let user_from_certificate = self.layers.switch(&self.key("user_from_certificate")) == Some(true);
        if user_from_certificate {
            self.check_certificate_users(providers.is_some());
        }
        let is_closed = providers.is_some()
            || user_from_certificate
            || acl_file.is_some() && self.layers.switch("allow_anonymous") != Some(true);
        let anonymous = match self.layers.switch(&self.key("allow_anonymous")) {
            Some(true) => Some(AnonymousClients::Allowed),
            None if !is_closed => None,
            _ => Some(AnonymousClients::Refused),
        };
        let mount_point = self.text("mount_point").map(MountPoint::parse);
        let mount_point =
            mount_point.and_then(|parsed| parsed.map_err(|fault| self.wrong("mount_point", fault)).ok());
        let session_id = self.session_id();
        ListenerRules {
            providers,
            anonymous,
            password_file,
            acl_file,
            replay_users: self.layers.list(&self.key("replay_users")),
            mount_point,
            session_id,
            user_from_certificate,
        }
    }

    fn session_id(&mut self) -> Option<SessionIdTemplate> {
        let parsed = SessionIdTemplate::parse(self.text("session_id")?);
        let template = parsed.map_err(|fault| self.wrong("session_id", fault)).ok()?;
        let has_certificates = self.is_set("client_ca") || self.is_set("user_from_certificate");
        if template.needs_certificate() && !has_certificates {
            self.wrong(
                "session_id",
                "${cn} needs client certificates: set `client_ca` or `user_from_certificate`",
            );
        }
        Some(template)
    }

    /// Checks that somebody verifies the certificates of `user_from_certificate`: this listener, or its load balancers.
    fn check_certificate_users(&mut self, has_providers: bool) {
        let proxies = self.layers.list(&self.key("proxy_from")).unwrap_or_default();
        let is_plain =
            KINDS.into_iter().any(|(name, kind)| self.text("kind") == Some(name) && !kind.is_secure());
        let trusts_proxies = is_plain && !proxies.is_empty();
        let is_verified = trusts_proxies || self.text("client_certificate") == Some("required");
        if !is_verified || has_providers {
            let text = "needs client_certificate = \"required\", or `proxy_from` on a listener without TLS, \
            and excludes `password_file` and `providers`";
            self.wrong("user_from_certificate", text);
        }
        let is_everybody = |network: &String| {
            network.rsplit_once('/').is_some_and(|(_, bits)| bits.trim().parse() == Ok(0_u8))
        };
        if trusts_proxies && proxies.iter().any(is_everybody) {
            let text =
                "lets any host claim any user with `user_from_certificate`; list only the load balancers";
            self.wrong("proxy_from", text);
        }
    }

    fn origins(&mut self) -> Vec<String> {
        let origins = self.layers.list(&self.key("origins")).unwrap_or_default();
        for origin in &origins {
            // `file://` has no host.
            let is_site = |(scheme, host): (&str, &str)| {
                !(scheme.is_empty() || host.contains('/') || host.is_empty() && scheme.starts_with("http"))
            };
            if origin != "*" && !origin.split_once("://").is_some_and(is_site) {
                self.wrong("origins", format!("`{origin}` is not an origin such as https://app.example"));
            }
        }
        origins
    }

    fn tls(&mut self) -> ListenerTls {
        let has_own = self.is_set("cert") || self.is_set("key");
        let own = format!("{LISTENER}{}", self.name);
        let prefix = if has_own { own.as_str() } else { "tls" };
        let pairs = own_tls(self.layers, prefix, &self.key("kind"), self.mistakes).pairs;
        let wanted = self.text("client_certificate").unwrap_or("none").to_owned();
        let [ca, crl] = ["client_ca", "client_crl"].map(|field| self.text(field).map(PathBuf::from));
        let clients = match (wanted.as_str(), ca) {
            ("none", ca) => {
                if ca.is_some() || crl.is_some() {
                    let text = "must be `optional` or `required` where client_ca or client_crl is set";
                    self.wrong("client_certificate", text);
                }
                ClientCertificates::None
            }
            (_, None) => {
                self.wrong("client_ca", "is missing; set it to the CA that issues the client certificates");
                ClientCertificates::None
            }
            ("optional", Some(ca)) => ClientCertificates::Optional { ca, crl },
            (_, Some(ca)) => ClientCertificates::Required { ca, crl },
        };
        ListenerTls {
            pairs,
            clients,
            record_bytes_max: self.layers.number(&self.key("tls_record_bytes_max")).map(wide),
            requires_tls_1_3: self.text("tls_version_min") == Some("1.3"),
        }
    }
}

impl ListenerKind {
    /// Whether TLS protects the connection.
    pub fn is_secure(self) -> bool {
        matches!(self, Self::Mqtts | Self::Wss | Self::Kafkas)
    }

    /// Whether MQTT is spoken over WebSocket.
    pub fn is_websocket(self) -> bool {
        matches!(self, Self::Ws | Self::Wss)
    }

    /// Whether its clients speak the Kafka protocol.
    pub fn is_kafka(self) -> bool {
        matches!(self, Self::Kafka | Self::Kafkas)
    }

    /// Its name in settings.
    pub fn name(self) -> &'static str {
        KINDS.iter().find(|(_, kind)| *kind == self).map_or("", |(name, _)| name)
    }
}

impl Listener {
    fn new(name: &str, kind: ListenerKind, address: SocketAddr) -> Self {
        Self {
            name: name.to_owned(),
            kind,
            address,
            tls: None,
            proxy_from: Networks::default(),
            forwarded_from: Networks::default(),
            origins: Vec::new(),
            has_origins: false,
            header_bytes_max: None,
            socket: None,
            path: None,
            access: ListenerRules::default(),
            connections_max: None,
            advertise: None,
        }
    }

    /// The setting of its address.
    pub(super) fn key(&self) -> String {
        let short = format!("listeners.{}", self.name);
        if self.name == self.kind.name() { short } else { format!("{LISTENER}{}.address", self.name) }
    }
}

impl Layers {
    /// Addresses of a list. None where the key is unset or was given badly.
    fn addresses(&self, key: &str) -> Vec<SocketAddr> {
        self.address_list(key).unwrap_or_default()
    }

    /// Origin of the address of a listener.
    pub(super) fn origin_of_address(&self, listener: &Listener) -> Origin {
        self.origin(&listener.key())
    }

    /// Origin of the first setting of `[listener.NAME]`.
    fn origin_of_table(&self, name: &str) -> Origin {
        let prefix = format!("{LISTENER}{name}.");
        let mut of_table: Vec<_> = self.values.iter().filter(|(key, _)| key.starts_with(&prefix)).collect();
        of_table.sort_by(|a, b| a.0.cmp(b.0));
        of_table.first().map_or(Origin::Default, |(_, (_, origin))| origin.clone())
    }
}
