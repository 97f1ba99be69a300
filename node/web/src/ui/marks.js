/** Small marks for states, nodes, shares and times. A level is `good`, `plain`, `warn` or `bad`. */
import { moment, number, percent } from 'lib/format.js';
import { html } from 'lib/html.js';

export const nodeColor = (id) => `var(--node-${((id - 1) % 6) + 1})`;

/** A state. The words beside it say the same. The level `off` is a ring. */
export const Dot = ({ level }) => html`<i class="dot ${level}" />`;

export const Badge = ({ level, children }) => html`<span class="badge ${level}">${children}</span>`;

export const NodeName = ({ id }) => id && html`<i class="swatch" style=${{ color: nodeColor(id) }} />node ${id}`;

/** A share from 0 to 1. It warns from 0.9 on. */
export const Meter = ({ share }) =>
  html`<i class="meter ${share < 0.9 ? 'plain' : 'warn'}"><i style=${{ width: percent(Math.min(share, 1)) }} /></i>`;

/**
 * A number. Zero is soft.
 * @param {{value: number, isMore?: boolean}} props With `isMore`, the count has ended early.
 */
export function Amount({ value, isMore = false }) {
  if (isMore) return html`<span title="There may be more.">${value ? `${number(value)}+` : 'unknown'}</span>`;
  return html`<span class=${value ? '' : 'soft'}>${number(value)}</span>`;
}

/** A time. Pointing at it shows the zone and UTC. */
export function Time({ at, children }) {
  if (!at) return null;
  const utc = new Date(at).toISOString();
  return html`<time datetime=${utc} title=${`${new Date(at)}\n${utc}`}>${children ?? moment(at)}</time>`;
}
