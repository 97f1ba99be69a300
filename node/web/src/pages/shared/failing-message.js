/** The message that keeps failing in a shared subscription. An operator can make it a dead letter. */
import { useState } from 'preact/hooks';
import { path } from 'lib/api.js';
import { count } from 'lib/format.js';
import { html } from 'lib/html.js';
import { send } from 'lib/send.js';
import { needs } from 'ui/controls.js';
import { Confirm } from 'ui/forms.js';
import { Notice } from 'ui/states.js';

/**
 * @param {object} props
 * @param {string} props.name `$share/NAME/FILTER`
 * @param {{partition: number, offset: number, returns: number, is_bound: boolean}} props.message
 * @param {() => void} props.onGivenUp
 */
export function FailingMessage({ name, message: { partition, offset, returns, is_bound: isBound }, onGivenUp }) {
  const [isAsked, setAsked] = useState(false);
  const giveUp = () => send('POST', path`shared_subscriptions/${name}/give_up`, { partition, offset }).then(onGivenUp);
  const rule = isBound
    ? 'It has QoS 2, so it stays with its member until that session is removed.'
    : 'Attempts count only while other messages succeed, so on an idle queue it is tried without end.';
  return html`
    <${Notice} level="warn" title="A message keeps failing.">
      The one at offset ${offset} of partition ${partition} has come back ${count(returns, 'time')}. ${rule}
    <//>
    ${isAsked
      ? html`<${Confirm} action="Give it up" onConfirm=${giveUp} onClose=${setAsked}>
          It is kept as a dead letter, and you can send it again. If a member holds it now, that happens when it comes back.
        <//>`
      : !isBound && html`<div><button ...${needs('operator')} onClick=${() => setAsked(true)}>Make it a dead letter</button></div>`}
  `;
}
