/** The topics to which a client has published: from the log, and on request as they come. */
import { useState } from 'preact/hooks';
import { get, may } from 'lib/api.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { fromBase64, preview } from 'lib/payload.js';
import { link } from 'lib/router.js';
import { Age } from 'ui/details.js';
import { Loaded } from 'ui/states.js';
import { Table } from 'ui/table.js';
import { useLiveMessages } from '../messages/live.js';

const TOPICS_SHOWN = 8;
/** @type {import('ui/table.js').Column[]} */
const COLUMNS = [
  { title: 'Topic', kind: 'mono', cell: ({ topic }) => html`<a href=${link('topics', topic)} data-row>${topic}</a>` },
  { title: 'Payload', kind: 'mono essential', cell: ({ payload }) => preview(fromBase64(payload)) },
  { title: 'QoS', width: 50, kind: 'right', cell: ({ qos }) => qos },
  { title: 'Age', width: 100, kind: 'right soft secondary', cell: ({ time }) => html`<${Age} at=${time} />` },
];

/**
 * The log is read forwards, so the newest messages are found in the shortest range that has some.
 * @param {string} id
 */
async function lastStored(id) {
  for (const from of ['-1m', '-10m', '-1h']) {
    const { items } = await get('messages', { client_id: id, from, limit: 200 });
    if (items.length) return items.reverse();
  }
  return [];
}

/** @param {{id: string}} props */
export function Published({ id }) {
  const [isLive, setLive] = useState(false);
  const stored = useLoad(() => may('payloads') && lastStored(id), []);
  const live = useLiveMessages(isLive ? { client_id: id } : null, false);
  /** @param {{topic?: string}[]} messages */
  function content(messages) {
    /** @type {{topic?: string}[]} */
    const all = [...(live.data ?? []), ...messages];
    const newest = all.filter(({ topic }, at) => all.findIndex((other) => other.topic === topic) === at);
    if (newest.length) return html`<${Table} label="Published" columns=${COLUMNS} items=${newest.slice(0, TOPICS_SHOWN)} />`;
    const text = isLive ? 'Waiting for the next message from this client.' : 'The log has no message from this client in the last hour. QoS 0 messages are not stored.';
    return html`<p class="soft">${live.error?.message ?? text}</p>`;
  }
  if (!may('payloads')) return null;
  return html`<section>
    <div class="row">
      <h2>Recently published</h2>
      <button class="small end" onClick=${() => setLive(!isLive)}>${isLive ? 'Stop watching' : 'Watch live, including QoS 0'}</button>
    </div>
    <${Loaded} from=${stored} rows=${1}>${content}<//>
  </section>`;
}
