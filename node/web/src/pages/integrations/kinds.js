/** The kinds and the states of integrations. */

const TOPICS = {
  name: 'topics',
  label: 'Topic filters',
  isList: true,
  rows: 2,
  placeholder: 'kelp/#',
  hint: 'One on each line.',
};

/** For each kind the settings that have fields of their own, further ones to begin with, and an example of more. */
export const KINDS = {
  http: {
    label: 'HTTP',
    fields: [TOPICS, { name: 'url', label: 'URL', placeholder: 'https://erp.example/hooks/${topic.2}', required: true }],
    further: { format: 'json', batch: { messages_max: 1 } },
    example: '"auth": {"kind": "bearer", "token_file": "erp"}',
  },
  kafka: {
    label: 'Kafka',
    fields: [
      TOPICS,
      { name: 'servers', label: 'Servers', isList: true, rows: 2, placeholder: 'k1.example:9092', required: true },
      { name: 'topic', label: 'Kafka topic', placeholder: 'iot.${topic.1}', required: true },
    ],
    further: { key: '${topic}', compression: 'none' },
    example: '"sasl": {"mechanism": "SCRAM-SHA-512", "user": "hf", "password_file": "kafka"}',
  },
  mqtt: {
    label: 'MQTT bridge',
    fields: [
      { name: 'server', label: 'Server', placeholder: 'mqtts://hub.example:8883', required: true },
      { name: 'client_id', label: 'Client id there', required: true },
    ],
    further: { out: [{ filter: 'kelp/#', qos_max: 1 }], in: [] },
    example: '"auth": {"kind": "basic", "user": "site7", "password_file": "hub"}',
  },
};

const LEVELS = { running: 'good', paused: 'plain', retrying: 'warn' };

export const stateOf = ({ state }) => ({ level: LEVELS[state] ?? 'bad', label: state.replace('_', ' ') });
