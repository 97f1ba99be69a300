//! The directives of mosquitto 1.6 to 2.1: what each belongs to, and what becomes of one that the import does not use.

use Scope::{Bridge, Global, Listener, Security};

use crate::report::Outcome::{self, NeedsConsent, NotNeeded, NotSupported, Note};

/// What a directive belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Global,
    Listener,
    /// The listener with `per_listener_settings`, else all.
    Security,
    Bridge,
}

const UNUSED: &str = "it has no effect with the other settings";

/// A name that ends with `*` is a prefix.
#[rustfmt::skip]
const DIRECTIVES: &[(Scope, &str, Outcome, &str)] = &[
    (Global, "per_listener_settings include_dir persistence retained_persistence persistence_file persistence_location \
        persistent_client_expiration max_packet_size message_size_limit max_keepalive max_inflight_messages retain_available \
        sys_interval global_max_clients global_max_connections queue_qos0_messages", NotNeeded, UNUSED),
    (Global, "autosave_interval autosave_on_changes", NotNeeded, "each message is on the disk before it is acknowledged"),
    (Global, "log_* connection_messages websockets_log_level", NotNeeded, "the log goes to standard error; HOLDFAST_LOG sets its level"),
    (Global, "pid_file", NotNeeded, "the service manager handles this"),
    (Global, "user", Note, "a node keeps the user that starts it, also root; name the user in the service manager"),
    (Global, "max_queued_messages max_queued_bytes", Note, "a session has no limit of its own, so an absent one keeps all its messages; \
        if they fill the disk, publishers are refused, unless you set retention.when_full = \"drop_oldest\""),
    (Global, "max_inflight_bytes", Note, "a client can have more unacknowledged bytes than this; mqtt.inflight_max limits the number of messages"),
    (Global, "set_tcp_nodelay retry_interval store_clean_interval retain_expiry_interval packet_buffer_size websockets_headers_size",
        NotNeeded, "the node handles this automatically"),
    (Global, "memory_limit", NotSupported, "set memory_max, which also counts the caches"),
    (Global, "upgrade_outgoing_qos", NeedsConsent, "the QoS of a message is never raised; publish with the QoS that subscribers need"),
    (Global, "allow_duplicate_messages", NeedsConsent, "overlapping subscriptions share one copy of a message, unless they have different Subscription Identifiers"),
    (Global, "check_retain_source", NotSupported, "a retained message stays when its publisher loses its permissions; delete it in the console"),
    (Global, "enable_control_api", NotSupported, "use the admin API"),
    (Global, "clientid_prefixes", NeedsConsent, "use `holdfast block add pattern`, or give each user its client ids"),
    (Global, "global_plugin plugin_load", NeedsConsent, PLUGINS),
    (Security, "allow_anonymous password_file acl_file", NotNeeded, UNUSED),
    (Security, "plugin auth_plugin", NeedsConsent, PLUGINS),
    (Security, "plugin_opt_* auth_opt_* auth_plugin_deny_special_chars", NotNeeded, "it is an option of a plugin"),
    (Security, "psk_file", NeedsConsent, PSK),
    (Security, "allow_zero_length_clientid", NeedsConsent, "a client without an id is admitted, and gets one from the node"),
    (Security, "auto_id_prefix", NotSupported, ID_PREFIX),
    (Listener, "listener port bind_address socket_domain protocol mount_point max_connections max_topic_alias max_topic_alias_broker \
        certfile keyfile cafile capath crlfile require_certificate use_identity_as_username websockets_origin listener_allow_anonymous", NotNeeded, UNUSED),
    (Listener, "ciphers ciphers_tls1.3 dhparamfile", Note, CIPHERS),
    (Listener, "tls_version", NeedsConsent, "TLS 1.2 and 1.3 are served; for others use a proxy that terminates TLS"),
    (Listener, "tls_engine tls_engine_kpass_sha1 tls_keyform", NotSupported, "keys are read from files; use a proxy that terminates TLS"),
    (Listener, "disable_client_cert_date_checks", NeedsConsent, "expired certificates are refused; renew them"),
    (Listener, "http_dir", NotSupported, "serve the files with a web server"),
    (Listener, "max_qos maximum_qos", NeedsConsent, "every QoS is served; set it in the clients"),
    (Listener, "listener_auto_id_prefix", NotSupported, ID_PREFIX),
    (Listener, "psk_hint", NeedsConsent, PSK),
    (Listener, "plugin_use", NeedsConsent, PLUGINS),
    (Listener, "bind_interface", NeedsConsent, "name the address of the interface in `listener`"),
    (Listener, "use_username_as_clientid", NeedsConsent, "nothing verifies the user names of this listener, so its clients keep their ids; give it a password_file"),
    (Listener, "use_subject_as_username", NeedsConsent, "use use_identity_as_username, and Common Names in the ACL file"),
    (Listener, "accept_protocol_versions", NeedsConsent, "3.1, 3.1.1 and 5.0 are served; restrict clients by users"),
    (Listener, "enable_proxy_protocol proxy_protocol_v2_require_tls", NeedsConsent, "name the proxies in listener.*.proxy_from"),
    (Bridge, "connection address addresses topic clientid remote_clientid username remote_username password remote_password \
        keepalive_interval bridge_protocol_version bridge_cafile bridge_capath bridge_certfile bridge_keyfile bridge_tls_use_os_certs \
        bridge_outgoing_retain bridge_session_expiry_interval try_private restart_timeout cleansession local_cleansession notifications \
        notifications_local_only notification_topic round_robin bridge_alpn bridge_max_packet_size idle_timeout threshold", NotNeeded, UNUSED),
    (Bridge, "local_clientid local_username local_password", NotNeeded, "an integration is not a client of its own node"),
    (Bridge, "bridge_attempt_unsubscribe bridge_reload_type bridge_tcp_* bridge_max_topic_alias bridge_receive_maximum \
        bridge_fatal_sub_errors", NotNeeded, "the bridge handles this automatically"),
    (Bridge, "bridge_ciphers*", Note, CIPHERS),
    (Bridge, "start_type", NeedsConsent, "a bridge stays connected; `holdfast integration pause` stops it"),
    (Bridge, "bridge_insecure", NeedsConsent, "the bridge connects only if the certificate of the server has its name; use that name"),
    (Bridge, "bridge_tls_version", NeedsConsent, "the bridge connects only with TLS 1.2 or 1.3"),
    (Bridge, "bridge_bind_address", NeedsConsent, "the system chooses the source address; set a route"),
    (Bridge, "bridge_require_ocsp", NeedsConsent, "OCSP is not checked; use short-lived certificates"),
    (Bridge, "bridge_psk bridge_identity", NeedsConsent, PSK),
];

const PLUGINS: &str = "only dynamic security, password files and ACL files are read; use an authentication provider (docs/guides/providers.md) or an integration";
const ID_PREFIX: &str = "a client without an id gets one from the node; give the clients ids";
const CIPHERS: &str =
    "it has no effect: TLS always offers the cipher suites with ECDHE and AEAD, and no others";
const LOG_TOPICS: &str = "nothing is published below $SYS/broker/log; the log goes to standard error, and events.publish reports clients";
const PSK: &str = "there are no pre-shared keys; use certificates, or a proxy that terminates TLS";

/// Directives with the value at which they ask for what a node does anyway.
const AS_HERE: &str = "upgrade_outgoing_qos=false allow_duplicate_messages=false check_retain_source=false \
    max_queued_messages=0 max_queued_bytes=0 max_inflight_bytes=0 user=root \
    memory_limit=0 enable_control_api=false allow_zero_length_clientid=true tls_version=tlsv1.2 tls_keyform=pem max_qos=2 maximum_qos=2 \
    disable_client_cert_date_checks=false use_username_as_clientid=false use_subject_as_username=false \
    start_type=automatic bridge_tls_version=tlsv1.2 bridge_insecure=false bridge_require_ocsp=false";

/// The scope of a directive, and its outcome with the reason if the import does not use it.
pub(super) fn classify(name: &str, value: &str) -> (Scope, Outcome, &'static str) {
    let is_name =
        |known: &str| known == name || known.strip_suffix('*').is_some_and(|prefix| name.starts_with(prefix));
    let is_as_here = |pair: &str| {
        pair.split_once('=').is_some_and(|(known, wanted)| {
            known == name && (wanted == value || [("false", "0"), ("true", "1")].contains(&(wanted, value)))
        })
    };
    match DIRECTIVES.iter().find(|(_, names, ..)| names.split(' ').any(is_name)) {
        Some((scope, ..)) if AS_HERE.split(' ').any(is_as_here) => {
            (*scope, NotNeeded, "Holdfast already behaves this way")
        }
        Some((scope, ..)) if (name, value) == ("log_dest", "topic") => (*scope, Note, LOG_TOPICS),
        Some((scope, _, outcome, advice)) => (*scope, *outcome, advice),
        None => (Global, NeedsConsent, "it is unknown, and may restrict access; check its spelling"),
    }
}
