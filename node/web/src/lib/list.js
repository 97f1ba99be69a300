/** Lists that the API gives page by page. */
import { useMemo, useState } from 'preact/hooks';
import { get } from './api.js';
import { useLoad } from './load.js';
import { withQuery } from './router.js';

const PAGE_ROWS = 100;
/** Empty pages in a row after which the user must ask for more. A filter without matches must not read everything. */
const EMPTY_PAGES_MAX = 100;

/**
 * Loads the first page of a list, and the next one at each call of `more`.
 * @param {string} target
 * @param {object} [query]
 * @param {any} [tick] A change of it loads the last page again.
 * @returns The result of `useLoad`. Its data is the last answer, with the `items` of all pages.
 */
export function useList(target, query, tick) {
  const [generation, setGeneration] = useState(0);
  const start = useMemo(() => ({ items: [], emptyPages: 0 }), [withQuery(target, query), generation]);
  const [loaded, setLoaded] = useState(null);
  const before = loaded?.start === start ? loaded : start;

  async function loadPage() {
    const page = await get(target, { ...query, limit: PAGE_ROWS, cursor: before.next_cursor });
    const emptyPages = page.items.length ? 0 : (before.emptyPages % EMPTY_PAGES_MAX) + 1;
    return { ...page, start, emptyPages, items: before.items.concat(page.items) };
  }

  const result = useLoad(loadPage, [before], tick);
  return {
    ...result,
    isPaused: result.data?.emptyPages === EMPTY_PAGES_MAX,
    more: () => result.data?.next_cursor && setLoaded(result.data),
    reload: () => setGeneration((count) => count + 1),
  };
}

/**
 * The first `query.limit` items of a list. A page may end early, even without an item, so this reads up to `pagesMax` of them.
 * @param {string} target
 * @param {{limit: number} & Record<string, any>} query
 * @returns {Promise<{items: any[], next_cursor: string | null}>} With a cursor there may be more items, also if there is none yet.
 */
export async function getFirst(target, query, pagesMax = EMPTY_PAGES_MAX) {
  const items = [];
  for (let pages = 1, cursor; ; pages++) {
    const page = await get(target, { ...query, limit: query.limit - items.length, cursor });
    items.push(...page.items);
    cursor = page.next_cursor;
    if (!cursor || items.length >= query.limit || pages === pagesMax) return { items, next_cursor: cursor };
  }
}

/** All items of a list that is known to be short. */
export async function getAll(target) {
  const items = [];
  let cursor;
  do {
    const page = await get(target, { limit: 1000, cursor });
    items.push(...page.items);
    cursor = page.next_cursor;
  } while (cursor);
  return items;
}

/** Groups items by a key, in the order of their first members. Returns the groups as `[key, members]`. */
export function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return [...groups];
}

/** The sum of a number of each item. */
export const sum = (items, numberOf) => items.reduce((total, item) => total + numberOf(item), 0);
