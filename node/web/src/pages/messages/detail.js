/** One message: payload, properties, position, and who got it. */
import { useMemo } from 'preact/hooks';
import { get } from 'lib/api.js';
import { bytes, count, moment, number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { fromBase64, preview } from 'lib/payload.js';
import { link } from 'lib/router.js';
import { Close } from 'ui/controls.js';
import { Facts, Payload, Publisher } from 'ui/details.js';
import { Dot, Time } from 'ui/marks.js';
import { Loaded } from 'ui/states.js';

const STATES = {
  acknowledged: 'acknowledged',
  sent: 'sent, not acknowledged',
  waiting: 'waiting',
  dropped: 'too large, or refused',
  expired: 'expired',
  unknown: 'passed; no record of how',
};

/** `listed` is the message as a list has it. The rest is read from the log. */
export function MessageDetail({ listed, onClose }) {
  const { topic, time, qos, retain, partition, offset, payload_bytes: size } = listed;
  const target = partition === null ? null : `messages/${partition}/${offset}`;
  const whole = useLoad(() => target && get(target), []);
  const message = whole.data ?? listed;
  return html`<div class="stack sticky open">
    <div>
      <div class="row"><h2 class="mono">${topic}</h2><${Close} onClick=${onClose} /></div>
      <p class="small soft">
        <${Time} at=${time}>${moment(time, 12)}<//>, ${count(size, 'byte')}, QoS ${qos}${retain && ', retained'}
      </p>
    </div>
    <${MessagePayload} ...${message} />
    <${Facts} facts=${facts(message)} />
    <section>
      <h2>Recipients</h2>
      ${target
        ? html`<${Loaded} from=${whole} rows=${3}>${Receivers}<//>`
        : html`<p class="soft">QoS 0 messages are not stored, so their recipients are not recorded.</p>`}
    </section>
  </div>`;
}

/** The payload of a message as far as an answer has it, and a link to the rest. */
export function MessagePayload({ payload: encoded, payload_bytes: size, partition, offset }) {
  const payload = useMemo(() => fromBase64(encoded), [encoded]);
  const download = partition !== null && html`<a href="api/v1/messages/${partition}/${offset}/payload" download>Download all</a>`;
  return html`<${Payload} bytes=${payload} />
    ${payload.length < size && html`<p class="soft">These are the first ${bytes(payload.length)}. ${download}</p>`}`;
}

function facts({ client_id: publisher, publisher_note: note, properties = {}, expires, partition, offset }) {
  const code = (text) => text && html`<code>${text}</code>`;
  return [
    ['Published by', html`<${Publisher} id=${publisher} note=${note} />`],
    ['Content type', properties.content_type],
    ['Response topic', code(properties.response_topic)],
    ['Correlation', code(preview(fromBase64(properties.correlation_data ?? '')))],
    ...(properties.user_properties ?? []).map(({ name, value }) => ['User property', code(`${name} = ${value}`)]),
    ['Expires', expires && html`<${Time} at=${expires} />`],
    ['Position', partition !== null && `partition ${partition}, offset ${number(offset)}`],
  ];
}

function Receivers({ topic, time, position, receivers, more_receivers: hasMore }) {
  const entry = ({ client_id: id, state, before }) =>
    html`<li class="entry">
      <${Dot} level=${state === 'acknowledged' ? 'good' : 'warn'} />
      <a class="ink whole" href=${link('clients', id, { topic, at: time, position })}>${id}</a>
      <span class="end soft">${before ? `${number(before)} ahead in the queue` : STATES[state]}</span>
    </li>`;
  const none = hasMore
    ? 'No recipient was found, but there may be some. Trace the message on the page of a client.'
    : 'No durable session matches. Deliveries to other sessions are not recorded.';
  return html`<ul class="lines">
    ${receivers.map(entry)}
    ${!receivers.length && html`<li class="soft">${none}</li>`}
    ${hasMore && html`<li><a href=${link('subscriptions', '', { topic })}>All subscribers</a></li>`}
  </ul>`;
}
