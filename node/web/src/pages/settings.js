/** The settings of each node with their sources. Limits can be changed for the whole cluster. */
import { useState } from 'preact/hooks';
import { get } from 'lib/api.js';
import { count } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { nodeName } from 'lib/nodes.js';
import { parseList } from 'lib/parse.js';
import { linkHere, setQuery } from 'lib/router.js';
import { send } from 'lib/send.js';
import { Choice, Filter, needs } from 'ui/controls.js';
import { MissingNodes } from 'ui/details.js';
import { ActionError, Field, Form, useAction } from 'ui/forms.js';
import { Badge, NodeName } from 'ui/marks.js';
import { Loaded } from 'ui/states.js';
import { NoMatch, Table } from 'ui/table.js';
import { Title } from 'ui/title.js';

const LISTENER_LIMIT = /^listener\.(.+)\.(messages_in|bytes_in|subscribes|messages_logged|messages_out)$/;

/** The path of a setting in the document of the limits, or `null` if it is no limit. */
function limitPath(key) {
  if (key === 'mqtt.sessions_max') return ['sessions_max'];
  if (key.startsWith('limits.')) return key.split('.').slice(1);
  const found = LISTENER_LIMIT.exec(key);
  return found && ['listeners', found[1], found[2]];
}

/** Whether nodes differ in a setting that should be the same. */
const differs = (setting) => setting.differs && !setting.per_node;

const VIEWS = [
  ['set', 'Not default', ({ values }) => values.some(({ source }) => source !== 'default')],
  ['different', 'Different', differs],
  ['limits', 'Limits', ({ key }) => limitPath(key)],
  ['all', 'All', () => true],
];

function sentence({ nodes, items, missing_nodes: missing }) {
  const different = items.filter(differs).length;
  if (different) return `${count(different, 'setting differs', 'settings differ')} between the nodes.`;
  return nodes.length > 1 && !missing.length ? 'The nodes agree, apart from their own addresses and paths.' : 'Each value is shown with its source.';
}

export default function Settings({ query: { key: text = '', show = '' } }) {
  const answer = useLoad(() => get('settings'), []);
  const [edited, setEdited] = useState(null);
  // A search covers all settings, unless a view was chosen.
  const [view, , isShown] = VIEWS.find(([name]) => name === (show || (text && 'all'))) ?? VIEWS[0];

  function content({ nodes, items, missing_nodes: missing }) {
    const shown = items.filter((one) => one.key.includes(text) && isShown(one));
    const change = ({ key }) =>
      limitPath(key) && html`<button class="link" ...${needs('admin')} onClick=${() => setEdited(key)}>Change</button>`;
    const columns = [
      {
        title: 'Setting',
        cell: (one) => html`<code>${one.key}</code> ${differs(one) && html`<${Badge} level="warn">differs<//>`}
          <small>${one.description}</small>`,
        kind: 'described',
        width: 440,
      },
      ...nodes.map((id) => ({
        title: html`<${NodeName} id=${id} />`,
        label: nodeName(id),
        cell: (one) => value(one, id),
      })),
      { width: 64, kind: 'right', cell: change },
    ];
    const editor = (one) =>
      one.key === edited && html`<${LimitForm} setting=${one} onChanged=${answer.reload} onClose=${() => setEdited(null)} />`;
    if (!shown.length)
      return html`<${NoMatch} title="No setting matches the filter" text="" names=${['key', 'show']} />`;
    return html`
      <${MissingNodes} nodes=${missing} />
      <${Table} label="Settings" kind="settings" columns=${columns} items=${shown} keyOf=${({ key }) => key} detail=${editor} />
      ${view === 'set' &&
        !text &&
        html`<p class="foot soft">
          ${count(items.length - shown.length, 'other setting has its default', 'other settings have their defaults')}.${' '}
          <a href=${linkHere({ show: 'all' })}>Show all settings</a>
        </p>`}
    `;
  }

  return html`
    <div class="title">
      <${Title}>Settings<//>
      <p class="soft">${answer.data && sentence(answer.data)}</p>
    </div>
    <div class="toolbar">
      <${Filter} name="key" label="Name contains" class="long" data-key="f" />
      <${Choice} label="Show" options=${VIEWS} value=${view} onChange=${(chosen) => setQuery({ show: chosen })} />
    </div>
    <${Loaded} from=${answer}>${content}<//>
  `;
}

function value(setting, node) {
  const own = setting.values.find((one) => one.node === node);
  if (!own) return null;
  const isDefault = own.source === 'default';
  if (isDefault && own.value === null) return html`<span class=${differs(setting) ? 'warn' : 'soft'}>not set</span>`;
  return html`<div>
    <code class=${differs(setting) ? 'warn' : isDefault ? 'soft' : ''}>${own.value ?? 'not set'}</code>${' '}
    <span class="small soft source" title=${own.origin}>${own.source}</span>
  </div>`;
}

function LimitForm({ setting: { key, values }, onChanged, onClose }) {
  const reset = useAction();
  async function store(limit) {
    await send(
      'PATCH',
      'access/limits',
      limitPath(key).reduceRight((inner, name) => ({ [name]: inner }), limit),
    );
    onChanged();
    onClose();
  }
  const { parse, ...field } = {
    'limits.action': { parse: String, options: ['wait', 'refuse'] },
    'mqtt.sessions_max': { parse: Number, type: 'number', min: 0, required: true, hint: '0 means no limit.' },
  }[key] ?? { parse: parseList, hint: 'Separate rates with commas, such as 100/s, 3000/m. Leave empty for no limit.' };
  const isStored = values.some(({ source }) => source === 'cluster');
  return html`<${Form}
    kind="panel"
    action="Set on all nodes"
    onSubmit=${({ limit }) => store(parse(limit))}
    onCancel=${onClose}
    buttons=${isStored &&
      html`<button type="button" onClick=${() => reset.run(() => store(null))}>Back to each node's setting</button>`}
  >
    <div class="narrow">
      <${Field} label="New value" name="limit" data-path=${limitPath(key).join('.')} class="mono" initial=${values[0].value?.replace(/["[\]]/g, '')} ...${field} />
    </div>
    <${ActionError} error=${reset.error} />
  <//>`;
}
