/** The address after the `#`. It holds the filters too, so a copied link shows the same. */
import { signal } from '@preact/signals';

function read() {
  const [, page, rest, query] = /^#?\/?([^/?]*)\/?([^?]*)\??(.*)/.exec(location.hash);
  // Unlike decodeURIComponent, this takes a stray percent sign.
  const item = new URLSearchParams(`=${rest.replace(/[+&]/g, encodeURIComponent)}`).get('');
  return { page: page || 'overview', item, query: Object.fromEntries(new URLSearchParams(query)) };
}

/** The present address: `#/page/item?query`. */
export const route = signal(read());
addEventListener('hashchange', () => (route.value = read()));

/** Appends the parameters that are not empty to a path. */
export function withQuery(path, query = {}) {
  const text = String(new URLSearchParams(Object.entries(query).filter(([, value]) => value || value === 0)));
  return text ? `${path}?${text}` : path;
}

/** The address of a page. */
export function link(page, item, query) {
  return withQuery(`#/${page}${item ? `/${encodeURIComponent(item).replaceAll('%2F', '/')}` : ''}`, query);
}

/** The present address with other parameters. */
export const linkHere = (changes) => link(route.value.page, route.value.item, { ...route.value.query, ...changes });

/** Changes parameters of the present address, without a new entry in the history. */
export function setQuery(changes) {
  history.replaceState(null, '', linkHere(changes));
  route.value = read();
}
