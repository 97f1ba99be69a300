/** A count in a table or among facts. */
import { number } from 'lib/format.js';
import { html } from 'lib/html.js';

/**
 * A number. Zero is soft.
 * @param {{value: number, isMore?: boolean}} props With `isMore`, a part could not be counted.
 */
export function Amount({ value, isMore = false }) {
  if (isMore && !value) return html`<span class="soft">unknown</span>`;
  if (isMore) return html`<span title="There may be more.">${number(value)}+</span>`;
  return html`<span class=${value ? '' : 'soft'}>${number(value)}</span>`;
}
