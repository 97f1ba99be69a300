/** Shows what the stored topic rules would do with a message. */
import { useState } from 'preact/hooks';
import { may, send } from 'lib/api.js';
import { capital } from 'lib/format.js';
import { html } from 'lib/html.js';
import { Check, Field, Form } from 'ui/forms.js';
import { Notice } from 'ui/states.js';

/** @typedef {{rules: string[], refusal: ?string, expiry_seconds: ?number, user_properties: Record<string, string>[]}} Result */

export function MessageTest() {
  const [result, setResult] = useState(/** @type {?Result} */ (null));
  if (!may('operator')) return null;
  /** @param {Record<string, string>} values */
  async function test({ topic, payload, retain, user, client }) {
    setResult(null);
    const message = { topic, payload, retain: Boolean(retain) };
    setResult(await send('POST', 'access/topic_rule_test', { message, user: user || null, client_id: client || null }));
  }
  return html`<${Form} action="Test" onSubmit=${test}>
    <h2>Test a message</h2>
    <${Field} label="Topic" name="topic" hint="Nothing is published." required />
    <${Field} label="Payload" name="payload" rows="3" />
    <div class="fields">
      <${Field} label="User" name="user" />
      <${Field} label="Client id" name="client" />
    </div>
    <${Check} label="Retain" name="retain" />
    ${result && html`<${Outcome} ...${result} />`}
  <//>`;
}

/** @param {Result} result */
function Outcome({ rules, refusal, expiry_seconds: expiry, user_properties: properties }) {
  if (refusal) return html`<${Notice} level="bad" role="status" title="Refused.">${capital(refusal)}.<//>`;
  const lines = properties.map(({ name, value }) => `${name}: ${value}`);
  if (expiry) lines.unshift(`expiry: ${expiry}s`);
  return html`
    <${Notice} level="good" role="status" title="Accepted.">Matching rules: ${rules.join(', ') || 'none'}.<//>
    ${lines.length > 0 && html`<pre>${lines.join('\n')}</pre>`}
  `;
}
