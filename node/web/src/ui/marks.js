/** Small marks for states, nodes, shares and times. A level is `good`, `plain`, `warn` or `bad`. */
import { moment, percent } from 'lib/format.js';
import { html } from 'lib/html.js';
import { hostOf, nodeColorName } from 'lib/nodes.js';

export const nodeColor = (id) => `var(--${nodeColorName(id)})`;

/** A state. The words beside it say the same. The level `off` is a ring. */
export const Dot = ({ level }) => html`<i class="dot ${level}" />`;

export const Badge = ({ level, children }) => html`<span class="badge ${level}">${children}</span>`;

export function NodeName({ id }) {
  const host = hostOf(id) && html` <span class="host">(${hostOf(id)})</span>`;
  return id && html`<span><i class="swatch" style=${{ color: nodeColor(id) }} />node ${id}${host}</span>`;
}

/** A share from 0 to 1. It warns from 0.9 on. */
export const Meter = ({ share }) =>
  html`<i class="meter ${share < 0.9 ? 'plain' : 'warn'}"><i style=${{ width: percent(Math.min(share, 1)) }} /></i>`;

/** A time. Pointing at it shows the zone and UTC. */
export function Time({ at, children }) {
  if (!at) return null;
  const utc = new Date(at).toISOString();
  return html`<time datetime=${utc} title=${`${new Date(at)}\n${utc}`}>${children ?? moment(at)}</time>`;
}
