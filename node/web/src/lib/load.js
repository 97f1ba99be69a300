/** Data of one part of a page. Each part loads and fails by itself. What it shows is current, or the page says that it is not. */
import { computed } from '@preact/signals';
import { useEffect, useRef, useState } from 'preact/hooks';
import { needsLogin, now } from './api.js';
import { beat, clock } from './live.js';

const RETRY_MS = 5000;
/** Time for an answer, after which the data that it will replace counts as outdated. */
const SLOW_MS = 5000;
/** The `tick` of a part that is too costly to load again and again. Such a part shows its `loadedAt`. */
export const ONCE = null;

/** `{loadedAt, askedAt, error}` of each part of the page. */
const parts = new Set();

/** `{since, error}` while some data of the page could not be renewed. */
export const outdated = computed(() => {
  const time = clock.value;
  const late = [...parts].filter(({ loadedAt, askedAt, error }) => loadedAt && (error || time - askedAt > SLOW_MS));
  return late.length ? { since: Math.min(...late.map((part) => part.loadedAt)), error: late.find((part) => part.error)?.error } : null;
});

/**
 * Calls `load` now, whenever an input changes, and at each beat. Old data stays while new data comes. A temporary error is retried.
 * @param {() => any} load
 * @param {any[]} inputs
 * @param {any} [tick] In place of the beat. A change of it loads again, unless an answer is still on its way.
 * @returns {{data?: any, loadedAt?: number, error?: Error, retryAt?: number, reload: () => void}}
 */
export function useLoad(load, inputs, tick = beat.value) {
  const [state, setState] = useState({});
  const [attempt, setAttempt] = useState(0);
  const part = useRef({}).current;
  Object.assign(part, { loadedAt: state.data && state.loadedAt, error: state.error });
  const reload = () => setAttempt((count) => count + 1);
  useEffect(() => {
    if (needsLogin.value) return;
    let timer, isReplaced;
    async function run() {
      const loadedAt = (part.askedAt = now());
      try {
        const data = await load();
        if (!isReplaced) setState({ data, loadedAt });
      } catch (error) {
        if (isReplaced || error.status === 401) return;
        if (error.isTemporary) timer = setTimeout(reload, RETRY_MS);
        setState((old) => (error.isTemporary ? { ...old, error, retryAt: now() + RETRY_MS } : { error }));
      }
      if (!isReplaced) delete part.askedAt;
    }
    parts.add(part);
    run();
    return () => {
      isReplaced = true;
      parts.delete(part);
      clearTimeout(timer);
    };
  }, [...inputs, attempt, needsLogin.value]);
  useEffect(() => void (part.askedAt || reload()), [tick]);
  return { ...state, reload };
}
