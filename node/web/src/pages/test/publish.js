/** The form with which the test client publishes. */
import { useState } from 'preact/hooks';
import { html } from 'lib/html.js';
import { cluster } from 'lib/live.js';
import { parseDuration } from 'lib/parse.js';
import { Choice, LITERAL } from 'ui/controls.js';
import { ActionError, Check, Field, submitted, useAction } from 'ui/forms.js';
import { Dot } from 'ui/marks.js';
import { isConnected, publish, settings } from './connection.js';

const PROPERTIES = [
  ['expiry', 'Expires after', 'never'],
  ['contentType', 'Content type', 'none'],
  ['responseTopic', 'Response topic', 'none'],
  ['pair', 'User property', 'name = value'],
];

function properties({ expiry, contentType, responseTopic, pair }) {
  const [name, value = ''] = pair?.split(/\s*=\s*(.*)/) ?? [];
  return {
    ...(expiry && { messageExpiryInterval: parseDuration(expiry) / 1000 }),
    ...(contentType && { contentType }),
    ...(responseTopic && { responseTopic }),
    ...(name && { userProperties: { [name]: value } }),
  };
}

function outcome(qos, ms, isVersion5) {
  if (!qos) return 'Sent. QoS 0 has no acknowledgement.';
  if (!isVersion5) return `Acknowledged after ${ms} ms. Before MQTT 5.0, an acknowledgement cannot report a refusal.`;
  const { fsync, nodes = [] } = cluster.value ?? {};
  const place = nodes.length > 1 ? 'a majority of the nodes' : 'the node';
  return `Acknowledged after ${ms} ms: ${fsync === 'always' ? 'synced' : 'stored'} on ${place}.`;
}

export function PublishForm() {
  const [qos, setQos] = useState(1);
  const [result, setResult] = useState(null);
  const { run, error } = useAction();
  const isVersion5 = (settings.value?.protocolVersion ?? 5) === 5;
  async function submit(values) {
    setResult(null);
    const ms = await publish(values.topic, values.payload, {
      qos,
      retain: Boolean(values.retain),
      properties: properties(values),
    });
    setResult(outcome(qos, ms, isVersion5));
  }
  const property = ([name, label, placeholder]) =>
    html`<label class="property row soft">${label}<input ...${LITERAL} name=${name} placeholder=${placeholder} /></label>`;
  return html`<form class="stack" onSubmit=${submitted((values) => run(() => submit(values)))}>
    <h2>Publish</h2>
    <${Field} label="Topic" name="topic" class="mono" placeholder="kelp/forest" required />
    <${Field} label="Payload" name="payload" rows="7" />
    <div class="row">
      <${Choice}
        label="QoS of the message"
        options=${[0, 1, 2].map((level) => [level, `QoS ${level}`])}
        value=${qos}
        onChange=${setQos}
      />
      <div class="end"><${Check} label="retain" name="retain" /></div>
    </div>
    ${isVersion5 && html`<details open><summary>Properties</summary>${PROPERTIES.map(property)}</details>`}
    <button class="primary" data-key="Ctrl Enter" disabled=${!isConnected.value}>Publish<kbd>Ctrl Enter</kbd></button>
    <${ActionError} error=${error} />
    <p class="small good" role="status">${result && html`<${Dot} level="good" /> ${result}`}</p>
  </form>`;
}
