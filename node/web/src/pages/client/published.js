/** The topics to which a client has published: from the log, and on request as they come. */
import { useState } from 'preact/hooks';
import { get, may, now } from 'lib/api.js';
import { timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';
import { ONCE, useLoad } from 'lib/load.js';
import { fromBase64, preview } from 'lib/payload.js';
import { link } from 'lib/router.js';
import { Age, AsOf } from 'ui/details.js';
import { Loaded } from 'ui/states.js';
import { Table } from 'ui/table.js';
import { useLiveMessages } from '../messages/live.js';

const TOPICS_SHOWN = 8;
/** The log is read forwards, so it is searched in ranges, the newest first. These are their starts, in seconds before now. */
const RANGES = [1, 4, 15, 60, 240, 900, 3600];
/** Seconds after which a search that has found a message looks for no further topics. */
const TOPICS_SECONDS = 60;
/** Pages after which a search ends unfinished. */
const PAGES_MAX = 200;
/** @type {import('ui/table.js').Column[]} */
const COLUMNS = [
  { title: 'Topic', kind: 'mono', cell: ({ topic }) => html`<a href=${link('topics', topic)} data-row>${topic}</a>` },
  { title: 'Payload', kind: 'mono cut', cell: ({ payload }) => preview(fromBase64(payload)) },
  { title: 'QoS', width: 50, kind: 'right', cell: ({ qos }) => qos },
  { title: 'Age', width: 100, kind: 'right soft', cell: ({ time }) => html`<${Age} at=${time} />` },
];

/**
 * @typedef {{topic?: string}} Message
 * @typedef {{messages: Message[], stoppedAt?: number}} Search `stoppedAt`: it is unfinished before this time.
 */

/**
 * The first message of each topic.
 * @param {Message[]} messages
 */
function onePerTopic(messages) {
  const topics = new Set();
  return messages.filter(({ topic }) => !topics.has(topic) && topics.add(topic)).slice(0, TOPICS_SHOWN);
}

/**
 * The newest message of the topics to which a client has published last.
 * @param {string} id
 * @returns {Promise<Search>}
 */
async function lastStored(id) {
  const began = now();
  /** @type {Message[]} */
  let messages = [];
  let pages = 0;
  // The first range has no end, because the clock of the node may be ahead.
  let end = 0;
  for (const seconds of RANGES) {
    const start = began - seconds * 1000;
    const range = { from: new Date(start).toISOString(), until: end ? new Date(end).toISOString() : '' };
    /** @type {Message[]} */
    let inRange = [];
    let cursor = '';
    do {
      /** @type {{items: Message[], next_cursor: string}} */
      const page = await get('messages', { client_id: id, ...range, cursor, limit: 1000 });
      inRange = onePerTopic([...page.items.reverse(), ...inRange]);
      cursor = page.next_cursor;
    } while (cursor && ++pages < PAGES_MAX);
    messages = onePerTopic([...messages, ...inRange]);
    if (cursor) return { messages, stoppedAt: end || began };
    if (messages.length === TOPICS_SHOWN || (messages.length && seconds >= TOPICS_SECONDS)) break;
    end = start;
  }
  return { messages };
}

/** @param {{id: string}} props */
export function Published({ id }) {
  const [isLive, setLive] = useState(false);
  const stored = useLoad(() => may('payloads') && lastStored(id), [], ONCE);
  const live = useLiveMessages(isLive ? { client_id: id } : null, false);
  /** @param {Search} search */
  function content({ messages, stoppedAt }) {
    const newest = onePerTopic([...(live.data ?? []).filter((item) => !('gap' in item)), ...messages]);
    const unfinished =
      stoppedAt &&
      html`<p class="soft">
        The log is too large to search here: messages before ${timeOfDay(stoppedAt, 8)} may be missing.${' '}
        <a href=${link('messages', '', { client_id: id, from: '-1h' })}>Search the last hour</a>
      </p>`;
    if (newest.length) return [html`<${Table} label="Published" columns=${COLUMNS} items=${newest} />`, unfinished];
    if (unfinished && !isLive) return unfinished;
    const text = isLive ? 'Waiting for the next message from this client.' : 'The log has no message from this client in the last hour. QoS 0 messages are not stored.';
    return html`<p class="soft">${live.error?.message ?? text}</p>`;
  }
  function toggle() {
    setLive(!isLive);
    stored.reload();
  }
  if (!may('payloads')) return null;
  return html`<section>
    <div class="actions">
      <h2>Recently published</h2>
      ${stored.loadedAt && !isLive && html`<${AsOf} time=${stored.loadedAt} reload=${stored.reload} />`}
      <button class="small end" onClick=${toggle}>${isLive ? 'Stop watching' : 'Watch live, including QoS 0'}</button>
    </div>
    <${Loaded} from=${stored} rows=${1}>${content}<//>
  </section>`;
}
