/** Which client is in trouble? */
import { useLayoutEffect, useState } from 'preact/hooks';
import { may } from 'lib/api.js';
import { count, number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { cluster, connectionsUnknown } from 'lib/live.js';
import { isSilent, nodeName } from 'lib/nodes.js';
import { setQuery } from 'lib/router.js';
import { send } from 'lib/send.js';
import { Amount } from 'ui/amount.js';
import { Choice, Filter, FilterMenu } from 'ui/controls.js';
import { Age, Bar, ClientLink } from 'ui/details.js';
import { Confirm } from 'ui/forms.js';
import { Dot, NodeName } from 'ui/marks.js';
import { TrySubscribe } from 'ui/shell.js';
import { State } from 'ui/states.js';
import { List, NoMatch } from 'ui/table.js';
import { Title } from 'ui/title.js';

const FILTERS = ['contains', 'prefix', 'state', 'user', 'address', 'node'];
const VIEWS = [
  ['', 'All'],
  ['connected', 'Connected'],
  ['disconnected', 'Offline'],
  ['backlog', 'Largest backlog'],
];
/** Clients of one request to disconnect. */
const SELECTED_MAX = 1000;
/** The list of those that are furthest behind has no filters. */
const UNORDERED = { order: '' };

const isConnected = (client) => client.state === 'connected';
const isKnownConnected = (client) => isConnected(client) && !connectionsUnknown.value && !isSilent(client.node);
/** Only its node knows the figures of a session that ends with its connection. */
const figure = (client, value) => html`<${Amount} value=${value} isMore=${client.session_expiry_seconds === 0 && isSilent(client.node)} />`;

const COLUMNS = [
  {
    title: 'Client id',
    kind: 'mono',
    cell: (client) =>
      html`<div class="entry"><${Dot} level=${isKnownConnected(client) ? 'good' : 'off'} /><${ClientLink} id=${client.client_id} class="ink" data-row /></div>`,
  },
  {
    title: 'Connected for',
    width: 132,
    cell: (client) =>
      client.blocked
        ? html`<span class="bad">blocked</span>`
        : isKnownConnected(client)
        ? html`<${Age} at=${client.since} />`
        : isConnected(client)
        ? html`<span class="soft">unknown</span>`
        : html`<span class="soft">offline <${Age} at=${client.since} /></span>`,
  },
  { title: 'User', width: 112, cell: (client) => client.user },
  { title: 'Address', width: 168, kind: 'mono soft optional', cell: (client) => client.address },
  { title: 'Node', width: 84, fit: (client) => nodeName(client.node), cell: (client) => html`<${NodeName} id=${client.node} />` },
  { title: 'Protocol', width: 72, kind: 'soft optional', cell: (client) => client.protocol },
  {
    title: 'Subscriptions',
    width: 104,
    kind: 'right optional',
    cell: (client) => figure(client, client.subscriptions),
  },
  { title: 'In flight', width: 72, kind: 'right optional', cell: (client) => figure(client, client.inflight) },
  {
    title: 'Waiting',
    width: 128,
    kind: 'right',
    // The bar begins at a hundred messages, and is full at a million.
    cell: ({ waiting, waiting_is_estimate: isEstimate }) =>
      isEstimate
        ? html`<span class="soft" title="An upper bound. Open the client for the exact count.">up to ${number(waiting)}</span>`
        : html`<${Bar} share=${(Math.log10(waiting) - 2) / 4} width=${56} color="warn" /><${Amount} value=${waiting} />`,
  },
];

/** `all` is the list, if it has every session. The counts of the cluster are of another moment than its rows. */
function summary(all) {
  if (connectionsUnknown.value) return `The number of connected clients is unknown, because ${connectionsUnknown.value}.`;
  const connected = all?.filter(isConnected).length;
  const sessions = all ? { connected, disconnected: all.length - connected } : cluster.value?.sessions;
  return sessions && `${number(sessions.connected)} connected, ${number(sessions.disconnected)} offline`;
}

export default function Clients({ query }) {
  const filter = Object.fromEntries([...FILTERS, 'order'].map((name) => [name, query[name]]));
  const list = useList('clients', { ...filter, waiting: true });
  const items = list.data?.items ?? [];
  const isWhole = list.data && !list.data.next_cursor && !list.asOf && !Object.values(filter).some(Boolean);
  const [chosen, setSelected] = useState([]);
  // An action must not reach clients that a new filter hides, or that have left the list, as an offline one that has returned.
  const listed = new Set(chosen.length ? items.map((client) => client.client_id) : []);
  const selected = chosen.filter((id) => listed.has(id));
  if (selected.length < chosen.length) setSelected(selected);
  useLayoutEffect(() => setSelected([]), Object.values(filter));
  const columns = [may('operator') && selectColumn(items, selected, setSelected), ...COLUMNS];
  const keys = { move: ['j', 'k'], open: ['Enter'], ...(may('operator') && { select: ['x'] }), filter: ['f'] };
  return html`
    <div class="title">
      <${Title}>Clients<//>
      <p class="soft">${summary(isWhole ? items : null)}</p>
    </div>
    ${selected.length
      ? html`<${Selection} ids=${selected} onSelect=${setSelected} onChanged=${list.reload} />`
      : html`<${Filters} query=${query} />`}
    <${List}
      label="Clients"
      kind="inset"
      rowHeight=${34}
      list=${list}
      columns=${columns}
      keys=${keys}
      keyOf=${(client) => client.client_id}
      isSelected=${(client) => selected.includes(client.client_id)}
      empty=${html`<${NoClients} query=${query} />`}
    />
  `;
}

function Filters({ query }) {
  const nodes = (cluster.value?.nodes ?? []).map(({ id }) => [String(id), nodeName(id)]);
  const unfiltered = Object.fromEntries(FILTERS.map((name) => [name, '']));
  const show = (view) => setQuery(view === 'backlog' ? { ...unfiltered, order: view } : { ...UNORDERED, state: view });
  return html`<div class="toolbar">
    <${Filter} name="contains" label="Client id contains" class="long" data-key="f" clears=${UNORDERED} />
    <${Choice} label="State" options=${VIEWS} value=${query.order ?? query.state ?? ''} onChange=${show} />
    <div class="end actions">
      <${FilterMenu} name="user" label="User" prompt="User name" clears=${UNORDERED} />
      <${FilterMenu} name="address" label="Address" prompt="Address begins with" clears=${UNORDERED} />
      <${FilterMenu} name="node" label="Node" options=${nodes} clears=${UNORDERED} />
    </div>
  </div>`;
}

function NoClients({ query }) {
  const used = FILTERS.filter((name) => query[name]);
  if (query.order) return html`<${State} title="No client has a backlog" text="Every session has received its messages." />`;
  if (!used.length) return html`<${TrySubscribe} title="No client has connected yet" />`;
  const all = used.map((name) => `${name} "${query[name]}"`).join(' and ');
  const title = used.join() === 'contains' ? `No client id contains "${query.contains}"` : `No client has ${all}`;
  return html`<${NoMatch} title=${title} names=${FILTERS} />`;
}

function selectColumn(clients, selected, setSelected) {
  const toggle = (id) =>
    setSelected(selected.includes(id) ? selected.filter((other) => other !== id) : [...selected, id].slice(0, SELECTED_MAX));
  const toggleAll = () => setSelected(selected.length ? [] : clients.slice(0, SELECTED_MAX).map((client) => client.client_id));
  return {
    width: 30,
    title: html`<label>
      <input
        type="checkbox"
        checked=${selected.length > 0}
        onChange=${toggleAll}
        indeterminate=${selected.length > 0 && selected.length < clients.length}
      />
      <span class="unseen">Select all loaded clients</span>
    </label>`,
    cell: ({ client_id: id }) =>
      html`<input
        type="checkbox"
        aria-label="Select ${id}"
        data-key="x"
        checked=${selected.includes(id)}
        onChange=${() => toggle(id)}
      />`,
  };
}

/** Actions for the selected clients. Those for which an action fails stay selected. */
function Selection({ ids, onSelect, onChanged }) {
  const [asked, setAsked] = useState(null);
  const clients = count(ids.length, 'client');
  const request = { method: 'POST', path: 'disconnect', body: { client_ids: ids, forget: asked === 'Remove' } };
  async function disconnect() {
    const { failed } = await send('POST', request.path, request.body);
    onSelect(failed);
    onChanged();
    if (failed.length) throw new Error(`the cluster did not confirm the action for ${count(failed.length, 'client')}`);
  }
  return html`<div class="selection">
    <div class="toolbar">
      <b>${clients} selected</b>
      <button class="link" data-key="Escape" onClick=${() => onSelect([])}>Select none</button>
      <div class="end actions">
        ${['Disconnect', 'Remove'].map(
          (action) => html`<button class="bad" onClick=${() => setAsked(action)}>${action}</button>`,
        )}
      </div>
    </div>
    ${asked &&
      html`<${Confirm} key=${asked} action="${asked} ${clients}" request=${request} onConfirm=${disconnect} onClose=${setAsked}>
        ${asked === 'Remove'
          ? 'The clients are disconnected. Their sessions, subscriptions and waiting messages are deleted permanently.'
          : 'Will messages are published. Durable sessions are kept, and the clients can connect again.'}
      <//>`}
  </div>`;
}
