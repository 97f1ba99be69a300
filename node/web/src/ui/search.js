/** Hits of the search in the header: clients, users and topics that begin with a text. */
import { get, may } from 'lib/api.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { link } from 'lib/router.js';
import { useDebounced } from './controls.js';
import { Loaded } from './states.js';

const limit = 5;

async function clients(prefix) {
  // A search inside the ids may end before the last session. That by their beginning is complete.
  const pages = await Promise.all([{ prefix }, { contains: prefix }].map((filter) => get('clients', { ...filter, limit })));
  const names = new Set(pages.flatMap(({ items }) => items.map((client) => client.client_id)));
  return [...names].slice(0, limit).map((name) => ({ kind: 'client', name, href: link('clients', name) }));
}

async function users(prefix) {
  if (!may('operator')) return [];
  const { items } = await get('access/users', { prefix, limit });
  return items.map(({ user, client_id }) => ({ kind: 'user', name: user, href: link('access', 'users', { user, client_id }) }));
}

async function topics(text) {
  const under = text.slice(0, text.lastIndexOf('/') + 1);
  const { items } = await get('topics', { under, prefix: text.slice(under.length), limit });
  return items.map(({ name }) => ({ kind: 'topic', name: under + name, href: link('topics', under + name) }));
}

export default function Hits({ text, onClose }) {
  const prefix = useDebounced(text);
  const hits = useLoad(async () => (await Promise.all([clients(prefix), users(prefix), topics(prefix)])).flat(), [prefix]);
  const hit = ({ kind, name, href }) =>
    html`<a key=${href} class="row" href=${href} data-row onClick=${onClose}>
      <code class="cut">${name}</code>
      <small class="end">${kind}</small>
    </a>`;
  function content(all) {
    const current = all.filter(({ name }) => name.includes(text));
    return current.length ? current.map(hit) : html`<p class="soft cut">Nothing was found for "${text}".</p>`;
  }
  return html`<div class="popup" tabindex="-1">
    <${Loaded} from=${hits} rows=${2}>${content}<//>
    <button hidden data-key="Escape" onClick=${onClose} />
  </div>`;
}
