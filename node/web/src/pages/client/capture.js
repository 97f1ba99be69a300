/** The packets of one client id, recorded on request. */
import { useEffect, useState } from 'preact/hooks';
import { get, may, path } from 'lib/api.js';
import { capital, count, timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { nodeName } from 'lib/nodes.js';
import { fromBase64, preview } from 'lib/payload.js';
import { send } from 'lib/send.js';
import { needs } from 'ui/controls.js';
import { ActionError, useAction } from 'ui/forms.js';
import { Table } from 'ui/table.js';

/**
 * @typedef {{packet_id: number | null, topics: string[], codes: string[], detail: string, payload?: string}} Packet
 * @typedef {{until: string, recording: boolean, items: Packet[], full_nodes: number[], missing_nodes: number[]}} Recording
 */

const SECONDS = 300;
const POLL_MS = 2000;
const PACKETS_SHOWN = 50;

/** @param {Packet} packet */
function content({ packet_id: id, topics, codes, detail, payload }) {
  const parts = [id && `id=${id}`, ...topics, ...codes, detail, payload && preview(fromBase64(payload))];
  return parts.filter(Boolean).map((part) => html`<bdi>${part}</bdi>${' '}`);
}

/** @type {import('ui/table.js').Column[]} */
const COLUMNS = [
  { title: 'Time', width: 120, kind: 'soft', cell: ({ time }) => timeOfDay(time, 12) },
  { title: 'Connection', width: 200, kind: 'soft optional', cell: ({ address, node }) => `${address}, ${nodeName(node)}` },
  { title: 'Packet', width: 140, cell: ({ direction, kind }) => `${direction} ${kind}` },
  { title: 'Content', kind: 'mono', cell: content },
];

/** @param {Recording} recording */
function Packets({ until, recording, items, full_nodes: full, missing_nodes: missing }) {
  const [shown, setShown] = useState(PACKETS_SHOWN);
  const state = recording ? `Recording until ${timeOfDay(until, 8)}` : 'The capture has ended';
  return html`
    <p class="soft">${state}: ${count(items.length, 'packet')}, newest first.</p>
    ${full.map((node) => html`<p class="warn">${capital(nodeName(node))} has reached the size limit, and records no more.</p>`)}
    ${missing.map((node) => html`<p class="warn">${capital(nodeName(node))} does not respond, or does not have this capture.</p>`)}
    ${items.length > 0 && html`<${Table} label="Packets" columns=${COLUMNS} items=${items.slice(-shown).toReversed()} />`}
    ${items.length > shown && html`<button class="link small" onClick=${() => setShown(shown * 4)}>Show older packets</button>`}
  `;
}

/** @param {{id: string}} props */
export function Capture({ id }) {
  const target = path`clients/${id}/capture`;
  const { data, error, reload } = useLoad(() => may('operator') && get(target), []);
  /** @type {{run: (action: () => Promise<void>) => Promise<void>, error?: Error}} */
  const action = useAction();
  const isRecording = Boolean(data?.recording);
  useEffect(() => {
    const timer = isRecording ? setTimeout(reload, POLL_MS) : undefined;
    return () => clearTimeout(timer);
  }, [data]);
  const toggle = () => (isRecording ? send('DELETE', target) : send('POST', target, { seconds: SECONDS })).then(reload);
  return html`<section>
    <div class="row">
      <h2>Packets</h2>
      <button class="small end" ...${needs('operator')} onClick=${() => action.run(toggle)}>
        ${isRecording ? 'Stop capture' : 'Capture for 5 min'}
      </button>
    </div>
    <${ActionError} error=${action.error} />
    ${error && !data && html`<p class="warn">The capture could not be read: ${error.message}.</p>`}
    ${data?.from
      ? html`<${Packets} ...${data} />`
      : html`<p class="soft">A capture records the packets of this client id on all nodes, including its next connections.</p>`}
  </section>`;
}
