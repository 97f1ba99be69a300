/** The result of a test. It is about what the forms showed when it began, so it goes with their next change. */
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { now } from 'lib/api.js';
import { moment } from 'lib/format.js';
import { html } from 'lib/html.js';

/**
 * Returns the last result with its `testedAt`, and a function that runs a test.
 * @param {unknown[]} [inputs] What the test depends on beside the fields of the page.
 * @returns {[any, (test: () => Promise<object>) => Promise<void>]}
 */
export function useTrial(inputs = []) {
  const [result, setResult] = useState(/** @type {object | null} */ (null));
  const changes = useRef(0);
  function forget() {
    changes.current++;
    setResult(null);
  }
  useLayoutEffect(() => {
    /** @param {Event} event */
    const onInput = ({ target }) => target instanceof Element && target.closest('main form') && forget();
    addEventListener('input', onInput);
    return () => {
      removeEventListener('input', onInput);
      forget();
    };
  }, inputs);
  /** @param {() => Promise<object>} test */
  async function run(test) {
    forget();
    const before = changes.current;
    const answer = await test();
    if (before === changes.current) setResult({ ...answer, testedAt: now() });
  }
  return [result, run];
}

/** @param {{testedAt?: number}} result */
export const TestedAt = ({ testedAt }) => testedAt && html`<small>Tested ${moment(testedAt, 8)}.</small>`;
