/** A stored document in a form. It must not change under the user's hands, so a notice says when it is outdated. */
import { useState } from 'preact/hooks';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { Time } from './marks.js';
import { Loaded, Notice } from './states.js';

/** @typedef {{version?: number, changed?: string}} Stored */

/** @param {{load: () => Stored | Promise<Stored>, children: (stored: Stored) => unknown}} props */
export function Edited({ load, children }) {
  /** @type {{data?: Stored, error?: Error & {status?: number}}} */
  const answer = useLoad(load, []);
  const [shown, setShown] = useState(answer.data);
  const newest = answer.data;
  if (!shown && newest) setShown(newest);
  if (!shown) return html`<${Loaded} from=${answer}>${() => null}<//>`;
  const isChanged = newest && newest.version !== shown.version;
  return html`
    ${answer.error?.status === 404 && html`<div class="spaced"><${Notice} level="warn" title="Removed.">Someone has removed this since you opened it.<//></div>`}
    ${isChanged &&
    html`<div class="spaced">
      <${Notice} level="warn" title="Changed.">
        Someone has saved another version, <${Time} at=${newest.changed} />.${' '}
        <button type="button" class="link" onClick=${() => setShown(newest)}>Show it instead</button>
      <//>
    </div>`}
    <div key=${shown.version}>${children(shown)}</div>
  `;
}
