/** One topic: its values from the log, its retained message, and its subscribers. */
import { useMemo, useState } from 'preact/hooks';
import { get, may } from 'lib/api.js';
import { count } from 'lib/format.js';
import { html } from 'lib/html.js';
import { getFirst, groupBy } from 'lib/list.js';
import { ONCE, useLoad } from 'lib/load.js';
import { base64Size, fromBase64 } from 'lib/payload.js';
import { link } from 'lib/router.js';
import { send } from 'lib/send.js';
import { Close, needs } from 'ui/controls.js';
import { Age, ClientLink, Facts, Payload, Publisher } from 'ui/details.js';
import { Check, Confirm, Field, Form } from 'ui/forms.js';
import { Allowed, Loaded } from 'ui/states.js';
import { MessagePayload } from '../messages/detail.js';
import { ValueChart, useValues } from './values.js';

const SUBSCRIBERS_MAX = 10;

export function TopicDetail({ topic, onChanged, onClose }) {
  const [isPublishing, setPublishing] = useState(false);
  const [published, setPublished] = useState(0);
  async function publish(message) {
    await send('POST', 'publish', { topic, ...message });
    setPublishing(false);
    setPublished(published + 1);
    onChanged();
  }
  const submit = ({ payload, retain }) => publish({ payload, retain: Boolean(retain) });
  return html`<div class="stack sticky open">
    <div class="row"><h2 class="mono">${topic}</h2><${Close} onClick=${onClose} /></div>
    <${Allowed} least="payloads"><${Content} key=${published} topic=${topic} onClear=${() => publish({ retain: true })} /><//>
    <${Subscribers} topic=${topic} />
    ${isPublishing
      ? html`<${Form} action="Publish with QoS 1" onSubmit=${submit} onCancel=${() => setPublishing(false)}>
          <${Field} label="Payload" name="payload" rows="3" />
          <${Check} label="retain" name="retain" />
        <//>`
      : html`<div class="actions">
          <a class="button" href=${link('messages', '', { filter: `${topic}/#` })}>Show messages</a>
          <button ...${needs('operator')} onClick=${() => setPublishing(true)}>Publish</button>
        </div>`}
  </div>`;
}

function Content({ topic, onClear }) {
  const values = useValues(topic);
  const retained = useLoad(async () => (await getFirst('retained', { filter: topic, limit: 1 })).items[0] ?? null, []);
  const last = values.data?.last;
  const isLastRetained = last?.retain && last.time === retained.data?.published;

  function value({ samples, isSampled, isSearching }) {
    if (isSearching && !last) return html`<p class="soft">The search in the log has found no message yet, and continues.</p>`;
    if (!last) return html`<p class="soft">The log has no recent message for this topic. QoS 0 messages are not stored.</p>`;
    const facts = [
      ['Published by', html`<${Publisher} id=${last.client_id} note=${last.publisher_note} />`],
      ['Stored in', `partition ${last.partition}`],
    ];
    return html`
      <h2>Last stored message <small><${Age} at=${last.time} suffix=" ago" /></small></h2>
      ${samples.at(-1)?.fields.size > 0 && html`<${ValueChart} samples=${samples} isSampled=${isSampled} />`}
      <${WholePayload} listed=${last} />
      <${Facts} facts=${facts} />
    `;
  }
  const kept = (message) => html`<${Retained} message=${message} isShownAbove=${isLastRetained} onClear=${onClear} />`;
  return html`<${Loaded} from=${values}>${value}<//><${Loaded} from=${retained} rows=${1}>${kept}<//>`;
}

/** A list has only the beginning of a long payload. */
function WholePayload({ listed }) {
  const { position, partition, offset, payload, payload_bytes: size } = listed;
  const { data } = useLoad(() => base64Size(payload) < size && get(`messages/${partition}/${offset}`), [position], ONCE);
  return html`<${MessagePayload} ...${data?.position === position ? data : listed} />`;
}

/** The retained message has a section of its own, because a later message without RETAIN does not replace it. */
function Retained({ message, isShownAbove, onClear }) {
  const [isAsked, setAsked] = useState(false);
  const payload = useMemo(() => message && fromBase64(message.payload), [message?.payload]);
  if (!message) return html`<section><h2>Retained message</h2><p class="soft">None.</p></section>`;
  return html`<section class="field" aria-label="Retained message">
    <div class="row">
      <h2>Retained message <small><${Age} at=${message.published} suffix=" ago" />, ${count(payload.length, 'byte')}</small></h2>
      ${may('operator') && html`<button class="link end" onClick=${() => setAsked(true)}>Clear</button>`}
    </div>
    ${isShownAbove ? html`<p class="soft">It is the message above.</p>` : html`<${Payload} bytes=${payload} />`}
    ${isAsked &&
      html`<${Confirm} action="Clear retained" onConfirm=${onClear} onClose=${setAsked}>
        Current subscribers receive an empty message. New subscribers receive nothing.
      <//>`}
  </section>`;
}

function Subscribers({ topic }) {
  const answer = useLoad(() => getFirst('subscriptions', { topic, limit: SUBSCRIBERS_MAX }), []);
  const entry = ([, [{ client_id: id, share, filter }]]) =>
    html`<li class="actions">
      ${share
        ? html`<a class="ink whole" href=${link('shared', '', { name: `$share/${share}/${filter}` })}>$share/${share}</a>`
        : html`<${ClientLink} id=${id} class="ink whole" />`}
      <code class="soft whole end-text">${filter}</code>
    </li>`;
  const content = ({ items, next_cursor: hasMore }) =>
    html`<ul class="lines spaced">
      ${groupBy(items, (one) => [one.share, one.share ? '' : one.client_id, one.filter].join('\0')).map(entry)}
      ${hasMore
        ? html`<li><a href=${link('subscriptions', '', { topic })}>All subscribers</a></li>`
        : !items.length && html`<li class="soft">No client subscribes to this topic.</li>`}
    </ul>`;
  return html`<section><h2>Subscribers</h2><${Loaded} from=${answer} rows=${2}>${content}<//></section>`;
}
