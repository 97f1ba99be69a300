/** The buttons that remove the consumers which a finding names. */
import { useState } from 'preact/hooks';
import { path, send } from 'lib/api.js';
import { html } from 'lib/html.js';
import { link } from 'lib/router.js';
import { needs } from 'ui/controls.js';
import { Confirm } from 'ui/forms.js';

/** @typedef {{kind: 'session' | 'integration' | 'consumer_group', name: string}} Consumer */

/** @type {Record<Consumer['kind'], {noun: string, role: string, target: (name: string) => string, page: (name: string) => string}>} */
const KINDS = {
  session: { noun: 'session', role: 'operator', target: (name) => path`clients/${name}?forget=true`, page: (name) => link('clients', name) },
  integration: { noun: 'integration', role: 'admin', target: (name) => path`integrations/${name}`, page: (name) => link('integrations', name) },
  consumer_group: { noun: 'group', role: 'operator', target: (name) => path`kafka/groups/${name}`, page: (group) => link('kafka', '', { group }) },
};

/** @param {Consumer} consumer */
export const consumerPage = ({ kind, name }) => KINDS[kind].page(name);

/** @param {Consumer} consumer */
export function RemoveConsumer({ kind, name }) {
  const [isAsked, setAsked] = useState(false);
  const { noun, role, target } = KINDS[kind];
  const removal = { method: 'DELETE', path: target(name) };
  const remove = () => send('DELETE', removal.path);
  if (!isAsked) {
    return html`<button class="bad removal" ...${needs(role)} onClick=${() => setAsked(true)}><span class="cut">Remove ${noun} ${name}</span></button>`;
  }
  return html`<${Confirm} kind="removal" action="Remove it" request=${removal} onConfirm=${remove} onClose=${() => setAsked(false)}>
    The ${noun} ${name} is deleted permanently, and never gets the messages that wait for it.
  <//>`;
}
