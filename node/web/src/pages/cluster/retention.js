/** How the stored messages divide into history and owed messages, and who is owed most. */
import { get } from 'lib/api.js';
import { bytes, percent } from 'lib/format.js';
import { html } from 'lib/html.js';
import { cluster } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { link } from 'lib/router.js';
import { Failure } from 'ui/states.js';
import { Table } from 'ui/table.js';

/**
 * @typedef {{name: string, shared: boolean, bytes: number}} Holder
 * @typedef {{description: string, bytes: number}} Keeper
 * @typedef {{history_bytes: number, owed_bytes: number, holders: Holder[], keepers: Keeper[]}} Usage
 */

/**
 * The holders that are no sessions: the start of the name, the kind, and the page for the rest of the name.
 * @type {[string, string, (name: string) => string][]}
 */
const OTHER_HOLDERS = [
  ['$integration/', 'integration', (name) => link('integrations', name)],
  ['$dead_letter/rule:', 'dead letters', (name) => link('rules', '', { name })],
  ['$dead_letter/', 'dead letters', (name) => link('integrations', name)],
  ['$dead_letter_shared/', 'dead letters', () => link('shared')],
];

/** @param {Holder} holder */
function described({ name, shared }) {
  const other = OTHER_HOLDERS.find(([prefix]) => name.startsWith(prefix));
  if (other) return { kind: other[1], page: other[2](name.slice(other[0].length)) };
  if (shared) return { kind: 'shared subscription', page: link('shared', '', { name }) };
  return { kind: 'session', page: link('clients', name) };
}

/** @type {{title: string, width?: number, kind?: string, cell: (holder: Holder) => unknown}[]} */
const COLUMNS = [
  { title: 'Owed most', cell: (holder) => html`<a href=${described(holder).page}>${holder.name}</a>` },
  { title: 'Kind', width: 180, kind: 'optional', cell: (holder) => described(holder).kind },
  { title: 'Size', width: 100, kind: 'right', cell: ({ bytes: size }) => bytes(size) },
];

/** @param {Usage} usage */
function Division({ history_bytes: history, owed_bytes: owed, holders, keepers }) {
  return html`
    <div class="division">
      <div class="parts">${owed > 0 && html`<i class="owed" style=${{ width: percent(owed / (owed + history)) }} />`}</div>
      <p><i class="swatch owed" /><b>${bytes(owed)}</b> owed to sessions</p>
      <p><i class="swatch" /><b>${bytes(history)}</b> of history</p>
    </div>
    ${keepers.map(
      (keeper) => html`<p class="small soft">${bytes(keeper.bytes)} of history beyond the limits is kept for ${keeper.description}.</p>`,
    )}
    ${holders.length > 0 &&
    html`<${Table}
      label="Sessions that are owed most"
      columns=${COLUMNS}
      items=${holders}
      keyOf=${(/** @type {Holder} */ { name, shared }) => `${shared} ${name}`}
    />`}
  `;
}

export function StoredMessages() {
  const usage = useLoad(() => get('retention'), []);
  // The leader of each partition reports its part.
  const isPartial = cluster.value.partitions.some((/** @type {{leader: ?number}} */ { leader }) => !leader);
  const known = usage.data ? html`<${Division} ...${usage.data} />` : usage.error && html`<${Failure} ...${usage} />`;
  return html`<section>
    <div class="actions">
      <h2>Stored messages</h2>
      <small>estimated, without replicas</small>
    </div>
    ${isPartial ? html`<p class="soft">Their size is unknown while a partition has no leader.</p>` : known}
  </section>`;
}
