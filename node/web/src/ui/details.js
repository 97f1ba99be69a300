/** Pieces that describe one item: facts, steps, links, a payload. */
import { useMemo, useState } from 'preact/hooks';
import { duration, timeOfDay } from 'lib/format.js';
import { classes, html } from 'lib/html.js';
import { clock } from 'lib/live.js';
import { nodeName } from 'lib/nodes.js';
import { isText, layOutJson, toHex, toText } from 'lib/payload.js';
import { link } from 'lib/router.js';
import { Choice, Copy } from './controls.js';
import { Dot, Time } from './marks.js';
import { Notice } from './states.js';

/** Names and values, as `[name, value]`. Those without a value are left out. `apart` puts the values on the right. */
export function Facts({ facts, apart }) {
  const known = facts.filter(([, value]) => value || value === 0);
  return html`<dl class=${classes('facts', apart && 'apart')}>
    ${known.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}
  </dl>`;
}

/** Steps in their order, as `{level, name, text, note}`. */
export function Steps({ steps }) {
  const step = ({ level, name, text, note }) =>
    html`<li><${Dot} level=${level} /><b>${name}</b><span>${text}</span><span class="soft">${note}</span></li>`;
  return html`<ol class="steps">${steps.map(step)}</ol>`;
}

export const ClientLink = ({ id, ...rest }) => html`<a href=${link('clients', id)} ...${rest}>${id}</a>`;

/** The publisher of a message. The log knows its name only while its session exists. */
export const Publisher = ({ id, note }) =>
  id ? html`<${ClientLink} id=${id} />` : html`<span class="soft">${note ?? 'unknown'}</span>`;

/** The time that has passed since a moment. */
export function Age({ at, suffix = '' }) {
  const ms = clock.value - new Date(at);
  return html`<${Time} at=${at}>${ms < 1000 ? 'now' : duration(ms) + suffix}<//>`;
}

/** The time of data that is not loaded again by itself. */
export const AsOf = ({ time, reload }) =>
  html`<span class="as-of small soft">As of ${timeOfDay(time, 8)}. <button class="link" onClick=${reload}>Refresh</button></span>`;

/** A bar for a share from 0 to 1 of `width` px. A tiny share has none. */
export function Bar({ share, width, color }) {
  const style = { width: `${Math.max(4, Math.min(share, 1) * width)}px`, color: `var(--${color})` };
  return share >= 0.02 && html`<i class="bar" style=${style} />`;
}

/** Names the nodes that an answer leaves out. */
export const MissingNodes = ({ nodes }) =>
  nodes?.length > 0 && html`<${Notice} level="warn" title="Incomplete.">No response from ${nodes.map(nodeName).join(', ')}.<//>`;

/** A payload as JSON, text or hexadecimal digits. */
export function Payload({ bytes }) {
  const json = useMemo(() => layOutJson(toText(bytes)), [bytes]);
  const views = json ? ['JSON', 'Text', 'Hex'] : ['Text', 'Hex'];
  const [chosen, setChosen] = useState(null);
  const view = views.includes(chosen) ? chosen : isText(bytes) ? views[0] : 'Hex';
  const text = useMemo(() => (view === 'Hex' ? toHex(bytes) : toText(bytes)), [bytes, view]);
  const token = ({ text, kind }) => (kind ? html`<span class="json-${kind}">${text}</span>` : text);
  if (!bytes.length) return html`<p class="panel soft">The payload is empty.</p>`;
  return html`<div class="field">
    <div class="row"><${Choice} label="View" options=${views} value=${view} onChange=${setChosen} /><${Copy} text=${text} /></div>
    <pre tabindex="0">${view === 'JSON' ? json.map(token) : text}</pre>
  </div>`;
}
