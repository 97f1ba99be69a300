/** Who sends so much? The nodes count; the browser subscribes to nothing. */
import { useState } from 'preact/hooks';
import { bytes } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { base64Size, fromBase64, preview } from 'lib/payload.js';
import { link, setQuery } from 'lib/router.js';
import { Choice, LITERAL } from 'ui/controls.js';
import { Check } from 'ui/forms.js';
import { Time } from 'ui/marks.js';
import { Allowed, State } from 'ui/states.js';
import { List } from 'ui/table.js';
import { Title } from 'ui/title.js';
import { TopicDetail } from './topics/detail.js';
import { Tree } from './topics/tree.js';

const ORDERS = [
  ['', 'By name'],
  ['messages', 'Most messages'],
  ['bytes', 'Most bytes'],
];

export default function Topics({ item: topic, query }) {
  const [changes, setChanges] = useState(0);
  const select = (name) => location.assign(link('topics', name, query));
  return html`
    <div class="title">
      <${Title}>Topics<//>
      <p class="soft">
        ${query.retained ? 'A new subscriber receives these messages first.' : 'Rates cover the last 10 seconds. A bar shows a topic\'s share of its parent level.'}
      </p>
    </div>
    <div class="toolbar">
      <input
        ...${LITERAL}
        class="long mono"
        aria-label="Go to topic"
        placeholder="Go to topic"
        data-key="f"
        onKeyDown=${({ key, target }) => key === 'Enter' && select(target.value.replace(/\/?[+#].*/, ''))}
      />
      ${!query.retained &&
        html`<${Choice} label="Order" options=${ORDERS} value=${query.order ?? ''} onChange=${(order) => setQuery({ order })} />`}
      <div class="end soft">
        <${Check}
          label="List retained messages"
          checked=${Boolean(query.retained)}
          onChange=${({ target }) => setQuery({ retained: target.checked })}
        />
      </div>
    </div>
    <div class="columns item">
      <div>
        ${query.retained
          ? html`<${Allowed} least="payloads"><${Retained} key=${changes} selected=${topic} query=${query} /><//>`
          : html`<${Tree} selected=${topic} query=${query} />`}
      </div>
      ${topic
        ? html`<${TopicDetail}
            key=${topic}
            topic=${topic}
            onChanged=${() => setChanges(changes + 1)}
            onClose=${() => select('')}
          />`
        : html`<p class="hint">Select a topic to see its values and its subscribers.</p>`}
    </div>
  `;
}

function Retained({ selected, query }) {
  const columns = [
    {
      title: 'Topic',
      kind: 'mono',
      cell: ({ topic }) => html`<a class="ink" href=${link('topics', topic, query)} data-row>${topic}</a>`,
    },
    { title: 'Retained value', kind: 'mono cut', cell: ({ payload }) => preview(fromBase64(payload.slice(0, 256))) },
    { title: 'Published', width: 130, kind: 'soft', cell: ({ published }) => html`<${Time} at=${published} />` },
    { title: 'Size', width: 80, kind: 'right soft', cell: ({ payload }) => bytes(base64Size(payload)) },
  ];
  return html`<${List}
    label="Retained messages"
    list=${useList('retained')}
    columns=${columns}
    isSelected=${({ topic }) => topic === selected}
    empty=${html`<${State} title="There are no retained messages" text="To publish a retained message, use mosquitto_pub -r." />`}
  />`;
}
