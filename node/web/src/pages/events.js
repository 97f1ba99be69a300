/** What happened in the cluster? Elections that belong together share one row. */
import { useState } from 'preact/hooks';
import { get } from 'lib/api.js';
import { BURST_GAP_MS, foldEvents } from 'lib/events.js';
import { duration, timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { setQuery } from 'lib/router.js';
import { Choice, Filter } from 'ui/controls.js';
import { MissingNodes } from 'ui/details.js';
import { Dot, Time } from 'ui/marks.js';
import { Loaded, State } from 'ui/states.js';
import { NoMatch, Table } from 'ui/table.js';
import { Ranges, range } from 'ui/timeline.js';
import { Title } from 'ui/title.js';

/**
 * @typedef {import('lib/events.js').ClusterEvent} ClusterEvent
 * @typedef {import('lib/events.js').EventGroup} EventGroup
 */

/** @type {[string, string, (event: ClusterEvent) => boolean][]} */
const VIEWS = [
  ['', 'All', () => true],
  ['problems', 'Problems', ({ level }) => level === 'warn' || level === 'bad'],
  ['nodes', 'Nodes', ({ kind, node }) => node !== null && kind !== 'leader_changed'],
  ['leaders', 'Leaders', ({ kind }) => kind === 'leader_changed'],
  ['access', 'Access', ({ kind }) => kind === 'access_changed'],
];

/** @param {EventGroup} group */
function lasted({ from, to }) {
  if (to === Infinity) return 'ongoing';
  return to - from < 1000 ? '' : duration(to - from);
}

/** @param {EventGroup} group */
const keyOf = ({ from, members }) => `${from} ${members[0].detail}`;

/** @param {ClusterEvent} event */
const member = ({ from, detail }) =>
  html`<li><span class="soft"><${Time} at=${from}>${timeOfDay(from, 8)}<//></span><span>${detail}</span></li>`;

/** @param {{groups: EventGroup[]}} props */
function EventTable({ groups }) {
  const [opened, setOpened] = useState('');
  /** @param {EventGroup} group */
  function sentence(group) {
    const isOpen = keyOf(group) === opened;
    return html`<div class="entry">
      <${Dot} level=${group.level} />
      <p>
        ${group.detail}${' '}
        ${group.members.length > 1 &&
        html`<button class="link" data-row aria-expanded=${isOpen} onClick=${() => setOpened(isOpen ? '' : keyOf(group))}>
          ${isOpen ? 'Hide' : 'Show'} ${group.members.length} events
        </button>`}
      </p>
    </div>`;
  }
  /** @type {import('ui/table.js').Column[]} */
  const columns = [
    { title: 'Time', width: 130, kind: 'soft', cell: ({ from }) => html`<${Time} at=${from} />` },
    { title: 'Event', kind: 'head', cell: sentence },
    { title: 'Duration', width: 110, kind: 'right soft', cell: lasted },
  ];
  /** @param {EventGroup} group */
  const members = (group) => keyOf(group) === opened && html`<ul class="members">${group.members.toReversed().map(member)}</ul>`;
  return html`<${Table} label="Events" kind="events" columns=${columns} items=${groups} keyOf=${keyOf} detail=${members} />`;
}

/** @param {{query: Record<string, string>}} props */
export default function Events({ query: { show = '', contains = '' } }) {
  const { since, until } = range();
  const answer = useLoad(() => get('cluster/events', { since }), [since]);
  const [view, , isInView] = VIEWS.find(([name]) => name === show) ?? VIEWS[0];
  /** @param {{items: ClusterEvent[], missing_nodes: number[]}} all */
  function content({ items, missing_nodes: missing }) {
    const inRange = items.filter(({ from }) => !(Date.parse(from) > Date.parse(until)));
    const matching = inRange.filter((event) => isInView(event) && event.detail.toLowerCase().includes(contains.toLowerCase()));
    const groups = foldEvents(matching, { leader_changed: BURST_GAP_MS }).reverse();
    const empty = inRange.length
      ? html`<${NoMatch} title="No event matches the filter" text="" names=${['show', 'contains']} />`
      : html`<${State} title="There are no events in this time range" />`;
    return html`<${MissingNodes} nodes=${missing} />${groups.length ? html`<${EventTable} groups=${groups} />` : empty}`;
  }
  return html`
    <div class="title"><${Title}>Events<//></div>
    <div class="toolbar">
      <${Filter} name="contains" label="Event contains" data-key="f" />
      <${Choice} label="Show" options=${VIEWS} value=${view} onChange=${(/** @type {string} */ name) => setQuery({ show: name })} />
      <div class="end"><${Ranges} hint="" /></div>
    </div>
    <${Loaded} from=${answer}>${content}<//>
  `;
}
