/** The form that connects the test client. */
import { useState } from 'preact/hooks';
import { identity } from 'lib/api.js';
import { html } from 'lib/html.js';
import { parseDuration } from 'lib/parse.js';
import { Check, Field, Form } from 'ui/forms.js';
import { connect, settings } from './connection.js';

export const VERSIONS = new Map([
  [5, 'MQTT 5.0'],
  [4, 'MQTT 3.1.1'],
  [3, 'MQTT 3.1'],
]);
/** Browsers run the timers of a hidden tab only once a minute. */
const KEEP_ALIVE_SECONDS = 180;

function seconds(text, most, label) {
  const value = parseDuration(text) / 1000;
  if (value > most) throw new Error(`${label} must be at most ${most} s`);
  return value;
}

/** Options of MQTT.js from the fields. */
function options(values) {
  const version = Number(values.version);
  const will = {
    topic: values.will_topic,
    payload: values.will_payload,
    qos: Number(values.will_qos),
    retain: Boolean(values.will_retain),
  };
  return {
    clientId: values.client_id,
    username: values.user || (values.secret ? '' : undefined),
    password: values.secret || undefined,
    protocolVersion: version,
    protocolId: version === 3 ? 'MQIsdp' : 'MQTT',
    clean: Boolean(values.clean),
    keepalive: seconds(values.keep_alive, 0xffff, 'Keep alive'),
    ...(version === 5 && { properties: { sessionExpiryInterval: seconds(values.expiry, 0xffffffff, 'Session expiry') } }),
    ...(will.topic && { will }),
  };
}

export function ConnectForm({ onConnected, onCancel }) {
  const [ownId] = useState(() =>
    ['console', identity.value.name, Math.random().toString(36).slice(2, 6)].filter(Boolean).join('-'),
  );
  const {
    clientId = ownId,
    username,
    protocolVersion = 5,
    clean = true,
    keepalive = KEEP_ALIVE_SECONDS,
    properties,
    will,
  } = settings.value ?? {};
  const [version, setVersion] = useState(protocolVersion);
  return html`<${Form}
    kind="panel spaced"
    action="Connect"
    onSubmit=${(values) => connect(options(values)).then(onConnected)}
    onCancel=${onCancel}
  >
    <div class="fields">
      <${Field} label="Client id" name="client_id" initial=${clientId} required />
      <${Field} label="MQTT user" name="user" initial=${username} />
      <${Field} label="Password, not stored" name="secret" type="password" autocomplete="new-password" />
      <${Field}
        label="Version"
        name="version"
        options=${[...VERSIONS]}
        value=${version}
        onInput=${({ target }) => setVersion(Number(target.value))}
      />
      <${Field} label="Keep alive" name="keep_alive" initial="${keepalive} s" />
      <${Field}
        label="Session expiry"
        name="expiry"
        initial="${properties?.sessionExpiryInterval ?? 0} s"
        disabled=${version < 5}
      />
      <${Check} label="Clean start" name="clean" initial=${clean} />
    </div>
    <details>
      <summary>Will</summary>
      <div class="fields">
        <${Field} label="Will topic" name="will_topic" class="mono" initial=${will?.topic} />
        <${Field} label="Will payload" name="will_payload" data-verbatim class="mono" initial=${will?.payload} />
        <${Field} label="Will QoS" name="will_qos" options=${[0, 1, 2]} initial=${will?.qos} />
        <${Check} label="Retain the will" name="will_retain" initial=${will?.retain} />
      </div>
    </details>
  <//>`;
}
