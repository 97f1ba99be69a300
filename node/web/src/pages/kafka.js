/** Kafka consumers: which views can they read, and do their groups keep up? */
import { html } from 'lib/html.js';
import { Title } from 'ui/title.js';
import { Groups } from './kafka/groups.js';
import { Views } from './kafka/views.js';

/** @param {{item: string, query: Record<string, string>}} props */
export default function Kafka({ item, query }) {
  const isViews = item === 'views';
  return html`
    <div class="title"><${Title}>${isViews ? 'Kafka views' : 'Kafka consumers'}<//></div>
    ${isViews ? html`<${Views} />` : html`<${Groups} selected=${query.group} />`}
  `;
}
