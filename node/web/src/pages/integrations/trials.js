/** Test and preview of an integration. Neither moves its position. */
import { path } from 'lib/api.js';
import { capital, number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { nodeName } from 'lib/nodes.js';
import { send } from 'lib/send.js';
import { needs } from 'ui/controls.js';
import { Steps } from 'ui/details.js';
import { ActionError, useAction } from 'ui/forms.js';
import { Loading, Notice } from 'ui/states.js';
import { TestedAt, useTrial } from 'ui/trial.js';

/** `read` returns the `name` of the integration, and its `settings` if they are not saved. `version` is that of saved ones. */
export function Trials({ kind, version, read }) {
  const hasConnection = kind !== 'republish';
  const [result, runTrial] = useTrial([kind, version]);
  const { run, error, isBusy } = useAction();
  async function ask(trial, options) {
    const { name, settings } = read();
    await runTrial(() => send('POST', path`integrations/${name}/${trial}`, { settings, ...options }));
  }
  const button = (label, ...trial) =>
    html`<button class="small" ...${needs('admin')} onClick=${() => run(() => ask(...trial))}>${label}</button>`;
  return html`<section>
    <h2>${hasConnection ? 'Test and preview' : 'Preview'}</h2>
    <div class="stack">
      <div class="actions">
        ${hasConnection && button('Test the connection', 'test')}
        ${hasConnection && button('Send a test message', 'test', { send: true })}
        ${button('Preview', 'preview')}
      </div>
      <${ActionError} error=${error} />
      ${isBusy && html`<${Loading} rows=${3} />`} ${result && html`<${result.steps ? Test : Preview} ...${result} /><${TestedAt} ...${result} />`}
    </div>
  </section>`;
}

function Test({ ok, node, steps }) {
  const shown = ({ step, seconds, error }) => ({
    level: error ? 'bad' : 'good',
    name: capital(step),
    text: error ?? 'OK',
    note: `${number(seconds * 1000)} ms`,
  });
  return html`
    <${Notice} level=${ok ? 'good' : 'bad'} role="status" title=${ok ? 'The test passed.' : 'The test failed.'}>It ran on ${nodeName(node)}.<//>
    <${Steps} steps=${steps.map(shown)} />
  `;
}

function Preview({ requests, matching: { qos0, qos1, qos2 } }) {
  function request({ topic, error, skipped, destination, key, headers = [], body, body_base64: encoded }, at) {
    const head = [destination, key && `key: ${key}`, ...headers.map((header) => header.join(': '))].filter(Boolean).join('\n');
    const content = body ?? (encoded ? `base64: ${encoded}` : '');
    return html`<details open=${at === 0}>
      <summary><code>${topic}</code> ${error && html`<span class="bad">would be ${skipped ? 'skipped' : 'a dead letter'}</span>`}</summary>
      <pre tabindex="0">${[error ?? head, content].filter(Boolean).join('\n\n')}</pre>
    </details>`;
  }
  return html`
    <p role="status">
      ${number(qos0 + qos1 + qos2)} messages/s match now, ${number(qos0)} of them with QoS 0.
      ${requests.length ? ' The latest messages would be sent like this:' : ' None of the last 65,536 messages of each partition matches.'}
    </p>
    <div>${requests.map(request)}</div>
  `;
}
