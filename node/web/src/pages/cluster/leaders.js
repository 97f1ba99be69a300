/** Who led each partition in the last hour: pale for the usual leader, strong for another one. */
import { get } from 'lib/api.js';
import { html } from 'lib/html.js';
import { rates } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { nodeName } from 'lib/nodes.js';
import { Amount } from 'ui/amount.js';
import { nodeColor } from 'ui/marks.js';
import { Loaded } from 'ui/states.js';
import { Timeline, axis, spanStyle } from 'ui/timeline.js';

/** The terms of office in a partition, as `{node, from, to}`. `events` are the newest first. */
function terms(partition, events) {
  const found = [];
  let [node, to] = [partition.leader, Infinity];
  for (const change of events.filter((one) => one.kind === 'leader_changed' && one.partition === partition.id)) {
    found.push({ node: change.node, from: Date.parse(change.to ?? change.from), to });
    [node, to] = [change.previous_node, Date.parse(change.from)];
  }
  // Nothing is known of the time before the first rates.
  found.push({ node, from: Date.parse(rates.value[0]?.time) || axis.value.to, to });
  return found.filter((term) => term.node && term.to > Math.max(term.from, axis.value.from));
}

export function Leaders({ view }) {
  const events = useLoad(() => get('cluster/events', { since: '-1h' }), [], view);
  const used = view.partitions.filter(({ id, messages }) => !(id < view.sealed_partitions) || messages !== 0);
  function track(partition, items) {
    const all = terms(partition, items);
    const usual = partition.preferred_leader ?? partition.leader;
    const bar = ({ node, from, to }) =>
      html`<i
        class="span ${node === usual ? 'usual' : ''}"
        title=${nodeName(node)}
        style=${{ ...spanStyle(from, to), color: nodeColor(node) }}
      />`;
    return html`<div class="track">
      <div class="soft">${partition.id < view.sealed_partitions ? 'sealed' : 'partition'} ${partition.id}</div>
      <div class="plot" role="img" aria-label="Led by ${all.map(({ node }) => nodeName(node)).join(', before by ') || 'nobody'}">
        ${all.map(bar)}
      </div>
      <div class="right"><${Amount} value=${partition.messages} isMore=${!partition.leader} /></div>
    </div>`;
  }
  return html`<section>
    <div class="actions">
      <h2>Leaders over time</h2>
      <small>full colour: the leader was not the preferred one</small>
      <small class="end">messages stored</small>
    </div>
    <${Loaded} from=${events}>
      ${({ items }) => html`<${Timeline} kind="leaders">${used.map((one) => track(one, items))}<//>`}
    <//>
  </section>`;
}
