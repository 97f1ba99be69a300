/** Shows what the stored topic rules, or one that is not saved yet, would do with a message. */
import { useEffect, useRef } from 'preact/hooks';
import { may } from 'lib/api.js';
import { capital } from 'lib/format.js';
import { html } from 'lib/html.js';
import { send } from 'lib/send.js';
import { Check, Field, Form } from 'ui/forms.js';
import { Notice } from 'ui/states.js';
import { TestedAt, useTrial } from 'ui/trial.js';

/** @typedef {{rules: string[], refusal: ?string, expiry_seconds: ?number, user_properties: Record<string, string>[]}} Result */

/** @param {{readRule?: () => object}} props */
export function MessageTest({ readRule }) {
  const [result, runTrial] = useTrial();
  const outcome = useRef(/** @type {?HTMLElement} */ (null));
  useEffect(() => void outcome.current?.closest('form')?.lastElementChild?.scrollIntoView({ block: 'nearest' }), [result]);
  if (!may('operator')) return null;
  /** @param {Record<string, string>} values */
  async function test({ topic, payload, retain, user, client }) {
    const message = { topic, payload, retain: Boolean(retain) };
    const question = { message, user: user || null, client_id: client || null, rule: readRule?.() };
    await runTrial(() => send('POST', 'access/topic_rule_test', question));
  }
  return html`<${Form} action="Test" onSubmit=${test}>
    <h2>${readRule ? 'Try this rule' : 'Test a message'}</h2>
    <${Field} label="Topic" name="topic" hint=${readRule ? 'Nothing is saved or published.' : 'Nothing is published.'} required />
    <${Field} label="Payload" name="payload" rows="2" />
    <div class="fields">
      <${Field} label="User" name="user" />
      <${Field} label="Client id" name="client" />
    </div>
    <${Check} label="Retain" name="retain" />
    ${result && html`<div class="stack" ref=${outcome}><${Outcome} ...${result} isDraft=${Boolean(readRule)} /><${TestedAt} ...${result} /></div>`}
  <//>`;
}

/** @param {Result & {isDraft: boolean}} result */
function Outcome({ rules, refusal, expiry_seconds: expiry, user_properties: properties, isDraft }) {
  if (refusal) return html`<${Notice} level="bad" role="status" title="Refused.">${capital(isDraft ? refusal.replace('the topic rule draft', 'this rule') : refusal)}.<//>`;
  if (isDraft && !rules.length) return html`<${Notice} level="warn" role="status" title="Not checked.">The filter does not match this topic.<//>`;
  const lines = properties.map(({ name, value }) => `${name}: ${value}`);
  if (expiry) lines.unshift(`expiry: ${expiry}s`);
  return html`
    <${Notice} level="good" role="status" title="Accepted.">${isDraft ? '' : `Matching rules: ${rules.join(', ') || 'none'}.`}<//>
    ${lines.length > 0 && html`<pre>${lines.join('\n')}</pre>`}
  `;
}
