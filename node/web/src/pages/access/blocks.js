/** Blocked client ids, users and addresses. */
import { useState } from 'preact/hooks';
import { now, path } from 'lib/api.js';
import { DAY, HOUR } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { Check, Confirm, Field, Form, sendConfirmed } from 'ui/forms.js';
import { Time } from 'ui/marks.js';
import { State } from 'ui/states.js';
import { List } from 'ui/table.js';
import { WithPermissionTest } from './permission.js';

const KINDS = { client_id: 'Client id', user: 'User', address: 'Address', pattern: 'Pattern' };
const DURATIONS = [
  [HOUR, '1 hour'],
  [DAY, '1 day'],
  [7 * DAY, '7 days'],
  ['', 'until it is removed'],
];

const target = ({ kind, value }) => path`access/blocks/${kind}/${value}`;

export function Blocks() {
  const list = useList('access/blocks');
  const [isAdding, setAdding] = useState(false);
  function saved() {
    setAdding(false);
    list.reload();
  }
  return html`<${WithPermissionTest}>
    <div class="toolbar">
      <p class="soft">A blocked client is refused on every node, even with the correct password.</p>
      <button class="primary end" onClick=${() => setAdding(true)}>New block</button>
    </div>
    ${isAdding && html`<${BlockForm} onSaved=${saved} onCancel=${() => setAdding(false)} />`}
    <${BlockList}
      list=${list}
      empty=${html`<${State} title="There are no blocks" text="You can block a client id, a user, an address or a network." />`}
    />
  <//>`;
}

export function BlockList({ list, empty }) {
  const [asked, setAsked] = useState(null);
  const columns = [
    { title: 'Kind', width: 100, cell: ({ kind }) => KINDS[kind] },
    { title: 'Value', kind: 'mono essential', cell: ({ value }) => value },
    { title: 'Reason', cell: ({ reason }) => reason },
    { title: 'Expires', width: 160, cell: ({ until }) => (until ? html`<${Time} at=${until} />` : 'never') },
    { title: 'Changed', width: 130, kind: 'soft', cell: ({ changed }) => html`<${Time} at=${changed} />` },
    { width: 72, kind: 'right', cell: (block) => html`<button class="link" onClick=${() => setAsked(block)}>Unblock</button>` },
  ];
  const question = (block) =>
    block === asked &&
    html`<${Confirm}
      action="Remove the block"
      onConfirm=${() => sendConfirmed('DELETE', target(block)).then(list.reload)}
      onClose=${setAsked}
    >
      The blocked clients can connect again.
    <//>`;
  return html`<${List} label="Blocks" list=${list} columns=${columns} keyOf=${target} detail=${question} empty=${empty} />`;
}

export function BlockForm({ kind, value, onSaved, onCancel }) {
  async function save(values) {
    const until = values.duration ? new Date(now() + Number(values.duration)).toISOString() : null;
    await sendConfirmed('PUT', target(values), { until, reason: values.reason, discard_will: Boolean(values.discard_will) });
    onSaved();
  }
  return html`<${Form} kind="panel spaced" action="Block and disconnect" onSubmit=${save} onCancel=${onCancel}>
    <div class="fields">
      <${Field} label="Kind" name="kind" options=${Object.entries(KINDS)} initial=${kind} />
      <${Field} label="Value" name="value" class="mono" initial=${value} required />
      <${Field} label="Reason" name="reason" />
      <${Field} label="Duration" name="duration" options=${DURATIONS} initial=${DAY} />
    </div>
    <${Check} label="Discard the will messages of these clients" name="discard_will" />
  <//>`;
}
