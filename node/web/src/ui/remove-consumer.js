/** The button that removes a consumer which a finding names. */
import { useState } from 'preact/hooks';
import { html } from 'lib/html.js';
import { send } from 'lib/send.js';
import { KINDS } from 'ui/consumers.js';
import { needs } from 'ui/controls.js';
import { Confirm } from 'ui/forms.js';

/** @param {import('./consumers.js').Consumer} consumer */
export default function RemoveConsumer({ kind, name }) {
  const [isAsked, setAsked] = useState(false);
  const { noun, role, target } = KINDS[kind];
  const removal = { method: 'DELETE', path: target(name) };
  const remove = () => send('DELETE', removal.path);
  if (!isAsked) {
    return html`<button class="bad removal" ...${needs(role)} onClick=${() => setAsked(true)}>Remove ${noun} ${name}</button>`;
  }
  return html`<${Confirm} kind="removal" action="Remove it" request=${removal} onConfirm=${remove} onClose=${() => setAsked(false)}>
    The ${noun} ${name} is deleted permanently, and never gets the messages that wait for it.
  <//>`;
}
