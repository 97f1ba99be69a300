/** Who leads what, and who is behind? */
import { useState } from 'preact/hooks';
import { diskUse } from 'lib/disk.js';
import { bytes, capital, count, number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { cluster, connectionsUnknown, health, isOutdated } from 'lib/live.js';
import { isSilent, nodeName } from 'lib/nodes.js';
import { send } from 'lib/send.js';
import { Amount } from 'ui/amount.js';
import { CatchUpMeter, remainder } from 'ui/catch-up.js';
import { needs } from 'ui/controls.js';
import { Age } from 'ui/details.js';
import { Confirm } from 'ui/forms.js';
import { Meter, NodeName } from 'ui/marks.js';
import { Loading, Notice } from 'ui/states.js';
import { Table } from 'ui/table.js';
import { Title } from 'ui/title.js';
import { AddNode } from './cluster/add-node.js';
import { Leaders } from './cluster/leaders.js';
import { Links } from './cluster/links.js';
import { Legend, replicaColumn } from './cluster/replicas.js';
import { Reshape } from './cluster/reshape.js';
import { StoredMessages } from './cluster/retention.js';

/** The request and the effect of each action on a node. */
const ACTIONS = {
  Drain: ['POST', '/drain', 'The clients, replicas and leaders of this node move to other nodes.'],
  Undrain: ['DELETE', '/drain', 'The node accepts clients, replicas and leaders again.'],
  Remove: ['DELETE', '', 'The node leaves the cluster permanently. Its id is never reused.'],
};
const ACTIONS_BY_STATE = { alive: ['Drain'], draining: ['Undrain', 'Remove'], dead: ['Remove'], joining: ['Remove'] };

const newestVersion = (nodes) =>
  nodes
    .map(({ version }) => version)
    .sort(new Intl.Collator('en', { numeric: true }).compare)
    .at(-1);

function sentence({ nodes, partitions, commits = {} }) {
  if (isOutdated.value) return 'This is the last known state.';
  if (health.value?.level !== 'good') return health.value?.sentence;
  const copies = Math.min(...partitions.map(({ replicas }) => replicas.length));
  const older = nodes.filter(({ version }) => version && version !== newestVersion(nodes));
  const versions = older.map(({ id, version }) => ` ${capital(nodeName(id))} still runs ${version}.`);
  if (!older.length && new Set(Object.values(commits)).size > 1) versions.push(' The nodes run different commits.');
  return `Every partition has a leader and ${count(copies, 'replica')}.${versions.join('')}`;
}

export default function Cluster() {
  const view = cluster.value;
  const [isAdding, setAdding] = useState(false);
  const [isReshaping, setReshaping] = useState(false);
  return html`
    <div class="title">
      <${Title}>Cluster<//>
      <p class="soft">${view && sentence(view)}</p>
      <button class="end" aria-expanded=${isReshaping} ...${needs('admin')} onClick=${() => setReshaping(!isReshaping)}>Reshape</button>
      <button aria-expanded=${isAdding} data-key=${isAdding ? 'Escape' : null} onClick=${() => setAdding(!isAdding)}>
        Add a node
      </button>
    </div>
    ${view
      ? html`
          ${isReshaping && html`<${Reshape} view=${view} onClose=${() => setReshaping(false)} />`}
          ${isAdding && html`<${AddNode} view=${view} />`}
          <${Nodes} view=${view} />
          <${Legend} view=${view} />
          ${view.link_problems.length > 0 && html`<${Links} links=${view.link_problems} />`}
          <${StoredMessages} />
          <${Leaders} view=${view} />
        `
      : html`<${Loading} rows=${3} height=${55} />`}
  `;
}

const hasLinkKey = (view) => view.link_trust?.some(({ keys }) => keys.length > 0);

function clientsOf({ id, state, clients }) {
  const isKnown = clients !== null && !isSilent(id) && !connectionsUnknown.value;
  return state !== 'dead' && html`<${Amount} value=${isKnown ? clients : 0} isMore=${!isKnown} />`;
}

function Nodes({ view }) {
  const [asked, setAsked] = useState(null);
  const newest = newestVersion(view.nodes);
  const actionsOf = ({ state }) => (view.nodes.length > 1 && ACTIONS_BY_STATE[state]) || [];
  const buttons = (node) =>
    actionsOf(node).map(
      (action) =>
        html` <button class="small" ...${needs('operator')} onClick=${() => setAsked({ id: node.id, action })}>${action}</button>
        `,
    );
  const disk = (node) =>
    node.disk_bytes > 0 &&
    !isSilent(node.id) &&
    html`
      <${Meter} share=${diskUse(node).share} />
      <small class=${node.disk_full ? 'bad' : ''}>${node.disk_full ? 'full' : `${bytes(diskUse(node).free)} free`}</small>
    `;
  const columns = [
    {
      title: 'Node',
      width: 172,
      fit: ({ id }) => nodeName(id),
      cell: ({ id, address }) => html`<b><${NodeName} id=${id} /></b><code class="soft">${address}</code>`,
    },
    {
      title: 'Version',
      width: 108,
      kind: 'version',
      cell: ({ id, version }) =>
        html`<span class=${version === newest ? '' : 'warn'}>${version}</span><code class="soft">${view.commits?.[id]}</code>`,
    },
    { title: 'Clients', width: 80, kind: 'right', cell: clientsOf },
    { title: 'Disk', width: 132, kind: 'optional', cell: disk },
    replicaColumn(view),
    { width: view.nodes.some((node) => actionsOf(node).length > 1) ? 150 : 80, kind: 'right', cell: buttons },
  ];
  function detail(node) {
    if (asked?.id !== node.id) return progress(node, view.drains?.[node.id]);
    const [method, suffix, effect] = ACTIONS[asked.action];
    const keepsKey = asked.action === 'Remove' && hasLinkKey(view);
    return html`<${Confirm}
      key=${asked.action}
      action="${asked.action} ${nodeName(node.id)}"
      request=${asked.action === 'Remove' && { method, path: `cluster/nodes/${node.id}` }}
      onClose=${setAsked}
      onConfirm=${() => send(method, `cluster/nodes/${node.id}${suffix}`)}
    >
      ${effect}${keepsKey && ' Its machine can join as a new node until you replace the link key.'}
    <//>`;
  }
  return html`<${Table}
    label="Nodes"
    kind="nodes"
    columns=${columns}
    items=${view.nodes}
    keyOf=${({ id }) => id}
    detail=${detail}
  />`;
}

/** What a drained node keeps because the other nodes are too few. */
function kept(drain) {
  const parts = [drain?.kept_replicas && count(drain.kept_replicas, 'replica'), drain?.keeps_meta_vote && 'its vote in the meta group'];
  return parts.some(Boolean) ? `It keeps ${parts.filter(Boolean).join(' and ')} until another node joins.` : '';
}

/** What a node that does not serve is doing, or what to do about it. */
function progress({ state, unreachable, since, clients, leads, votes, replicas, catching_up: catchUp }, drain) {
  if (catchUp) {
    return html`<div class="catch-up">
      <${Notice} level="warn" title="Catching up: ${remainder(catchUp)}.">
        ${catchUp.delays_serving ? 'The node accepts clients when it has caught up.' : 'Subscribers on this node receive messages late.'}
      <//>
      <${CatchUpMeter} ...${catchUp} />
    </div>`;
  }
  if (unreachable && state === 'alive') return html`<${Notice} level="warn" title="No response.">Its replicas are shown as lagging until it responds.<//>`;
  const own = clients === null || unreachable ? '' : `has ${count(clients, 'client')}, `;
  const left = `The node ${own}leads ${count(leads, 'group')} and votes in ${number(votes)}.`;
  switch (state) {
    case 'dead':
      return html`<${Notice} level="bad" title=${html`Down${since && html` for <${Age} at=${since} />`}.`}>
        Restart the node with its data directory, and it catches up. If its disk is lost, add a new node and remove this one.
      <//>`;
    case 'draining':
      return html`<${Notice} level="plain" title=${clients || !drain?.complete ? 'Draining.' : 'Drained.'}>${left} ${kept(drain)}<//>`;
    case 'joining':
      return html`<${Notice} level="plain" title="Joining.">The node has ${count(replicas, 'replica')} so far.<//>`;
    case 'removed':
      return html`<${Notice} level="plain" title="Being removed.">${count(replicas, 'replica is', 'replicas are')} left.<//>`;
    default:
      return null;
  }
}
