/** Do messages reach the other systems? */
import { count, duration } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { nodeName } from 'lib/nodes.js';
import { link } from 'lib/router.js';
import { Amount } from 'ui/amount.js';
import { needs } from 'ui/controls.js';
import { Dot, NodeName } from 'ui/marks.js';
import { State } from 'ui/states.js';
import { List } from 'ui/table.js';
import { Title } from 'ui/title.js';
import { Editor } from './integrations/editor.js';
import { KINDS, owedLetters, stateOf } from './integrations/kinds.js';
import { Integration } from './integrations/status.js';

const COLUMNS = [
  {
    title: 'Integration',
    width: 180,
    fit: ({ name }) => name,
    cell: ({ name }) => html`<a class="ink" href=${link('integrations', name)} data-row><b>${name}</b></a>`,
  },
  {
    title: 'State',
    width: 136,
    cell: ({ status }) => html`<${Dot} level=${stateOf(status).level} />${stateOf(status).label}`,
  },
  { title: 'Kind', width: 110, kind: 'soft', cell: ({ kind }) => KINDS[kind]?.label ?? kind },
  { title: 'Topics', kind: 'mono', cell: ({ topics }) => topics.join(', ') },
  { title: 'Runs on', width: 90, fit: ({ status }) => nodeName(status.node), kind: 'optional', cell: ({ status }) => html`<${NodeName} id=${status.node} />` },
  { title: 'Messages/s', width: 100, kind: 'right optional', cell: ({ status }) => html`<${Amount} value=${status.mean_rate} isMore=${!status.node} />` },
  {
    title: 'Dead letters',
    width: 110,
    kind: 'right optional',
    cell: ({ status }) => html`<${Amount} ...${owedLetters(status)} />`,
  },
  {
    title: 'Oldest',
    width: 110,
    kind: 'right soft optional',
    cell: ({ status: { lag } }) => lag.seconds >= 1 && duration(lag.seconds * 1000),
  },
  {
    title: 'Lag',
    width: 90,
    kind: 'right',
    cell: ({ status: { lag } }) => html`<${Amount} value=${lag.messages} isMore=${lag.messages_are_more} />`,
  },
];

export default function Integrations({ item: name, query }) {
  if (query.edit) return html`<${Editor} key=${name} name=${name} />`;
  return name ? html`<${Integration} key=${name} name=${name} />` : html`<${All} />`;
}

function sentence(items) {
  const failing = items.filter(({ status }) => !['running', 'paused'].includes(status.state));
  const refused = items.filter(({ status }) => status.refusal);
  const names = (some) => some.map(({ name }) => name).join(', ');
  const problems = [
    failing.length && `${names(failing)} cannot deliver. The messages wait in the log.`,
    refused.length && `The messages of ${names(refused)} become dead letters.`,
  ];
  if (problems.some(Boolean)) return problems.filter(Boolean).join(' ');
  const paused = items.filter((one) => one.paused).length;
  return items.length > 0 && `${count(items.length - paused, 'integration is running', 'integrations are running')}${paused ? `, ${paused} paused` : ''}.`;
}

function All() {
  const list = useList('integrations');
  const text =
    'An integration sends messages to an HTTP service, a database, Kafka or another broker. Messages that cannot be sent yet wait in the log.';
  return html`
    <div class="title">
      <${Title}>Integrations<//>
      <p class="soft">${list.data && sentence(list.data.items)}</p>
      <button class="primary end" ...${needs('admin')} onClick=${() => location.assign('#/integrations?edit=1')}>
        New integration
      </button>
    </div>
    <${List}
      label="Integrations"
      rowHeight=${34}
      list=${list}
      columns=${COLUMNS}
      keyOf=${({ name }) => name}
      empty=${html`<${State} title="There are no integrations yet" text=${text} />`}
    />
  `;
}
