/** Shared subscriptions: do the members keep up? */
import { useState } from 'preact/hooks';
import { path } from 'lib/api.js';
import { count, duration, number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { health } from 'lib/live.js';
import { isSilent, nodeName } from 'lib/nodes.js';
import { linkHere, setQuery } from 'lib/router.js';
import { fullFilter } from 'lib/topic.js';
import { Amount } from 'ui/amount.js';
import { Close, needs } from 'ui/controls.js';
import { ClientLink, Facts } from 'ui/details.js';
import { sendConfirmed } from 'ui/forms.js';
import { Dot, NodeName } from 'ui/marks.js';
import { PositionForm } from 'ui/position.js';
import { SeriesCharts } from 'ui/series.js';
import { TrySubscribe } from 'ui/shell.js';
import { Allowed, Notice } from 'ui/states.js';
import { List, Table } from 'ui/table.js';
import { Title } from 'ui/title.js';
import { DeadLetters } from './integrations/dead-letters.js';
import { FailingMessage } from './shared/failing-message.js';
import { Policies, PolicySummary } from './shared/policies.js';

const UNACKNOWLEDGED = {
  title: 'Unacknowledged',
  width: 120,
  kind: 'right',
  cell: (one) => html`<${Amount} value=${one.unacknowledged} />`,
};
const COLUMNS = [
  {
    title: 'Name',
    width: 110,
    fit: (one) => one.share,
    cell: (one) => html`<a class="ink" href=${linkHere({ name: fullFilter(one) })} data-row><b>${one.share}</b></a>`,
  },
  { title: 'Topic filter', kind: 'mono', cell: (one) => one.filter },
  { title: 'State', width: 130, cell: (one) => html`<${ShareState} share=${one} />` },
  { title: 'Members', width: 140, cell: (one) => connected(one) },
  {
    title: 'Waiting',
    width: 80,
    kind: 'right',
    cell: (one) => html`<${Amount} value=${one.waiting} isMore=${one.waiting_is_more} />`,
  },
  { title: 'Oldest', width: 80, kind: 'right', cell: (one) => oldest(one) },
  { title: 'Dead letters', width: 100, kind: 'right', cell: (one) => html`<${Amount} value=${one.dead_letters} />` },
];
const CHARTS = [
  { name: 'waiting', label: 'Waiting', unit: 'messages', color: 'warn' },
  { name: 'unacknowledged', label: 'Unacknowledged', unit: 'messages' },
];
const MEMBER_COLUMNS = [
  {
    title: 'Member',
    kind: 'mono',
    cell: (one) => html`<div class="entry"><${Dot} level=${one.node && !isSilent(one.node) ? 'good' : 'off'} /><${ClientLink} id=${one.client_id} /></div>`,
  },
  {
    title: 'Node',
    width: 80,
    fit: ({ node }) => nodeName(node),
    cell: ({ node }) => (node ? html`<${NodeName} id=${node} />` : html`<span class="soft">offline</span>`),
  },
  UNACKNOWLEDGED,
];

function connected({ connected_count: here, member_count: all, members }) {
  return `${number(here)}${members.length < all ? '+' : ''} of ${number(all)} connected`;
}

const oldest = ({ oldest_waiting_seconds: age, waiting_is_more: isMore }) =>
  age ? duration(age * 1000) : html`<span class="soft">${isMore ? 'unknown' : 'none'}</span>`;

function ShareState({ share }) {
  const has = (code) => health.value?.findings.some((finding) => finding.code === code && finding.subject === fullFilter(share));
  const [, level, text] = [
    [!share.connected_count, has('shared_members_absent') ? 'warn' : 'off', 'No members'],
    [share.slow_member, 'warn', 'Held up'],
    [share.failing, 'warn', 'Retrying'],
    [has('shared_backlog_old'), 'warn', 'Lagging'],
    [true, 'good', 'Running'],
  ].find(([applies]) => applies);
  return html`<${Dot} level=${level} />${text}`;
}

export default ({ item, query }) => (item === 'policies' ? html`<${Policies} />` : html`<${Subscriptions} query=${query} />`);

function Subscriptions({ query }) {
  const list = useList('shared_subscriptions');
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
          columns=${selected ? COLUMNS.slice(0, -2) : COLUMNS}
          keyOf=${fullFilter}
          isSelected=${(one) => one === selected}
          empty=${html`<${TrySubscribe} title="There are no shared subscriptions yet" filter="$share/workers/kelp/#" />`}
        />
        ${selected &&
          html`<section key=${query.name}>
            <${SeriesCharts} prefix="shared/${selected.share}/${selected.filter}/" charts=${() => CHARTS} />
          </section>`}
        ${selected &&
        html`<${Allowed} key=${selected.share} least="payloads">
          <${DeadLetters} title="Dead letters of ${selected.share}" target=${path`shared_dead_letters/${selected.share}`} />
        <//>`}
      </div>
      ${selected && html`<${Members} key=${query.name} name=${query.name} share=${selected} onReset=${list.reload} />`}
    </div>
  `;
}

function Members({ name, share, onReset }) {
  const [stage, setStage] = useState(null);
  const failing = share.failing_message;
  const unlisted = share.member_count - share.members.length;
  async function reset(to) {
    await sendConfirmed('POST', path`shared_subscriptions/${name}/reset`, { to });
    setStage('done');
    onReset();
  }
  return html`<div class="stack sticky open">
    <div class="row"><h2 class="mono">${name}</h2><${Close} onClick=${() => setQuery({ name: '' })} /></div>
    ${share.slow_member &&
    html`<${Notice} level="warn" title="Held up.">Messages wait for <${ClientLink} id=${share.slow_member} />.<//>`}
    ${failing &&
    html`<${FailingMessage} key="${failing.partition}:${failing.offset}" name=${name} message=${failing} onGivenUp=${onReset} />`}
    <${Facts}
      facts=${[
        ['Waiting', share.waiting_is_more ? html`<${Amount} value=${share.waiting} isMore />` : count(share.waiting, 'message')],
        ['Unacknowledged', count(share.unacknowledged, 'message')],
        ['Retrying', count(share.failing, 'message')],
        ['Oldest message', oldest(share)],
        ['Dispatcher', html`<${NodeName} id=${share.node} />`],
        ['Policy', html`<${PolicySummary} name=${share.share} plainName=${share.plain_share} />`],
      ]}
    />
    <${Table} label="Members" columns=${MEMBER_COLUMNS} items=${share.members} />
    ${unlisted > 0 && html`<small>And ${count(unlisted, 'other')}.</small>`}
    ${stage === 'asked'
      ? html`<${PositionForm} action="Reset it" oldest="first" onMove=${reset} onCancel=${() => setStage(null)} />`
      : html`<div><button ...${needs('operator')} onClick=${() => setStage('asked')}>Reset</button></div>`}
    ${stage === 'done' && html`<${Notice} level="good" role="status" title="Accepted.">Delivery continues from the new position.<//>`}
  </div>`;
}
