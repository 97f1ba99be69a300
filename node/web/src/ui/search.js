/** Hits of the search in the header: clients, users and topics that contain a text. */
import { get, may } from 'lib/api.js';
import { html } from 'lib/html.js';
import { getFirst } from 'lib/list.js';
import { useLoad } from 'lib/load.js';
import { link } from 'lib/router.js';
import { useDebounced } from './controls.js';
import { Loaded } from './states.js';

const limit = 5;

/** Pages of a list that one search reads. It runs while the user types. */
const PAGES_MAX = 10;

/** The items of a list as hits. A search inside the names may end before the last one. That by their beginning is complete. */
async function find(target, text, toHit) {
  const filters = [{ prefix: text }, { contains: text }];
  const pages = await Promise.all(filters.map((filter) => getFirst(target, { ...filter, limit }, PAGES_MAX)));
  return { hits: pages.flatMap(({ items }) => items.map(toHit)), hasMore: pages.some((page) => page.next_cursor) };
}

const distinct = ({ hits }) => [...new Map(hits.map((hit) => [hit.href, hit])).values()].slice(0, limit);

const clients = (text) => find('clients', text, ({ client_id: name }) => ({ kind: 'client', name, href: link('clients', name) }));

function users(text) {
  const toHit = ({ user, client_id }) => ({ kind: 'user', name: user ?? client_id, href: link('access', 'users', { user, client_id }) });
  return may('operator') ? find('access/users', text, toHit) : { hits: [] };
}

async function topics(text) {
  const under = text.slice(0, text.lastIndexOf('/') + 1);
  const filters = [{ under, prefix: text.slice(under.length) }, { contains: text }];
  const [levels, whole] = await Promise.all(filters.map((filter) => get('topics', { ...filter, limit })));
  const names = levels.items.map(({ name }) => under + name);
  // A level stands for the topics below it.
  const others = whole.items.map(({ name }) => name).filter((name) => !name.startsWith(text));
  const hits = [...names, ...others].map((name) => ({ kind: 'topic', name, href: link('topics', name) }));
  return { hits, hasMore: whole.lacks_retained };
}

const KINDS = [clients, users, topics];

export default function Hits({ text, onClose }) {
  const prefix = useDebounced(text);
  const results = useLoad(() => Promise.all(KINDS.map((search) => search(prefix))), [prefix]);
  const hit = ({ kind, name, href }) =>
    html`<a key=${href} class="row" href=${href} data-row onClick=${onClose}>
      <code class="whole">${name}</code>
      <small class="end">${kind}</small>
    </a>`;
  function content(all) {
    const current = all.flatMap(distinct).filter(({ name }) => name.includes(text));
    if (current.length) return current.map(hit);
    if (!all.some(({ hasMore }) => hasMore)) return html`<p class="soft whole">Nothing was found for "${text}".</p>`;
    return html`<p class="soft">There are too many names to search here.</p>
      <a class="row" href=${link('clients', '', { contains: text })} data-row onClick=${onClose}>Search all clients</a>`;
  }
  return html`<div class="popup" tabindex="-1">
    <${Loaded} from=${results} rows=${2}>${content}<//>
    <button hidden data-key="Escape" onClick=${onClose} />
  </div>`;
}
