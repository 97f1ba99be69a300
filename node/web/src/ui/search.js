/** Hits of the search in the header: clients, users and topics that contain a text. */
import { get, may } from 'lib/api.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { link } from 'lib/router.js';
import { useDebounced } from './controls.js';
import { Loaded } from './states.js';

const limit = 5;

/** The items of a list. A search inside the names may end before the last one. That by their beginning is complete. */
async function find(target, text) {
  const pages = await Promise.all([{ prefix: text }, { contains: text }].map((filter) => get(target, { ...filter, limit })));
  return pages.flatMap(({ items }) => items);
}

const distinct = (hits) => [...new Map(hits.map((hit) => [hit.href, hit])).values()].slice(0, limit);

async function clients(text) {
  return (await find('clients', text)).map(({ client_id: name }) => ({ kind: 'client', name, href: link('clients', name) }));
}

async function users(text) {
  const items = may('operator') ? await find('access/users', text) : [];
  return items.map(({ user, client_id }) => ({
    kind: 'user',
    name: user ?? client_id,
    href: link('access', 'users', { user, client_id }),
  }));
}

async function topics(text) {
  const under = text.slice(0, text.lastIndexOf('/') + 1);
  const filters = [{ under, prefix: text.slice(under.length) }, { contains: text }];
  const [levels, whole] = await Promise.all(filters.map((filter) => get('topics', { ...filter, limit })));
  const names = levels.items.map(({ name }) => under + name);
  // A level stands for the topics below it.
  const others = whole.items.map(({ name }) => name).filter((name) => !name.startsWith(text));
  return [...names, ...others].map((name) => ({ kind: 'topic', name, href: link('topics', name) }));
}

const KINDS = [clients, users, topics];

export default function Hits({ text, onClose }) {
  const prefix = useDebounced(text);
  const hits = useLoad(async () => (await Promise.all(KINDS.map((search) => search(prefix)))).flatMap(distinct), [prefix]);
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
