/** The messages to $delayed/SECONDS/TOPIC that wait. */
import { useState } from 'preact/hooks';
import { bytes, moment } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { fromBase64, preview } from 'lib/payload.js';
import { send } from 'lib/send.js';
import { Filter, needs } from 'ui/controls.js';
import { Confirm } from 'ui/forms.js';
import { Allowed, State } from 'ui/states.js';
import { List, NoMatch } from 'ui/table.js';
import { Title } from 'ui/title.js';

/** @typedef {{id: string, topic: string}} Message */

/** @type {import('ui/table.js').Column[]} */
const COLUMNS = [
  { title: 'Topic', kind: 'mono', cell: (message) => message.topic },
  { title: 'Due', width: 170, cell: (message) => moment(message.due, 8) },
  { title: 'Publisher', kind: 'mono', cell: (message) => message.client_id ?? html`<span class="soft">admin API</span>` },
  { title: 'Payload', kind: 'mono', cell: (message) => preview(fromBase64(message.payload)) },
  { title: 'Size', width: 90, kind: 'right', cell: (message) => bytes(message.payload_bytes) },
  { title: 'QoS', width: 110, kind: 'right', cell: (message) => `${message.qos}${message.retain ? ', retained' : ''}` },
];

/** @param {Message} message */
const idOf = (message) => message.id;

/** @param {Message} message */
async function cancel(message) {
  const { cancelled } = await send('POST', 'delayed/cancel', { ids: [message.id] });
  if (!cancelled.length) throw new Error('the message has already been published');
}

/** @param {{filter?: string}} props */
function Waiting({ filter }) {
  const list = useList('delayed', { filter });
  const [asked, setAsked] = useState('');
  /** @param {Message} message */
  const button = (message) => html`<button class="link" ...${needs('operator')} onClick=${() => setAsked(message.id)}>Discard</button>`;
  /** @param {Message} message */
  const question = (message) =>
    message.id === asked &&
    html`<${Confirm} action="Discard the message" onConfirm=${() => cancel(message).then(list.reload)} onClose=${() => setAsked('')}>
      It will never be published to ${message.topic}.
    <//>`;
  const empty = filter
    ? html`<${NoMatch} title="No delayed message matches ${filter}" names=${['filter']} />`
    : html`<${State} title="No message is waiting" text="A message to $delayed/60/lamp reaches lamp a minute later." />`;
  const columns = [...COLUMNS, { width: 80, kind: 'right', cell: button }];
  return html`
    <div class="toolbar">
      <${Filter} name="filter" label="Topic filter" class="long mono" data-key="f" />
    </div>
    <${List} label="Delayed messages" list=${list} columns=${columns} keyOf=${idOf} detail=${question} empty=${empty} />
  `;
}

/** @param {{query: {filter?: string}}} props */
export default function Delayed({ query }) {
  return html`
    <div class="title"><${Title}>Delayed messages<//></div>
    <${Allowed} least="payloads"><${Waiting} filter=${query.filter} /><//>
  `;
}
