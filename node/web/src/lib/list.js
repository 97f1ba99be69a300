/** Lists that the API gives page by page. */
import { useMemo, useRef, useState } from 'preact/hooks';
import { get, now } from './api.js';
import { beat } from './live.js';
import { ONCE, useLoad } from './load.js';
import { withQuery } from './router.js';

const PAGE_ROWS = 100;
/** Empty pages in a row after which the user must ask for more. A filter without matches must not read everything. */
const EMPTY_PAGES_MAX = 100;
/** Pages that are loaded again at each beat. A longer list stays as it is, and shows its time. */
const RENEWED_PAGES_MAX = 5;

/**
 * Loads the first page of a list, and the next one at each call of `more`.
 * @param {string} target
 * @param {object} [query]
 * @param {any} [tick] As for `useLoad`.
 * @returns The result of `useLoad`. Its data is the last answer, with the `items` of all pages. A list that is not renewed has `asOf`.
 */
export function useList(target, query, tick = beat.value) {
  const [generation, setGeneration] = useState(0);
  const start = useMemo(() => ({ items: [], pages: 0, emptyPages: 0 }), [withQuery(target, query), generation]);
  const [loaded, setLoaded] = useState(null);
  const before = loaded?.start === start ? loaded : start;
  const extended = useRef();

  async function withNextPage({ items, pages, emptyPages, next_cursor: cursor, began = now() }) {
    const page = await get(target, { ...query, limit: PAGE_ROWS, cursor });
    const empty = page.items.length ? 0 : (emptyPages % EMPTY_PAGES_MAX) + 1;
    return { ...page, start, began, pages: pages + 1, emptyPages: empty, items: items.concat(page.items) };
  }

  const isRenewed = tick !== ONCE && before.pages < RENEWED_PAGES_MAX;
  /** Adds a page. Each further call reads all pages again. */
  async function load() {
    let list = isRenewed && extended.current === before ? start : before;
    do list = await withNextPage(list);
    while (list.next_cursor && list.pages <= before.pages);
    extended.current = before;
    return list;
  }

  const result = useLoad(load, [before], isRenewed ? tick : ONCE);
  return {
    ...result,
    asOf: !isRenewed && result.data?.began,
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
