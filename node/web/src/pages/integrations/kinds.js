/** The kinds and the states of integrations. */

const half = true;
const required = true;
const IN_SECRETS = 'A file in access.secrets_dir.';
const WHEN = { path: 'when', label: 'Condition', placeholder: 'payload.c > 30', hint: 'Optional. Only messages that match this CEL expression are sent.' };
const WHEN_ERROR = {
  path: 'when_error',
  label: 'If the condition fails with an error',
  when: (settings) => settings.when,
  options: [['', 'Make a dead letter'], ['skip', 'Skip the message']],
};
const TOPICS = [{ path: 'topics', label: 'Topic filters', as: 'lines', rows: 2, placeholder: 'kelp/#', hint: 'One per line.' }, WHEN, WHEN_ERROR];
const EACH = { path: 'each', label: 'List of readings', placeholder: '${payload.readings}', hint: 'Optional. Each element is stored by itself, as ${item}.' };
const pairs = (path, label, ...example) => ({ path, label, as: 'pairs', options: [example] });
const url = (placeholder) => ({ path: 'url', label: 'URL', placeholder, required });

const secret = (path, label, when) => [
  { path: `${path}_file`, label: `${label} file`, half, when, hint: IN_SECRETS },
  { path, label: `Or the ${label.toLowerCase()}`, half, when, type: 'password', hint: 'Stored encrypted. Requires access.key_file.' },
];

const LOGINS = { '': 'None', basic: 'User and password', bearer: 'Token', oauth2: 'OAuth2 client credentials' };
const by = (kind) => (settings) => settings.auth?.kind === kind;
const login = (...kinds) => [
  { path: 'auth.kind', label: 'Authentication', options: ['', ...kinds].map((kind) => [kind, LOGINS[kind]]) },
  { path: 'auth.user', label: 'User', required, when: by('basic') },
  ...secret('auth.password', 'Password', by('basic')),
  ...secret('auth.token', 'Token', by('bearer')),
  { path: 'auth.token_url', label: 'Token URL', required, when: by('oauth2') },
  { path: 'auth.client_id', label: 'OAuth2 client id', half, required, when: by('oauth2') },
  { path: 'auth.scope', label: 'Scope', half, when: by('oauth2') },
  ...secret('auth.client_secret', 'Client secret', by('oauth2')),
];

const hasTls = (settings) => settings.tls;
const tls = (label = 'Use custom TLS certificates') => [
  { path: 'tls', label, as: 'table' },
  { path: 'tls.ca_file', label: 'CA certificate file', when: hasTls, hint: `${IN_SECRETS} Leave empty to use the system's CAs.` },
  { path: 'tls.skip_name_check', label: 'Accept any host name from this CA', as: 'flag', when: (settings) => settings.tls?.ca_file },
  { path: 'tls.cert_file', label: 'Client certificate file', half, when: hasTls },
  { path: 'tls.key_file', label: 'Client key file', half, when: hasTls },
];

const isMqtts = (settings) => settings.server?.startsWith('mqtts');
const notifies = (settings) => ['local', 'both'].includes(settings.notifications);
const hasSasl = (settings) => settings.sasl?.mechanism;
const hasBucket = ({ api, bucket }) => (api ? api === 2 : bucket);

/** For each kind its fields, the settings to begin with, and an example of further ones. */
export const KINDS = {
  http: {
    label: 'HTTP',
    fields: [
      ...TOPICS,
      url('https://erp.example/hooks/${topic.2}'),
      ...login('basic', 'bearer', 'oauth2'),
      pairs('headers', 'Headers', 'X-Api-Key', '${secret:FILE}'),
      ...tls(),
    ],
    initial: { format: 'json' },
    example: '"format": "ndjson"',
  },
  postgres: {
    label: 'PostgreSQL',
    fields: [
      ...TOPICS,
      url('postgres://holdfast@db.example/plant'),
      ...secret('password', 'Password'),
      ...tls(),
      { path: 'table', label: 'Table', placeholder: 'readings', required },
      pairs('columns', 'Columns', 'celsius', '${payload.c}'),
      EACH,
      { path: 'newest_by', label: 'Newest row by', placeholder: 'time', hint: 'Optional, with a key. The row with the highest value in this column is kept.' },
    ],
    initial: { columns: { time: '${timestamp}', topic: '${topic}', payload: '${payload}' } },
    example: '"key": ["topic"], which keeps only the newest row of each topic',
  },
  influx: {
    label: 'InfluxDB',
    fields: [
      ...TOPICS,
      url('http://influx.example:8086'),
      { path: 'api', label: 'InfluxDB version', as: 'number', half, options: [['', '1, or 2 with a bucket'], '2', '3'] },
      { path: 'database', label: 'Database', half, required, when: (settings) => !hasBucket(settings) },
      { path: 'bucket', label: 'Bucket', half, required, when: hasBucket },
      { path: 'org', label: 'Organization', when: hasBucket },
      ...login('basic', 'bearer'),
      ...tls(),
      { path: 'measurement', label: 'Measurement', placeholder: 'temperature', required },
      pairs('tags', 'Tags', 'device', '${topic.2}'),
      pairs('fields', 'Fields', 'celsius', '${payload.c}'),
      EACH,
      { path: 'raw_line_breaks', label: 'Keep line breaks in fields (never for VictoriaMetrics)', as: 'flag' },
    ],
    initial: { api: 2, tags: { topic: '${topic}' }, fields: { value: '${payload}' } },
    example: '"time": "${payload.at}"',
  },
  kafka: {
    label: 'Kafka',
    fields: [
      ...TOPICS,
      { path: 'servers', label: 'Servers', as: 'lines', rows: 2, placeholder: 'k1.example:9092', required },
      { path: 'topic', label: 'Kafka topic', placeholder: 'iot.${topic.1}', required },
      { path: 'sasl.mechanism', label: 'Authentication', options: [['', 'None'], 'PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512'] },
      { path: 'sasl.user', label: 'User', required, when: hasSasl },
      ...secret('sasl.password', 'Password', hasSasl),
      pairs('headers', 'Headers', 'device', '${client_id}'),
      ...tls('Use TLS'),
    ],
    initial: { key: '${topic}' },
    example: '"compression": "lz4"',
  },
  mqtt: {
    label: 'MQTT bridge',
    fields: [
      { path: 'server', label: 'Server', placeholder: 'mqtts://hub.example:8883', required },
      { path: 'client_id', label: 'Client id on the remote broker', required },
      ...login('basic'),
      ...tls(),
      { path: 'tls_version_min', label: 'Lowest TLS version', half, when: isMqtts, options: [['', '1.2'], '1.3'] },
      { path: 'alpn', label: 'ALPN protocol', half, when: isMqtts },
      WHEN,
      WHEN_ERROR,
      { path: 'fallback_servers', label: 'Fallback brokers', as: 'lines', rows: 2, hint: 'Optional. One URL per line.' },
      { path: 'round_robin', label: 'Stay with a fallback broker until it fails', as: 'flag', when: (settings) => settings.fallback_servers },
      { path: 'mqtt_version', label: 'MQTT version', as: 'number', half, options: [['', '5.0'], ['4', '3.1.1'], ['3', '3.1']] },
      { path: 'packet_bytes_max', label: 'Largest outgoing packet', half, placeholder: '128KiB' },
      { path: 'try_private', label: 'Rely on the bridge bit for topics in both directions', as: 'flag', when: (settings) => settings.mqtt_version < 5 },
      { path: 'qos0', label: 'Outgoing QoS 0', half, options: [['', 'Queue'], ['connected', 'Only while connected'], ['skip', 'Skip']] },
      { path: 'retain', label: 'RETAIN flag', half, options: [['', 'Keep'], ['drop_outgoing', 'Clear if outgoing'], ['drop', 'Clear']] },
      { path: 'resend_retained', label: 'Exchange retained messages at each reconnect', as: 'flag' },
      { path: 'clean_start', label: 'Start a new remote session at each reconnect', as: 'flag' },
      { path: 'drop_backlog', label: 'Drop outgoing messages while disconnected', as: 'flag' },
      { path: 'literal_prefixes', label: 'Allow prefixes without a final slash', as: 'flag' },
      { path: 'notifications', label: 'Publish the connection state', options: [['', 'No'], ['local', 'Here'], ['both', 'On both brokers']] },
      { path: 'notification_topic', label: 'State topic', placeholder: '$SYS/broker/connection/ID/state', when: notifies },
    ],
    initial: { out: [{ filter: 'kelp/#', qos_max: 1 }], in: [] },
    example: '"in": [{"filter": "commands/#"}]',
  },
  republish: {
    label: 'Republish',
    fields: [
      ...TOPICS,
      { ...EACH, hint: 'Optional. Each element gives one message. It is ${item} in the topic, and item in the value.' },
      { path: 'publish.topic', label: 'Publish to', placeholder: 'house/${topic.2}/celsius', required },
      { path: 'publish.value', label: 'Value', placeholder: 'payload.temperature', hint: 'Optional. The result of this CEL expression is the new payload.' },
      { path: 'publish.qos', label: 'QoS', as: 'number', half, options: [['', 'Default (1)'], '0', '1', '2'] },
      { path: 'role', label: 'Role', half, hint: 'Optional. It limits the topics.' },
      { path: 'publish.retain', label: 'Retain the new messages', as: 'flag' },
    ],
    initial: {},
    example: '"start": "-7d", which applies a new integration to the last seven days',
  },
};

const LEVELS = { running: 'good', paused: 'plain', retrying: 'warn' };

/** An integration whose target refuses every message runs, but the health calls it failing. */
export function stateOf({ state, refusal }) {
  return refusal ? { level: 'warn', label: 'cannot deliver' } : { level: LEVELS[state] ?? 'bad', label: state.replace('_', ' ') };
}

/** The dead letters that wait for somebody, as properties of an `Amount`. */
export const owedLetters = ({ node, owed_dead_letters: owed }) => ({ value: owed, isMore: !node });
