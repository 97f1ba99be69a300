/** Data of one part of a page. Each part loads and fails by itself. */
import { useEffect, useRef, useState } from 'preact/hooks';
import { needsLogin, now } from './api.js';

const RETRY_MS = 5000;

/**
 * Calls `load` now and whenever an input changes. Old data stays while new data comes. A temporary error is retried.
 * @param {() => any} load
 * @param {any[]} inputs
 * @param {any} [tick] A change of it loads again too, unless an answer is still on its way.
 * @returns {{data?: any, error?: Error, retryAt?: number, reload: () => void}}
 */
export function useLoad(load, inputs, tick) {
  const [state, setState] = useState({});
  const [attempt, setAttempt] = useState(0);
  const isBusy = useRef(false);
  const reload = () => setAttempt((count) => count + 1);
  useEffect(() => {
    if (needsLogin.value) return;
    let timer, isOutdated;
    async function run() {
      isBusy.current = true;
      try {
        const data = await load();
        if (!isOutdated) setState({ data });
      } catch (error) {
        if (isOutdated || error.status === 401) return;
        if (error.isTemporary) timer = setTimeout(reload, RETRY_MS);
        setState((old) => (error.isTemporary ? { ...old, error, retryAt: now() + RETRY_MS } : { error }));
      }
      if (!isOutdated) isBusy.current = false;
    }
    run();
    return () => {
      isOutdated = true;
      clearTimeout(timer);
    };
  }, [...inputs, attempt, needsLogin.value]);
  useEffect(() => void (isBusy.current || reload()), [tick]);
  return { ...state, reload };
}
