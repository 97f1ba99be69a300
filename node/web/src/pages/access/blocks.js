/** Blocked client ids, users and addresses. */
import { useState } from 'preact/hooks';
import { now, path } from 'lib/api.js';
import { DAY, HOUR } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { route, setQuery } from 'lib/router.js';
import { useDebounced } from 'ui/controls.js';
import { Check, Confirm, Field, Form, sendConfirmed } from 'ui/forms.js';
import { Time } from 'ui/marks.js';
import { State } from 'ui/states.js';
import { List } from 'ui/table.js';
import { BlockMatches } from './block-matches.js';
import { WithPermissionTest } from './permission.js';

const KINDS = { client_id: 'Client id', user: 'User', address: 'Address', pattern: 'Pattern' };
const HINTS = { pattern: 'A regular expression for the whole client id, such as pump-.*', address: 'Such as 192.0.2.7 or 192.0.2.0/24' };
const DURATIONS = [
  [HOUR, '1 hour'],
  [DAY, '1 day'],
  [7 * DAY, '7 days'],
  ['', 'until it is removed'],
];

const target = ({ kind, value }) => path`access/blocks/${kind}/${value}`;
const nameOf = ({ kind, value }) => `${kind}/${value}`;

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
  // It is in the address, so that a refusal can link to the removal of its block.
  const asked = route.value.query.remove;
  const setAsked = (block) => setQuery({ remove: block && nameOf(block) });
  const [opened, setOpened] = useState(null);
  const toggle = (block) => () => setOpened(nameOf(block) === opened ? null : nameOf(block));
  const actions = (block) =>
    html`<button class="link" aria-expanded=${nameOf(block) === opened} onClick=${toggle(block)}>Matches</button>${' \u00b7 '}
      <button class="link" onClick=${() => setAsked(block)}>Unblock</button>`;
  const columns = [
    { title: 'Kind', width: 84, cell: ({ kind }) => KINDS[kind] },
    { title: 'Value', kind: 'mono head', cell: ({ value }) => value },
    { title: 'Reason', cell: ({ reason }) => reason },
    { title: 'Expires', width: 124, cell: ({ until }) => (until ? html`<${Time} at=${until} />` : 'never') },
    { title: 'Changed', width: 124, kind: 'soft', cell: ({ changed }) => html`<${Time} at=${changed} />` },
    { width: 144, kind: 'right', cell: actions },
  ];
  const question = (block) =>
    nameOf(block) === asked &&
    html`<${Confirm}
      action="Remove the block"
      onConfirm=${() => sendConfirmed('DELETE', target(block)).then(list.reload)}
      onClose=${setAsked}
    >
      The blocked clients can connect again.
    <//>`;
  const detail = (block) => question(block) || (nameOf(block) === opened && html`<${BlockMatches} ...${block} />`);
  return html`<${List} label="Blocks" list=${list} columns=${columns} keyOf=${target} detail=${detail} empty=${empty} />`;
}

export function BlockForm({ kind = 'client_id', value = '', onSaved, onCancel }) {
  const [typed, setTyped] = useState({ kind, value });
  const checked = useDebounced(typed);
  const follow = ({ target: field }) => setTyped((old) => ({ ...old, [field.name]: field.value }));
  async function save(values) {
    const until = values.duration ? new Date(now() + Number(values.duration)).toISOString() : null;
    await sendConfirmed('PUT', target(values), { until, reason: values.reason, discard_will: Boolean(values.discard_will) });
    onSaved();
  }
  return html`<${Form} kind="panel spaced" action="Block and disconnect" onSubmit=${save} onCancel=${onCancel}>
    <div class="fields">
      <${Field} label="Kind" name="kind" options=${Object.entries(KINDS)} initial=${kind} onInput=${follow} />
      <${Field} label="Value" name="value" class="mono" initial=${value} onInput=${follow} required />
      <${Field} label="Reason" name="reason" />
      <${Field} label="Duration" name="duration" options=${DURATIONS} initial=${DAY} />
    </div>
    ${HINTS[typed.kind] && html`<small>${HINTS[typed.kind]}</small>`}
    <div role="status"><${BlockMatches} ...${checked} /></div>
    <${Check} label="Discard the will messages of these clients" name="discard_will" />
  <//>`;
}
