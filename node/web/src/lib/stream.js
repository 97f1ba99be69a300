/** Server-sent events. Unlike EventSource, this tells why a stream failed, and notices a silent one. */
import { effect, signal } from '@preact/signals';
import { needsLogin, request } from './api.js';

const RETRY_MS = 2000;

/** Whether the tab is in view. A hidden tab asks the node for nothing. */
export const isVisible = signal(!document.hidden);
document.addEventListener('visibilitychange', () => (isVisible.value = !document.hidden));

/**
 * Reads a stream while the tab is in view, and opens it again when it ends. Returns a function that closes it.
 * @param {string} target
 * @param {{silenceMs: number, onEvent: (name: string, data: any) => void, onState: (error: ?Error) => void, onOpen?: () => void}} reader
 */
export function follow(target, { silenceMs, onEvent, onState, onOpen }) {
  const headers = {};

  function dispatch(block) {
    const field = (name) => new RegExp(`(?:^|\n)${name}: ([^\n]*)`).exec(block)?.[1];
    if (field('id')) headers['last-event-id'] = field('id');
    if (field('data')) onEvent(field('event'), JSON.parse(field('data')));
  }

  async function read(connection) {
    function inTime(promise) {
      const timer = setTimeout(() => connection.abort(), silenceMs);
      return promise.finally(() => clearTimeout(timer));
    }
    const response = await inTime(request(target, { headers, signal: connection.signal }));
    onOpen?.();
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ''; ;) {
      const { done, value } = await inTime(reader.read());
      if (done) return;
      const blocks = (rest + value).split('\n\n');
      rest = blocks.pop();
      blocks.forEach(dispatch);
      onState(null);
    }
  }

  return effect(() => {
    if (!isVisible.value || needsLogin.value) return;
    let connection, timer, isClosed;
    async function open() {
      connection = new AbortController();
      await read(connection).catch((error) => isClosed || onState(error));
      connection.abort();
      if (!isClosed) timer = setTimeout(open, RETRY_MS);
    }
    open();
    return () => {
      isClosed = true;
      clearTimeout(timer);
      connection.abort();
    };
  });
}
