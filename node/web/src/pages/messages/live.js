/** Messages as they come. */
import { useLayoutEffect, useState } from 'preact/hooks';
import { withQuery } from 'lib/router.js';
import { follow } from 'lib/stream.js';

/** Messages that the page keeps. Older ones are in the log. */
const KEPT_MAX = 500;
const DRAW_MS = 250;
let lastNumber = 0;

/**
 * Follows the messages that match `filters`, the newest first. Without filters, or while `isHeld`, the stream is closed.
 * @returns {{data?: object[], error?: Error, shown: number, skipped: number}} With the counts of the last second.
 */
export function useLiveMessages(filters, isHeld) {
  const target = filters && withQuery('messages/live', filters);
  const [data, setData] = useState();
  const [error, setError] = useState(null);
  const [counts, setCounts] = useState({ shown: 0, skipped: 0 });
  useLayoutEffect(() => {
    setData(undefined);
    setError(null);
  }, [target]);
  useLayoutEffect(() => {
    if (!target || isHeld) return;
    const arrived = [];
    let counted = { shown: 0, skipped: 0 };
    const close = follow(target, {
      silenceMs: 40_000,
      onEvent(name, event) {
        if (name === 'skipped') counted.skipped += event.skipped;
        if (name !== 'message') return;
        counted.shown++;
        arrived.push({ ...event, number: ++lastNumber });
      },
      onState(failure) {
        setError(failure);
        if (!failure) setData((old) => old ?? []);
      },
    });
    function draw() {
      const fresh = arrived.splice(0).reverse();
      const newestFirst = (one, other) => Date.parse(other.time) - Date.parse(one.time);
      if (fresh.length) setData((old = []) => [...fresh, ...old].sort(newestFirst).slice(0, KEPT_MAX));
    }
    function tally() {
      setCounts(counted);
      counted = { shown: 0, skipped: 0 };
    }
    const timers = [setInterval(draw, DRAW_MS), setInterval(tally, 1000)];
    return () => {
      close();
      timers.forEach(clearInterval);
    };
  }, [target, isHeld]);
  return { data, error, ...counts };
}
