//! Schemas of the bodies that the handlers of integrations parse field by field, so that an error can name its setting.
//!
//! The test `the_description_of_the_api_has_the_fields_of_each_kind` compares them with the parser.

#![expect(dead_code, reason = "only their schemas are used")]

use std::collections::BTreeMap;

use holdfast_node_access::PublicPart;
use serde::Deserialize;
use serde_json::Value;
use utoipa::ToSchema;

/// The settings of an integration. A description begins with the kinds that have the field.
#[derive(ToSchema)]
pub(super) struct Integration {
    /// Kind of the target: `http`, `kafka`, `mqtt`, `postgres`, `influx` or `republish`.
    kind: String,
    /// All but `mqtt`: Topic Filters.
    topics: Option<Vec<String>>,
    /// A condition in CEL that messages must meet.
    when: Option<String>,
    /// What becomes of a message for which `when` fails with an error. Default: `dead_letter`.
    #[schema(pattern = "^(skip|dead_letter)$")]
    when_error: Option<String>,
    /// Kinds of lifecycle events.
    events: Option<Vec<String>>,
    /// Role that limits its topics.
    role: Option<String>,
    /// Only `mqtt` has `connected`: QoS 0 messages from before a connection are skipped.
    #[schema(pattern = "^(forward|connected|skip)$")]
    qos0: Option<String>,
    /// `now`, `earliest` or a time.
    start: Option<String>,
    /// A new filter gets the retained messages first.
    retained: Option<bool>,
    #[schema(minimum = 1, maximum = 65535)]
    window: Option<u64>,
    /// `http`, `kafka`, `influx`.
    #[schema(pattern = "^(topic|client|partition|none)$")]
    order_by: Option<String>,
    /// `http`, `kafka`, `influx`.
    #[schema(minimum = 1, maximum = 256)]
    concurrency: Option<u64>,
    /// All but `mqtt` and `republish`.
    batch: Option<IntegrationBatch>,
    retry: Option<IntegrationRetry>,
    attempts_max: Option<u64>,
    #[schema(pattern = "^(publish|drop|stop)$")]
    dead_letter: Option<String>,
    backlog_max: Option<Size>,
    backlog_age: Option<String>,
    /// `http`, `postgres`, `influx`, required. With `http`, path and query may have placeholders.
    url: Option<String>,
    /// `http`, `postgres`, `influx`: all of `url` is a secret, which exports and plans leave out.
    secret_url: Option<bool>,
    /// `http`, `kafka`, `influx`: the parts that hold no secret, so that exports, plans and errors show them.
    public: Option<Vec<PublicPart>>,
    /// `http`.
    #[schema(pattern = "^(POST|PUT|PATCH|DELETE|GET)$")]
    method: Option<String>,
    /// `http`: publishes the response.
    reply: Option<IntegrationReply>,
    /// `http`, `kafka`: values may have placeholders.
    headers: Option<BTreeMap<String, String>>,
    /// `http`, `kafka`.
    #[schema(pattern = "^(json|ndjson|raw|tbmq)$")]
    format: Option<String>,
    /// `http`, `kafka`: form of the payload inside JSON.
    #[schema(pattern = "^(text|json|base64)$")]
    payload: Option<String>,
    /// `http`, `kafka`: fields of the format `json`. `influx`, required: fields of a point.
    fields: Option<IntegrationFields>,
    /// `http`, `kafka`: a JSON value with placeholders.
    template: Option<Value>,
    /// `http` with `ndjson`: template of a line before each message.
    action: Option<Value>,
    /// `postgres`, required: `TABLE` or `SCHEMA.TABLE`.
    table: Option<String>,
    /// `postgres`, required: values with placeholders, by column.
    columns: Option<BTreeMap<String, String>>,
    /// `postgres`, `influx`, `republish`: a list in the payload, such as `${payload.readings}`. Each element gives a row, point or
    /// message.
    each: Option<String>,
    /// `republish`, required: the message that it publishes.
    publish: Option<IntegrationPublish>,
    /// `postgres` with `key`: the column whose highest value wins.
    newest_by: Option<String>,
    /// `postgres`: `false` needs no table for positions, and may store a row twice.
    exactly_once: Option<bool>,
    /// `postgres`.
    password: Option<String>,
    /// `postgres`.
    password_file: Option<String>,
    /// `influx`: version of the write API, from 1 to 3.
    api: Option<u64>,
    /// `influx` 1 and 3.
    database: Option<String>,
    /// `influx` 1.
    retention_policy: Option<String>,
    /// `influx` 2.
    bucket: Option<String>,
    /// `influx` 2.
    org: Option<String>,
    /// `influx`, required: it may have placeholders.
    measurement: Option<String>,
    /// `influx`: values may have placeholders.
    tags: Option<BTreeMap<String, String>>,
    /// `influx`: time of a point.
    time: Option<String>,
    /// `influx`: whether string fields keep their line breaks unescaped. Only for a server that stores them, as InfluxDB 1 does.
    raw_line_breaks: Option<bool>,
    /// `kafka`, required: brokers as `host:port`.
    servers: Option<Vec<String>>,
    /// `kafka`, required: the Kafka topic, with placeholders.
    topic: Option<String>,
    /// `kafka`: key of the record, with placeholders. `postgres`: columns for which one row is kept.
    key: Option<IntegrationKey>,
    /// `kafka`.
    #[schema(pattern = "^(none|lz4|zstd)$")]
    compression: Option<String>,
    /// `kafka`.
    sasl: Option<IntegrationSasl>,
    /// `kafka`: `false` needs no producer id, and may store a batch twice.
    idempotent: Option<bool>,
    /// `kafka`: the deletion of a retained message is a record without a value.
    tombstones: Option<bool>,
    /// `kafka`: limit for a request to a broker.
    request_bytes_max: Option<Size>,
    /// `mqtt`, required: `mqtt://HOST:PORT` or `mqtts://HOST:PORT`.
    server: Option<String>,
    /// `mqtt`, required: Client Identifier at the target.
    client_id: Option<String>,
    /// `mqtt`: 4 is MQTT 3.1.1, and 3 is MQTT 3.1.
    #[schema(minimum = 3, maximum = 5)]
    mqtt_version: Option<u64>,
    /// `mqtt`: messages to the target.
    #[schema(max_items = 64)]
    out: Option<Vec<IntegrationOut>>,
    /// `mqtt`: messages from the target.
    #[schema(max_items = 64)]
    r#in: Option<Vec<IntegrationIn>>,
    /// `mqtt`: `drop` clears the RETAIN flag, and `drop_outgoing` only towards the target.
    #[schema(pattern = "^(keep|drop|drop_outgoing)$")]
    retain: Option<String>,
    /// `mqtt`: unacknowledged messages to the target.
    #[schema(minimum = 1, maximum = 65535)]
    inflight_max: Option<u64>,
    /// `mqtt`: interval of pings.
    keep_alive: Option<String>,
    /// `mqtt`: time for which the target keeps the session; 5.0 only.
    session_expiry: Option<String>,
    /// `mqtt`: servers that are tried when `server` fails.
    #[schema(max_items = 16)]
    fallback_servers: Option<Vec<String>>,
    /// `mqtt`: stays with a fallback server when `server` returns.
    round_robin: Option<bool>,
    /// `mqtt`: connects with the bridge bit of mosquitto; before 5.0 only.
    try_private: Option<bool>,
    /// `mqtt`: each connection begins a new session at the target.
    clean_start: Option<bool>,
    /// `mqtt`: skips the outgoing messages from before a connection.
    drop_backlog: Option<bool>,
    /// `mqtt`: retained messages cross again at each connection.
    resend_retained: Option<bool>,
    /// `mqtt`: prefixes are any text, and not whole levels.
    literal_prefixes: Option<bool>,
    /// `mqtt`: the brokers at which the bridge publishes its state.
    #[schema(pattern = "^(off|local|both)$")]
    notifications: Option<String>,
    /// `mqtt`: topic of the state.
    notification_topic: Option<String>,
    /// `mqtt`: largest packet to the target.
    packet_bytes_max: Option<Size>,
    /// `mqtt`: lowest version of TLS.
    #[schema(pattern = "^1[.][23]$")]
    tls_version_min: Option<String>,
    /// `mqtt`: protocol name for the TLS extension ALPN.
    alpn: Option<String>,
    /// `http`, `influx`; `mqtt` has only `basic`.
    auth: Option<IntegrationAuth>,
    /// Names of files in `access.secrets_dir`.
    tls: Option<IntegrationTls>,
    /// An HTTP proxy, as `http://HOST:PORT`.
    proxy: Option<String>,
    /// Timeout for a response, and for each step of a new connection.
    timeout: Option<String>,
}

/// The table `batch`.
#[derive(ToSchema)]
struct IntegrationBatch {
    messages_max: Option<u64>,
    bytes_max: Option<Size>,
    wait: Option<String>,
}

/// The table `retry`.
#[derive(ToSchema)]
struct IntegrationRetry {
    delay: Option<String>,
    delay_max: Option<String>,
}

/// The table `publish`.
#[derive(ToSchema)]
struct IntegrationPublish {
    /// Topic Name, with placeholders.
    topic: String,
    /// The payload, as an expression in CEL. Default: the payload of the message, or the element of `each`.
    value: Option<String>,
    #[schema(maximum = 2, default = 1)]
    qos: Option<u64>,
    retain: Option<bool>,
}

/// The table `reply`.
#[derive(ToSchema)]
struct IntegrationReply {
    topic: String,
    #[schema(maximum = 1)]
    qos: Option<u64>,
}

/// The table `sasl`.
#[derive(ToSchema)]
struct IntegrationSasl {
    #[schema(pattern = "^(PLAIN|SCRAM-SHA-256|SCRAM-SHA-512)$")]
    mechanism: String,
    user: String,
    password: Option<String>,
    password_file: Option<String>,
}

/// The table `out`.
#[derive(ToSchema)]
struct IntegrationOut {
    /// Topic Filter on the side that the messages come from.
    filter: String,
    /// Removed from the topic; it ends with `/`, except with `literal_prefixes`.
    remove_prefix: Option<String>,
    /// Put before the rest; it ends with `/`, except with `literal_prefixes`.
    remote_prefix: Option<String>,
    #[schema(maximum = 2)]
    qos_max: Option<u64>,
}

/// The table `in`.
#[derive(ToSchema)]
struct IntegrationIn {
    /// Topic Filter on the side that the messages come from.
    filter: String,
    /// Removed from the topic; it ends with `/`, except with `literal_prefixes`.
    remove_prefix: Option<String>,
    /// Put before the rest; it ends with `/`, except with `literal_prefixes`.
    local_prefix: Option<String>,
    #[schema(maximum = 2)]
    qos_max: Option<u64>,
}

/// The table `auth`.
#[derive(ToSchema)]
struct IntegrationAuth {
    #[schema(pattern = "^(basic|bearer|oauth2)$")]
    kind: String,
    user: Option<String>,
    password: Option<String>,
    password_file: Option<String>,
    token: Option<String>,
    token_file: Option<String>,
    token_url: Option<String>,
    /// All of `token_url` is a secret.
    secret_url: Option<bool>,
    client_id: Option<String>,
    client_secret: Option<String>,
    client_secret_file: Option<String>,
    scope: Option<String>,
    audience: Option<String>,
    credentials_in_body: Option<bool>,
    /// TLS for `token_url`.
    tls: Option<IntegrationTls>,
}

/// The table `tls`.
#[derive(ToSchema)]
struct IntegrationTls {
    ca_file: Option<String>,
    cert_file: Option<String>,
    key_file: Option<String>,
    /// Accepts a certificate of `ca_file` that is for another host name.
    skip_name_check: Option<bool>,
}

/// A number of bytes, or a string such as `16MiB`.
#[derive(Deserialize, ToSchema)]
#[serde(untagged)]
enum Size {
    Bytes(u64),
    Text(String),
}

/// `now`, `earliest`, a time, or offsets by partition.
#[derive(Deserialize, ToSchema)]
#[serde(untagged)]
pub(super) enum SeekTarget {
    Position(String),
    Offsets(BTreeMap<String, u64>),
}

/// Names, or names with their values.
#[derive(Deserialize, ToSchema)]
#[serde(untagged)]
enum IntegrationFields {
    Names(Vec<String>),
    Values(BTreeMap<String, String>),
}

/// A string with placeholders, or names of columns.
#[derive(Deserialize, ToSchema)]
#[serde(untagged)]
enum IntegrationKey {
    Text(String),
    Columns(Vec<String>),
}
