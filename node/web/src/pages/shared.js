/** Shared subscriptions: do the members keep up? */
import { useState } from 'preact/hooks';
import { path, send } from 'lib/api.js';
import { count } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { latest } from 'lib/live.js';
import { linkHere, setQuery } from 'lib/router.js';
import { fullFilter } from 'lib/topic.js';
import { Close, needs } from 'ui/controls.js';
import { ClientLink } from 'ui/details.js';
import { Amount, Dot, NodeName } from 'ui/marks.js';
import { PositionForm } from 'ui/position.js';
import { SeriesCharts } from 'ui/series.js';
import { TrySubscribe } from 'ui/shell.js';
import { Notice } from 'ui/states.js';
import { List, Table } from 'ui/table.js';
import { Title } from 'ui/title.js';

const UNACKNOWLEDGED = {
  title: 'Unacknowledged',
  width: 120,
  kind: 'right',
  cell: (one) => html`<${Amount} value=${one.unacknowledged} />`,
};
const COLUMNS = [
  {
    title: 'Name',
    width: 140,
    cell: (one) => html`<a class="ink" href=${linkHere({ name: fullFilter(one) })} data-row><b>${one.share}</b></a>`,
  },
  { title: 'Topic filter', kind: 'mono', cell: (one) => one.filter },
  { title: 'Node', width: 110, cell: (one) => html`<${NodeName} id=${one.node} />` },
  { title: 'Members', width: 84, kind: 'right', cell: (one) => html`<${Amount} value=${one.member_count} />` },
  UNACKNOWLEDGED,
  { title: 'Backlog', width: 100, kind: 'right', cell: (one) => html`<${Amount} value=${one.behind} />` },
];
const CHARTS = [
  { name: 'behind', label: 'Backlog', unit: 'messages', color: 'warn' },
  { name: 'unacknowledged', label: 'Unacknowledged', unit: 'messages' },
];
const MEMBER_COLUMNS = [
  {
    title: 'Member',
    kind: 'mono',
    cell: (one) => html`<${Dot} level=${one.node ? 'good' : 'off'} /><${ClientLink} id=${one.client_id} />`,
  },
  {
    title: 'Node',
    width: 80,
    cell: ({ node }) => (node ? html`<${NodeName} id=${node} />` : html`<span class="soft">offline</span>`),
  },
  UNACKNOWLEDGED,
];

export default function Shared({ query }) {
  const list = useList('shared_subscriptions', {}, latest.value);
  const selected = list.data?.items.find((one) => fullFilter(one) === query.name);
  return html`
    <div class="title">
      <${Title}>Shared subscriptions<//>
      <p class="soft">Each message is delivered to one member.</p>
    </div>
    <div class=${selected && 'columns item'}>
      <div>
        <${List}
          label="Shared subscriptions"
          list=${list}
          columns=${COLUMNS}
          keyOf=${fullFilter}
          isSelected=${(one) => one === selected}
          empty=${html`<${TrySubscribe} title="There are no shared subscriptions yet" filter="$share/workers/kelp/#" />`}
        />
        ${selected &&
          html`<section key=${query.name}>
            <${SeriesCharts} prefix="shared/${selected.share}/${selected.filter}/" charts=${() => CHARTS} />
          </section>`}
      </div>
      ${selected && html`<${Members} key=${query.name} name=${query.name} share=${selected} onReset=${list.reload} />`}
    </div>
  `;
}

function Members({ name, share, onReset }) {
  const [stage, setStage] = useState(null);
  const unlisted = share.member_count - share.members.length;
  async function reset(to) {
    await send('POST', path`shared_subscriptions/${name}/reset`, { to });
    setStage('done');
    onReset();
  }
  return html`<div class="stack sticky open">
    <div class="row"><h2 class="mono">${name}</h2><${Close} onClick=${() => setQuery({ name: '' })} /></div>
    <p>${share.behind ? `The backlog is ${count(share.behind, 'message')}, including other topics.` : 'No messages are waiting.'}</p>
    <${Table} label="Members" columns=${MEMBER_COLUMNS} items=${share.members} />
    ${unlisted > 0 && html`<small>And ${count(unlisted, 'other')}.</small>`}
    ${stage === 'asked'
      ? html`<${PositionForm} action="Reset it" oldest="first" onMove=${reset} onCancel=${() => setStage(null)} />`
      : html`<div><button ...${needs('operator')} onClick=${() => setStage('asked')}>Reset</button></div>`}
    ${stage === 'done' && html`<${Notice} level="good" role="status" title="Accepted.">Delivery continues from the new position.<//>`}
  </div>`;
}
