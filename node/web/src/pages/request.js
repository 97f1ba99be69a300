/** Does a device answer? Publishes one request, and shows its answer or why none came. */
import { useState } from 'preact/hooks';
import { capital } from 'lib/format.js';
import { html } from 'lib/html.js';
import { fromBase64 } from 'lib/payload.js';
import { send } from 'lib/send.js';
import { Facts, Payload, Publisher } from 'ui/details.js';
import { Field, Form } from 'ui/forms.js';
import { Allowed, Notice, State } from 'ui/states.js';
import { Title } from 'ui/title.js';

/**
 * @typedef {{content_type: ?string, user_properties: {name: string, value: string}[]}} Properties
 * @typedef {{topic: string, payload: string, client_id: ?string, publisher_note?: string, properties: Properties}} Answer
 * @typedef {{isWaiting?: boolean, answer?: Answer, ms?: number, timeout?: {code: string, message: string}}} Outcome
 */

/** @type {Record<string, string>} */
const CAUSES = {
  absent: 'The device is absent.',
  forbidden: 'The device lacks a permission.',
  undelivered: 'Not delivered.',
  unanswered: 'Delivered, but not answered.',
};

/** @type {(values: Record<string, string>) => Promise<Outcome>} */
function ask({ topic, payload, responseTopic, mountPoint, seconds }) {
  const began = performance.now();
  const optional = { response_topic: responseTopic || null, mount_point: mountPoint || null };
  return send('POST', 'request', { topic, payload, timeout_seconds: Number(seconds), ...optional }).then(
    (answer) => ({ answer, ms: Math.round(performance.now() - began) }),
    (error) => (error.status === 504 ? { timeout: error } : Promise.reject(error)),
  );
}

export default function DeviceRequest() {
  const [outcome, setOutcome] = useState({});
  /** @param {Record<string, string>} values */
  async function submit(values) {
    setOutcome({ isWaiting: true });
    setOutcome(await ask(values).finally(() => setOutcome({})));
  }
  return html`
    <div class="title">
      <${Title}>Ask a device<//>
      <p class="soft">Publishes a request with the permissions of your login, and waits for the first answer.</p>
    </div>
    <${Allowed} least="operator">
      <div class="columns halves">
        <${Form} action="Ask" least="payloads" onSubmit=${submit}>
          <h2>Request</h2>
          <${Field} label="Topic" name="topic" class="mono" placeholder="plant/7/command" data-key="f" required />
          <${Field} label="Payload" name="payload" rows="6" />
          <${Field} label="Response topic" name="responseTopic" data-path="response_topic" class="mono" hint="Only a device with MQTT 3.1.1 needs it." />
          <${Field} label="Mount point" name="mountPoint" data-path="mount_point" class="mono" hint="If the device has one, both topics begin with it." />
          <${Field} label="Timeout in seconds" name="seconds" data-path="timeout_seconds" type="number" min="1" max="20" initial="5" required />
        <//>
        <div class="stack" aria-live="polite"><h2>Answer</h2><${Result} ...${outcome} /></div>
      </div>
    <//>
  `;
}

/** @param {Outcome} outcome */
function Result({ isWaiting, answer, ms, timeout }) {
  if (timeout) return html`<${Notice} level="warn" title=${CAUSES[timeout.code] ?? 'Timeout.'}>${capital(timeout.message)}<//>`;
  if (!answer) return html`<${State} title=${isWaiting ? 'Waiting for the answer' : 'No answer yet'} />`;
  const facts = [
    ['Answered by', html`<${Publisher} id=${answer.client_id} note=${answer.publisher_note} />`],
    ['After', `${ms} ms`],
    ['Topic', html`<code>${answer.topic}</code>`],
    ['Content type', answer.properties.content_type],
    ...answer.properties.user_properties.map(({ name, value }) => ['User property', html`<code>${name} = ${value}</code>`]),
  ];
  return html`<${Payload} bytes=${fromBase64(answer.payload)} /><${Facts} facts=${facts} />`;
}
