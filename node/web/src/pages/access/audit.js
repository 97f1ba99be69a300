/** Who changed what, and when? */
import { get, may } from 'lib/api.js';
import { count } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { useLoad } from 'lib/load.js';
import { Time } from 'ui/marks.js';
import { Loaded, State } from 'ui/states.js';
import { List } from 'ui/table.js';
import { WithPermissionTest } from './permission.js';

const NOUNS = { credential: 'user', admin: 'administrator', certificate: 'certificate rule' };
/** Words for the records that are actions, and no changes of a document. */
const ACTIONS = {
  group_reset: ({ name }) => `reset the consumer group ${name}`,
  group_release: ({ name }) => `released the consumer group ${name}`,
  group_remove: ({ name }) => `removed the consumer group ${name}`,
  subscribe: ({ name, client_id: id }) => `subscribed ${id} to ${name}`,
  unsubscribe: ({ name, client_id: id }) => `unsubscribed ${id} from ${name}`,
  disconnect: ({ name }) => `disconnected ${name}`,
  capture: ({ name }) => `started a packet capture of ${name}`,
  capture_stop: ({ name }) => `stopped the packet capture of ${name}`,
  forget: ({ name }) => `removed the session of ${name}`,
  publish: ({ name }) => `published to ${name}`,
  cancel_delayed: ({ name }) => `cancelled delayed messages: ${name}`,
  login: ({ name }) => `single sign-on of ${name}`,
};

function describe({ changes: [change, ...others] }) {
  if (!change) return '';
  const { kind, name, client_id: id, before, after } = change;
  const verb = after ? (before ? 'changed' : 'added') : before ? 'removed' : 'called';
  const text = ACTIONS[kind]?.(change) ?? `${verb} ${NOUNS[kind] ?? kind} ${name}${id ? ` for client id ${id}` : ''}`;
  return others.length ? `${text}, and ${count(others.length, 'other change')}` : text;
}

const author = (record) => html`<b>${record.author || 'local user'}</b>`;

const COLUMNS = [
  { title: 'Time', width: 130, kind: 'soft', cell: ({ time }) => html`<${Time} at=${time} />` },
  { title: 'Author', width: 150, kind: 'essential', cell: author },
  { title: 'Address', width: 170, kind: 'mono soft', cell: ({ address }) => address },
  { title: 'Change', cell: describe },
];

export function Audit() {
  const empty = html`<${State}
    title="The audit log is empty"
    text="Every change to users, roles and blocks is listed here with its author."
  />`;
  return html`<${WithPermissionTest}><${List} label="Audit log" list=${useList('audit')} columns=${COLUMNS} empty=${empty} /><//>`;
}

/** The last three changes, for an admin. It loads again when `changed` changes. */
export function RecentChanges({ changed }) {
  const answer = useLoad(() => may('admin') && get('audit', { limit: 3 }), [changed]);
  const line = (record) =>
    html`<li class="change">
      <span class="soft"><${Time} at=${record.time} /></span>
      <p>${author(record)} ${describe(record)}</p>
    </li>`;
  if (!may('admin') || answer.data?.items.length === 0) return null;
  return html`<section>
    <h2>Recent changes</h2>
    <${Loaded} from=${answer} rows=${3}>${({ items }) => html`<ul class="lines">${items.map(line)}</ul>`}<//>
  </section>`;
}
