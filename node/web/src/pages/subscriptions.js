/** Who would get this topic? */
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { fullFilter } from 'lib/topic.js';
import { Filter } from 'ui/controls.js';
import { ClientLink } from 'ui/details.js';
import { TrySubscribe } from 'ui/shell.js';
import { List, NoMatch } from 'ui/table.js';
import { Title } from 'ui/title.js';

/** Subscription Options that differ from the default. MQTT 5.0, 3.8.3.1. */
function options(one) {
  const retained = [null, 'retained only if new', 'no retained'][one.retain_handling];
  const identifier = one.subscription_id && `identifier ${one.subscription_id}`;
  return [one.no_local && 'no local', one.retain_as_published && 'retain as published', retained, identifier]
    .filter(Boolean)
    .join(', ');
}

const COLUMNS = [
  { title: 'Client id', kind: 'mono', cell: (one) => html`<${ClientLink} id=${one.client_id} class="ink" data-row />` },
  { title: 'Topic filter', kind: 'mono', cell: fullFilter },
  { title: 'Options', kind: 'soft', cell: options },
  { title: 'QoS', width: 56, kind: 'right', cell: (one) => one.qos },
];

export default function Subscriptions({ query: { topic, filter } }) {
  const list = useList('subscriptions', { topic, filter });
  const title = filter ? `No client has subscribed to "${filter}"${topic ? ` for "${topic}"` : ''}` : `No client would receive "${topic}"`;
  const empty =
    topic || filter
      ? html`<${NoMatch} title=${title} names=${['topic', 'filter']} />`
      : html`<${TrySubscribe} title="No client has subscribed yet" />`;
  return html`
    <div class="title">
      <${Title}>Subscriptions<//>
      <p class="soft">${topic ? `These subscriptions match ${topic}` : 'Enter a topic to see which clients would receive it.'}</p>
    </div>
    <div class="toolbar">
      <${Filter} name="topic" label="Matches the topic" class="long mono" data-key="f" />
      <${Filter} name="filter" label="Exact topic filter" class="mono" />
    </div>
    <${List}
      label="Subscriptions"
      kind="inset"
      rowHeight=${34}
      list=${list}
      columns=${COLUMNS}
      empty=${empty}
      keys=${{ move: ['j', 'k'], open: ['Enter'], filter: ['f'] }}
    />
  `;
}
