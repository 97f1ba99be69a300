/** Do publish and subscribe work? An MQTT client in the page, with an MQTT user of its own. */
import { useMemo, useState } from 'preact/hooks';
import { mosquittoArguments, shellWord } from 'lib/addresses.js';
import { number, timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';
import { cluster } from 'lib/live.js';
import { nodeName } from 'lib/nodes.js';
import { Choice } from 'ui/controls.js';
import { ActionError, Field, submitted, useAction } from 'ui/forms.js';
import { Badge, Time } from 'ui/marks.js';
import { Notice, State } from 'ui/states.js';
import { Title } from 'ui/title.js';
import {
  closeReason,
  disconnect,
  isConnected,
  messages,
  settings,
  subscribe,
  subscriptions,
  unsubscribe,
} from './test/connection.js';
import { PublishForm } from './test/publish.js';
import { ConnectForm, VERSIONS } from './test/settings.js';

export default function TestClient() {
  const [hasSettings, showSettings] = useState(false);
  const hide = () => showSettings(false);
  const { clientId, username, protocolVersion } = settings.value ?? {};
  const way = `${VERSIONS.get(protocolVersion)} over WebSocket to ${nodeName(cluster.value?.node_id)}`;
  return html`
    <div class="title">
      <${Title}>Test client<//>
      ${isConnected.value
        ? html`
            <${Badge} level="good">connected<//>
            <p class="soft">as <b class="ink">${clientId}</b>, ${username && `user ${username}, `}${way}</p>
            <div class="end actions">
              <button aria-expanded=${hasSettings} onClick=${() => showSettings(!hasSettings)}>Settings</button>
              <button onClick=${disconnect}>Disconnect</button>
            </div>
          `
        : html`
            <${Badge} level="plain">not connected<//>
            <p class="soft">The test client has the permissions of its MQTT user, not those of your login.</p>
          `}
    </div>
    ${closeReason.value && html`<${Notice} level="warn" role="alert" title="The connection was closed.">${closeReason.value}.<//>`}
    ${(hasSettings || !isConnected.value) && html`<${ConnectForm} onConnected=${hide} onCancel=${isConnected.value && hide} />`}
    <div class="columns test"><div><${Subscriptions} /><${ShellLine} /></div><${Traffic} /><${PublishForm} /></div>
  `;
}

function Subscriptions() {
  const [qos, setQos] = useState(1);
  const { run, error } = useAction();
  const isOff = !isConnected.value;
  const entry = ({ filter, qos: granted, received }) =>
    html`<li key=${filter}>
      <code>${filter}</code>
      <div class="row small soft">
        <span>QoS ${granted}</span>
        <span>${number(received)} received</span>
        <button class="link end" disabled=${isOff} onClick=${() => run(() => unsubscribe(filter))}>Remove</button>
      </div>
    </li>`;
  return html`
    <h2>Subscriptions</h2>
    <ul class="lines subscribed">${subscriptions.value.map(entry)}</ul>
    <form class="stack" onSubmit=${submitted(({ filter }, form) => run(() => subscribe(filter, qos).then(() => form.reset())))}>
      <${Field} label="Topic filter" name="filter" class="mono" placeholder="kelp/#" data-key="f" required />
      <div class="row">
        <small>QoS</small>
        <${Choice} label="QoS of the subscription" options=${[0, 1, 2]} value=${qos} onChange=${setQos} />
        <button class="end" disabled=${isOff}>Subscribe</button>
      </div>
      <${ActionError} error=${error} />
    </form>
  `;
}

function ShellLine() {
  const { username, protocolVersion = 5 } = settings.value ?? {};
  const { filter = 'kelp/#', qos = 1 } = subscriptions.value[0] ?? {};
  const login = username ? ` -u ${shellWord(username)} -P PASSWORD` : '';
  const parts = [
    'mosquitto_sub',
    mosquittoArguments(),
    `-V ${{ 3: 31, 4: 311, 5: 5 }[protocolVersion]}${login}`,
    `-t ${shellWord(filter)} -q ${qos}`,
  ];
  return html`<section><h2>The same in a shell</h2><pre>${parts.join(' \\\n  ')}</pre></section>`;
}

function Message({ message: { topic, text, time, note, isSent } }) {
  // A message never changes, so it is drawn once.
  return useMemo(
    () => html`<li class=${isSent ? 'sent' : ''}>
      <div class="row">
        ${isSent && html`<b class="small fixed">sent</b>`}
        <b class="mono whole">${topic}</b>
        <small>${note}</small>
        <small class="end"><${Time} at=${time}>${timeOfDay(time, 12)}<//></small>
      </div>
      <code class="soft">${text}</code>
    </li>`,
    [],
  );
}

function Traffic() {
  return html`<div>
    <div class="row">
      <h2>Messages</h2>
      <small class="end">newest first</small>
      <button class="small" onClick=${() => (messages.value = [])}>Clear</button>
    </div>
    ${messages.value.length
      ? html`<ul class="traffic" tabindex="0" aria-label="Messages">
          ${messages.value.map((one) => html`<${Message} key=${one.number} message=${one} />`)}
        </ul>`
      : html`<${State} title="No messages yet" text="Subscribe to a topic filter, and publish to a topic that it matches." />`}
  </div>`;
}
