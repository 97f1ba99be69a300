/** Kafka consumers: which views can they read, and do their groups keep up? */
import { html } from 'lib/html.js';
import { Tabs } from 'ui/controls.js';
import { Title } from 'ui/title.js';
import { Groups } from './kafka/groups.js';
import { Views } from './kafka/views.js';

const TABS = [
  ['#/kafka', 'Groups'],
  ['#/kafka/views', 'Views'],
];

/** @param {{item: string, query: Record<string, string>}} props */
export default function Kafka({ item, query }) {
  const isViews = item === 'views';
  return html`
    <div class="title">
      <${Title}>Kafka consumers<//>
      <${Tabs} label="Kafka consumers" tabs=${TABS} current=${TABS[Number(isViews)][0]} />
      <div class="end actions"><a href="#/integrations">Integrations</a></div>
    </div>
    ${isViews ? html`<${Views} />` : html`<${Groups} selected=${query.group} />`}
  `;
}
