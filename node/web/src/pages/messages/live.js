/** Messages as they come. */
import { useLayoutEffect, useMemo, useState } from 'preact/hooks';
import { now } from 'lib/api.js';
import { withQuery } from 'lib/router.js';
import { follow } from 'lib/stream.js';

/** Messages that the page keeps. Older ones are in the log. */
const KEPT_MAX = 500;
const DRAW_MS = 250;
/** The node reports the skipped messages of a second after it, and the page sums up for another one. */
const SKIPPED_AGE_MS = 2000;
let lastNumber = 0;

/** Messages arrive out of order from several nodes, but none belongs on the other side of a gap. */
const newestFirst = (one, other) => other.run - one.run || Date.parse(other.time) - Date.parse(one.time);

/**
 * Follows the messages that match `filters`, the newest first. Without filters, or while `isHeld`, the stream is closed.
 * Where messages may be missing, the list has an item `{gap: {from, to}}`, or `{gap: {from, skipped}}` if they came too fast.
 * @returns {{data?: object[], error?: Error, shown: number, skipped: number}} With the counts of the last second.
 */
export function useLiveMessages(filters, isHeld) {
  const target = filters && withQuery('messages/live', filters);
  const [data, setData] = useState();
  const [error, setError] = useState(null);
  const [counts, setCounts] = useState({ shown: 0, skipped: 0 });
  // The number of the gaps so far, and the time up to which the list is whole.
  const progress = useMemo(() => ({ run: 0, wholeUntil: null }), [target]);
  useLayoutEffect(() => {
    setData(undefined);
    setError(null);
  }, [target]);
  useLayoutEffect(() => {
    if (!target || isHeld) return;
    const arrived = [];
    let counted = { shown: 0, skipped: 0 };
    function markGap(gap) {
      arrived.push({ gap, number: ++lastNumber, run: progress.run + 1 });
      progress.run += 2;
    }
    const close = follow(target, {
      silenceMs: 40_000,
      onOpen() {
        if (progress.wholeUntil) markGap({ from: progress.wholeUntil, to: now() });
        progress.wholeUntil = now();
      },
      onEvent(name, event) {
        if (name === 'skipped') counted.skipped += event.skipped;
        if (name !== 'message') return;
        counted.shown++;
        arrived.push({ ...event, number: ++lastNumber, run: progress.run });
      },
      onState(failure) {
        setError(failure);
        if (failure) return;
        progress.wholeUntil = now() - DRAW_MS;
        setData((old) => old ?? []);
      },
    });
    function draw() {
      const fresh = arrived.splice(0).reverse();
      if (fresh.length) setData((old = []) => [...fresh, ...old].sort(newestFirst).slice(0, KEPT_MAX));
    }
    function tally() {
      if (counted.skipped) markGap({ from: now() - SKIPPED_AGE_MS, skipped: counted.skipped });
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
