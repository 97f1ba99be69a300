/** Messages that were given up or refused. They stay listed after they were sent again, until retention deletes them. */
import { useState } from 'preact/hooks';
import { get } from 'lib/api.js';
import { capital, count, moment } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { useLoad } from 'lib/load.js';
import { fromBase64 } from 'lib/payload.js';
import { send } from 'lib/send.js';
import { needs } from 'ui/controls.js';
import { Age, Facts, Payload } from 'ui/details.js';
import { ActionError, Check, Confirm, useAction } from 'ui/forms.js';
import { Loaded, Notice } from 'ui/states.js';
import { List } from 'ui/table.js';

/** `target` is the route of their list. */
export function DeadLetters({ target, title = 'Dead letters' }) {
  const [showsRetried, setShowsRetried] = useState(true);
  const list = useList(target, showsRetried ? {} : { skip_retried: true });
  const [opened, setOpened] = useState(null);
  const [isAsked, setAsked] = useState(false);
  const [isDiscardAsked, setDiscardAsked] = useState(false);
  const [result, setResult] = useState(null);
  const { run, error } = useAction();
  const retry = (range) => send('POST', `${target}/retry`, range).then(setResult).then(list.reload);
  const discarding = { method: 'POST', path: `${target}/discard`, body: {} };
  const discard = () => send('POST', discarding.path, discarding.body).then(() => setResult(null)).then(list.reload);
  const items = list.data?.items ?? [];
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
    { title: 'Topic', width: 150, fit: ({ topic }) => topic.slice(0, 32), kind: 'mono', cell: ({ topic }) => topic },
    { title: 'Error', cell: ({ error: text }) => capital(text) },
    { title: 'Retried', width: 84, kind: 'right soft', cell: ({ retried }) => (retried ? html`<${Age} at=${retried} suffix=" ago" />` : 'no') },
    { width: 96, kind: 'right', cell: again },
  ];
  return html`<section>
    <div class="row">
      <h2>${title}</h2>
      <div class="end actions">
        ${(!showsRetried || items.some((one) => one.retried)) &&
          html`<${Check} label="Hide retried" checked=${!showsRetried} onChange=${() => setShowsRetried(!showsRetried)} />`}
        ${(list.data?.next_cursor || items.some((one) => !one.retried)) &&
          html`<button class="small" ...${needs('admin')} onClick=${() => setAsked(true)}>Send all again</button>
            <button class="small bad" ...${needs('admin')} onClick=${() => setDiscardAsked(true)}>Discard all</button>`}
      </div>
    </div>
    ${isAsked &&
      html`<${Confirm} action="Send them" onConfirm=${() => retry({})} onClose=${setAsked}>
        All dead letters that have not been retried yet are sent again.
      <//>`}
    ${isDiscardAsked &&
      html`<${Confirm} action="Discard them" request=${discarding} onConfirm=${discard} onClose=${setDiscardAsked}>
        All dead letters that have not been retried yet are given up permanently.
      <//>`}
    <${ActionError} error=${error} />
    ${result &&
      html`<${Notice} level="good" role="status" title="${count(result.retried, 'message')} queued.">
        ${result.refused ? `The rules still refuse ${count(result.refused, 'message')}.` : 'A message that fails again becomes a new dead letter.'}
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
