/** Why were messages dropped, and whose? */
import { get } from 'lib/api.js';
import { capital } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { lacksActivity } from 'lib/nodes.js';
import { link } from 'lib/router.js';
import { Age, ClientLink, MissingNodes } from 'ui/details.js';
import { Time } from 'ui/marks.js';
import { Loaded, State } from 'ui/states.js';
import { Table } from 'ui/table.js';
import { Chart, Ranges, Timeline, useSteps } from 'ui/timeline.js';
import { Title } from 'ui/title.js';

/** @type {import('ui/table.js').Column[]} */
const COLUMNS = [
  { title: 'Client id', kind: 'mono', cell: (drop) => html`<${ClientLink} id=${drop.client_id} data-row />` },
  { title: 'Last topic', kind: 'mono', cell: (drop) => drop.topic },
  { title: 'First', width: 140, kind: 'right soft', cell: (drop) => html`<${Time} at=${drop.first} />` },
  { title: 'Last', width: 100, kind: 'right soft', cell: (drop) => html`<${Age} at=${drop.last} />` },
];

/** @param {{items: object[], missing_nodes: number[]}} answer */
const clients = ({ items, missing_nodes: missing }) => html`
  <${MissingNodes} nodes=${missing} />
  ${items.length
    ? html`<${Table} label="Clients" columns=${COLUMNS} items=${items} />`
    : html`<${State} title="No affected client is recorded" text="The messages were not dropped at a single connection, or the drop was too long ago." />`}
`;

/** @param {{item: string, query: Record<string, string>}} props */
export default function Drops({ item: reason, query }) {
  const answer = useLoad(() => get('drops', { reason }), [reason]);
  /** @type {{time: string, dropped_by_reason: Record<string, number>, missing_nodes: number[]}[]} */
  const steps = useSteps();
  const points = steps.map((step) => [Date.parse(step.time), Number(step.dropped_by_reason[reason]) || 0, lacksActivity(step.missing_nodes)]);
  return html`
    <a class="crumb" href=${link('overview', '', query)}>Overview</a>
    <div class="title"><${Title}>${`Dropped: ${reason.replaceAll('_', ' ')}`}<//></div>
    <p class="sentence">${answer.data ? `${capital(answer.data.detail)}.` : '\xa0'}</p>
    <${Ranges} />
    <${Timeline} zooms><${Chart} label="Dropped" unit="messages/s" color="warn" points=${points} /><//>
    <section><h2>Recently affected clients</h2><${Loaded} from=${answer}>${clients}<//></section>
  `;
}
