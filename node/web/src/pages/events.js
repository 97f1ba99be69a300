/** What happened in the cluster? */
import { get } from 'lib/api.js';
import { duration } from 'lib/format.js';
import { html } from 'lib/html.js';
import { latest } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { link } from 'lib/router.js';
import { MissingNodes } from 'ui/details.js';
import { Dot, Time } from 'ui/marks.js';
import { Loaded, State } from 'ui/states.js';
import { Table } from 'ui/table.js';
import { Ranges, range } from 'ui/timeline.js';
import { Title } from 'ui/title.js';

/** @param {{from: string, to: string | null}} event */
function lasted({ from, to }) {
  if (!to) return 'until now';
  const ms = Date.parse(to) - Date.parse(from);
  return ms < 1000 ? '' : duration(ms);
}

/** @type {import('ui/table.js').Column[]} */
const COLUMNS = [
  { title: 'Time', width: 130, kind: 'soft', cell: (event) => html`<${Time} at=${event.from} />` },
  { title: 'What', kind: 'wraps essential', cell: (event) => html`<${Dot} level=${event.level} />${event.detail}` },
  { title: 'Lasted', width: 110, kind: 'right soft secondary', cell: lasted },
];

/** @param {{query: Record<string, string>}} props */
export default function Events({ query }) {
  const { since, until } = range();
  const answer = useLoad(() => get('cluster/events', { since }), [since], latest.value);
  /** @param {{items: {from: string}[], missing_nodes: number[]}} all */
  function content({ items, missing_nodes: missing }) {
    const shown = items.filter(({ from }) => !(Date.parse(from) > Date.parse(until)));
    return html`
      <${MissingNodes} nodes=${missing} />
      ${shown.length
        ? html`<${Table} label="Events" columns=${COLUMNS} items=${shown} />`
        : html`<${State} title="Nothing happened in this time" />`}
    `;
  }
  return html`
    <a class="crumb" href=${link('overview', '', query)}>Overview</a>
    <div class="title"><${Title}>Events<//></div>
    <${Ranges} hint="" />
    <${Loaded} from=${answer}>${content}<//>
  `;
}
