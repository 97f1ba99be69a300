/** The links between nodes that are saturated or lossy. */
import { number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { Badge, NodeName } from 'ui/marks.js';
import { Table } from 'ui/table.js';

/**
 * @typedef {{from: number, to: number, saturated: boolean, lossy: boolean, bytes_per_second: number,
 *   lost_per_thousand: number}} Link
 */

/**
 * 19.2 Mbit/s
 * @param {number} bytesPerSecond
 */
function bitRate(bytesPerSecond) {
  const units = ['bit/s', 'kbit/s', 'Mbit/s', 'Gbit/s'];
  let value = bytesPerSecond * 8;
  let unit = 0;
  for (; Math.round(value) >= 1000 && unit < units.length - 1; unit++) value /= 1000;
  return `${Number(value.toPrecision(3))} ${units[unit]}`;
}

/** @type {{title: string, width?: number, kind?: string, cell: (link: Link) => unknown}[]} */
const COLUMNS = [
  {
    title: 'Link',
    cell: ({ from, to }) => html`<${NodeName} id=${from} /> <span class="soft link-to">to</span> <${NodeName} id=${to} />`,
  },
  {
    title: 'Rate',
    width: 100,
    kind: 'right',
    cell: ({ bytes_per_second: rate }) => bitRate(rate),
  },
  {
    title: 'Loss',
    width: 68,
    kind: 'right',
    cell: ({ lossy, lost_per_thousand: lost }) => html`<span class=${lossy ? '' : 'soft'}>${number(lost / 10)} %</span>`,
  },
  {
    title: 'State',
    width: 180,
    cell: ({ saturated, lossy }) =>
      html`${saturated && html`<${Badge} level="warn">saturated<//>`} ${lossy && html`<${Badge} level="warn">lossy<//>`}`,
  },
];

/** @param {{links: Link[]}} props */
export const Links = ({ links }) =>
  html`<section>
    <div class="actions">
      <h2>Slow links between nodes</h2>
      <small>over the last 20 seconds</small>
    </div>
    <${Table}
      label="Slow links between nodes"
      columns=${COLUMNS}
      items=${links}
      keyOf=${(/** @type {Link} */ { from, to }) => `${from}-${to}`}
    />
  </section>`;
