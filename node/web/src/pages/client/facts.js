/** The side column of one client: session, connection and events. */
import { useState } from 'preact/hooks';
import { bytes, duration, moment, number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { isSilent } from 'lib/nodes.js';
import { link } from 'lib/router.js';
import { Age, Facts, MissingNodes } from 'ui/details.js';
import { Dot, Meter, NodeName, Time } from 'ui/marks.js';
import { Loaded } from 'ui/states.js';

const TRANSPORTS = { mqtt: 'TCP', mqtts: 'TLS', ws: 'WebSocket', wss: 'WebSocket, TLS' };
const EVENTS_SHOWN = 4;

/** A value, and its maximum if that is known. */
function ofMaximum(value, maximum, format = number) {
  if (!maximum) return format(value);
  return html`${format(value)} of ${format(maximum)}${value / maximum >= 0.1 && html`<${Meter} share=${value / maximum} />`}`;
}

export function ClientFacts({ client, rates: progress }) {
  const { user, address, node, since, will_topic: will, session_expiry_seconds: expiry } = client;
  const connection = client.connection ?? {};
  const limit = ([name, rates]) => [
    `Limit ${name.replaceAll('_', ' ')}`,
    connection.limited_by.includes(name) ? html`<span class="warn">${rates.join(', ')}, reached</span>` : rates.join(', '),
  ];
  const oldest = progress?.oldest_waiting_seconds;
  // Only its node knows the figures of a session that ends with its connection.
  const unknown = expiry === 0 && isSilent(node) && 'unknown';
  const session = [
    ['In flight', unknown || ofMaximum(client.inflight, connection.inflight_max)],
    ['Oldest waiting', oldest ? duration(oldest * 1000) : null],
    ['Subscriptions', unknown || ofMaximum(client.subscriptions, connection.subscriptions_max)],
    ['Session expiry', expiry === null ? 'never' : expiry ? duration(expiry * 1000) : 'on disconnect'],
    ['Will', will ? html`<code>${will}</code>` : html`<span class="soft">none</span>`],
  ];
  const facts = [
    ['Node', node && html`<${NodeName} id=${node} />`],
    [node ? 'Since' : 'Disconnected', html`<${Time} at=${since} />, <${Age} at=${since} />`],
    ['Address', address && html`<code>${address}</code>`],
    ['User', user && html`<a href=${link('access', 'users', { user })}>${user}</a>`],
    ['Protocol', [`MQTT ${client.protocol}`, TRANSPORTS[connection.transport]].filter(Boolean).join(', ')],
    ['Keep alive', client.keep_alive_seconds ? `${client.keep_alive_seconds} s` : 'none'],
    ['Receive maximum', number(connection.receive_maximum)],
    ['Send buffer', ofMaximum(connection.outgoing_bytes, connection.outgoing_bytes_max, bytes)],
    ...Object.entries(connection.limits ?? {}).map(limit),
  ];
  return html`
    <section><h2>Session</h2><${Facts} apart facts=${session} /></section>
    <section><h2>${node ? 'Connection' : 'Last connection'}</h2><${Facts} apart facts=${facts} /></section>
  `;
}

export function ClientEvents({ events }) {
  const [shown, setShown] = useState(EVENTS_SHOWN);
  const entry = ({ level, detail, time }) =>
    html`<li class="entry small">
      <${Dot} level=${level} />
      <p>${detail.replace(/\.$/, '')}<small><${Time} at=${time}>${moment(time, 8).replace('today ', '')}<//></small></p>
    </li>`;
  const content = ({ items, missing_nodes: missing }) => html`
    <${MissingNodes} nodes=${missing} />
    ${items.length
      ? html`<ul class="lines">${items.slice(0, shown).map(entry)}</ul>`
      : html`<p class="soft">No events are recorded.</p>`}
    ${items.length > shown &&
      html`<button class="link small" onClick=${() => setShown(Infinity)}>Show all ${items.length}</button>`}
  `;
  return html`<section><h2>Events</h2><${Loaded} from=${events} rows=${3}>${content}<//></section>`;
}
