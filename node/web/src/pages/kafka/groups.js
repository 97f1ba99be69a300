/** Consumer groups: do they keep up? */
import { useState } from 'preact/hooks';
import { get, path } from 'lib/api.js';
import { bytes, count, duration, number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { useLoad } from 'lib/load.js';
import { link, linkHere, setQuery } from 'lib/router.js';
import { send } from 'lib/send.js';
import { Amount } from 'ui/amount.js';
import { Close, needs } from 'ui/controls.js';
import { Facts } from 'ui/details.js';
import { Confirm, sendConfirmed } from 'ui/forms.js';
import { Dot, NodeName } from 'ui/marks.js';
import { PositionForm } from 'ui/position.js';
import { Loaded, Notice, State } from 'ui/states.js';
import { List, Table } from 'ui/table.js';

/**
 * @typedef {import('ui/table.js').Column} Column
 * @typedef {{client_id: string, instance_id?: string, address: string, partitions: Record<string, number[]>}} Member
 * @typedef {{view: string, near_limit: boolean, partitions: {partition: number}[]}} ViewLag
 * @typedef {{id: string, user?: string, state: string, coordinator: number, protocol: string, member_count: number, behind: number,
 *   waiting: number, waiting_is_more: boolean, bytes: number, age_seconds: number, lost: number, members: Member[], views: ViewLag[]}} Group
 */

/** @param {Group} group */
function state(group) {
  if (group.views.some((view) => view.near_limit)) return html`<${Dot} level="warn" />High lag`;
  if (group.state === 'empty') return html`<${Dot} level="off" />Offline`;
  return group.state === 'stable' ? html`<${Dot} level="good" />Reading` : html`<${Dot} level="plain" />Rebalancing`;
}

/** @param {Group} group */
const oldest = ({ age_seconds: seconds }) => seconds > 0 && duration(seconds * 1000);

/** @type {Column} */
const BEHIND = { title: 'Offset lag', width: 100, kind: 'right', cell: ({ behind }) => html`<${Amount} value=${behind} />` };
/** @type {Column[]} */
const COLUMNS = [
  { title: 'Group', cell: ({ id }) => html`<a class="ink" href=${linkHere({ group: id })} data-row><b>${id}</b></a>` },
  { title: 'State', width: 130, cell: state },
  { title: 'Views', kind: 'mono', cell: (/** @type {Group} */ { views }) => views.map(({ view }) => view).join(', ') },
  { title: 'Members', width: 84, kind: 'right optional', cell: (group) => html`<${Amount} value=${group.member_count} />` },
  { title: 'Oldest', width: 100, kind: 'right soft optional', cell: oldest },
  {
    title: 'Waiting',
    width: 90,
    kind: 'right',
    cell: (group) => html`<${Amount} value=${group.waiting} isMore=${group.waiting_is_more} />`,
  },
];
/** @type {Column[]} */
const PARTITION_COLUMNS = [
  { title: 'Partition', width: 80, cell: ({ partition }) => partition },
  { title: 'Member', kind: 'mono', cell: ({ member }) => member && (member.instance_id ?? member.client_id) },
  { title: 'Committed', width: 120, kind: 'right soft', cell: ({ committed }) => (committed === null ? 'none' : number(committed)) },
  BEHIND,
];

/** @param {{selected?: string}} props */
export function Groups({ selected }) {
  const list = useList('kafka/groups');
  const text = html`A group appears when a Kafka client with a <code>group.id</code> reads <a href="#/kafka/views">a view</a>.`;
  return html`<div class=${selected && 'columns item'}>
    <div>
      <${List}
        label="Consumer groups"
        list=${list}
        columns=${COLUMNS}
        keyOf=${(/** @type {Group} */ { id }) => id}
        isSelected=${(/** @type {Group} */ { id }) => id === selected}
        empty=${html`<${State} title="There are no consumer groups yet" text=${text} />`}
      />
    </div>
    ${selected && html`<${Selected} key=${selected} id=${selected} />`}
  </div>`;
}

const close = () => setQuery({ group: '' });

/** @param {{id: string}} props */
function Selected({ id }) {
  const answer = useLoad(() => get(path`kafka/groups/${id}`), []);
  return html`<div class="stack sticky open">
    <div class="row"><h2 class="name">${id}</h2><${Close} onClick=${close} /></div>
    <${Loaded} from=${answer}>${(/** @type {Group} */ group) => html`<${Details} group=${group} />`}<//>
  </div>`;
}

/** @param {Group} group */
function lagSentence({ views, waiting, waiting_is_more: isMore }) {
  if (!views.length) return 'The group has not committed an offset yet, so no messages are retained for it.';
  if (!waiting) return isMore ? 'The lag of the group is not known.' : 'The group has no lag.';
  return `The group is ${isMore ? 'at least ' : ''}${count(waiting, 'message')} behind.`;
}

/** @param {{group: Group}} props */
function Details({ group }) {
  const facts = [
    ['Oldest unread', oldest(group)],
    ['Log retained for it', group.bytes > 0 && bytes(group.bytes)],
    ['User', group.user],
    ['Coordinator', html`<${NodeName} id=${group.coordinator} />`],
    ['Member addresses', [...new Set(group.members.map(({ address }) => address))].join(', ')],
    ['Assignor', group.protocol],
  ];
  /** @param {ViewLag} lag */
  function offsets({ view, partitions }) {
    const rows = partitions.map((row) => ({
      ...row,
      member: group.members.find((member) => Object.hasOwn(member.partitions, view) && member.partitions[view].includes(row.partition)),
    }));
    return html`<div>
      <p>In the view <a href=${link('kafka', 'views', { name: view })}>${view}</a></p>
      <${Table} label="Offsets in ${view}" columns=${PARTITION_COLUMNS} items=${rows} />
    </div>`;
  }
  return html`
    <p>${lagSentence(group)}</p>
    ${group.lost > 0 &&
      html`<${Notice} level="warn" title="The group lost up to ${count(group.lost, 'message')}.">The messages were deleted before the group committed them.<//>`}
    <${Facts} facts=${facts} />
    <${Actions} group=${group} />
    ${group.views.map(offsets)}
  `;
}

/** @param {{group: Group}} props */
function Actions({ group }) {
  const [asked, setAsked] = useState('');
  const [target, cancel] = [path`kafka/groups/${group.id}`, () => setAsked('')];
  if (group.member_count) return html`<small>Stop all consumers of this group before you reset or remove it.</small>`;
  if (asked === 'reset') {
    const reset = (/** @type {string} */ to) => sendConfirmed('POST', `${target}/reset`, { to }).then(cancel);
    return html`<${PositionForm} action="Reset it" oldest="first" onMove=${reset} onCancel=${cancel} />`;
  }
  if (asked === 'remove') {
    const removal = { method: 'DELETE', path: target };
    return html`<${Confirm} action="Remove it" request=${removal} onConfirm=${() => send('DELETE', target).then(close)} onClose=${cancel}>
      The offsets of this group are deleted, and messages are no longer retained for it.
    <//>`;
  }
  return html`<div class="actions">
    ${group.views.length > 0 && html`<button ...${needs('operator')} onClick=${() => setAsked('reset')}>Reset</button>`}
    <button class="bad" ...${needs('operator')} onClick=${() => setAsked('remove')}>Remove</button>
  </div>`;
}
