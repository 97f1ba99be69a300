/** Messages that an integration or a shared subscription has given up. They stay in the log, also after they were sent again. */
import { useState } from 'preact/hooks';
import { get, send } from 'lib/api.js';
import { count, moment } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { latest } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { fromBase64, preview } from 'lib/payload.js';
import { needs } from 'ui/controls.js';
import { Facts, Payload } from 'ui/details.js';
import { ActionError, Confirm, useAction } from 'ui/forms.js';
import { Loaded, Notice } from 'ui/states.js';
import { List } from 'ui/table.js';

/** `filter` matches them, and `retryPath` is the route that sends them again. `before` are columns before the payload. */
export function DeadLetters({ filter, retryPath, before = [], title = 'Dead letters' }) {
  const list = useList('messages', { filter, from: 'first' }, latest.value);
  const [opened, setOpened] = useState(null);
  const [isAsked, setAsked] = useState(false);
  const [result, setResult] = useState(null);
  const { run, error } = useAction();
  const retry = (range) => send('POST', retryPath, range).then(setResult);
  const time = ({ time: at, position }) =>
    html`<button
      class="link soft right"
      data-row
      aria-expanded=${position === opened}
      onClick=${() => setOpened(position === opened ? null : position)}
    >
      ${moment(at, 8)}
    </button>`;
  const again = ({ position }) =>
    html`<button class="link" ...${needs('admin')} onClick=${() => run(() => retry({ from: position, to: position }))}>
      Send again
    </button>`;
  const columns = [
    { title: 'Time', width: 150, cell: time },
    ...before,
    { title: 'Payload', kind: 'mono', cell: ({ payload }) => preview(fromBase64(payload)) },
    { width: 96, kind: 'right', cell: again },
  ];
  return html`<section>
    <div class="row">
      <h2>${title}</h2>
      ${list.data?.items.length > 0 &&
        html`<button class="small end" ...${needs('admin')} onClick=${() => setAsked(true)}>Send all again</button>`}
    </div>
    ${isAsked &&
      html`<${Confirm} action="Send them" onConfirm=${() => retry({})} onClose=${setAsked}>
        All dead letters in the log are sent again, including those that you have already retried.
      <//>`}
    <${ActionError} error=${error} />
    ${result &&
      html`<${Notice} level="good" role="status" title="${count(result.retried, 'message')} queued.">
        Dead letters stay in this list.
      <//>`}
    <${List}
      label="Dead letters"
      list=${list}
      columns=${columns}
      empty=${html`<p class="soft">None.</p>`}
      detail=${(one) => one.position === opened && html`<${Letter} ...${one} />`}
    />
  </section>`;
}

function Letter({ partition, offset }) {
  const answer = useLoad(() => get(`messages/${partition}/${offset}`), []);
  const content = ({ properties, payload }) =>
    html`<div class="columns halves">
      <${Facts} facts=${properties.user_properties.map(({ name, value }) => [name, value])} />
      <${Payload} bytes=${fromBase64(payload)} />
    </div>`;
  return html`<${Loaded} from=${answer} rows=${3}>${content}<//>`;
}
