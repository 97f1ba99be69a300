/** One cell for each replica: a filled one leads, an outlined one follows, a dashed one is behind. */
import { count } from 'lib/format.js';
import { classes, html } from 'lib/html.js';
import { isSilent, nodeName } from 'lib/nodes.js';
import { nodeColor } from 'ui/marks.js';

/** With more partitions, cells shrink and lose their numbers. */
const NUMBERED_MAX = 32;
/** With more partitions, counts replace the cells. */
const CELLS_MAX = 128;
/** Entries that a replica may lack without being behind. Some are always on their way. */
const UNDER_WAY_MAX = 50;
const WORDS = { leads: 'is the leader', follows: 'is a follower', behind: 'is lagging', absent: 'has no replica' };

/** The Raft groups by their kind. */
const kinds = (view) => [
  { title: 'partitions', name: 'partition', groups: view.partitions },
  { title: 'session groups', name: 'session group', groups: view.session_groups },
  { title: 'meta', name: 'meta group', groups: view.meta_group ? [{ ...view.meta_group, id: '' }] : [] },
];

function roleOf(node, group) {
  const replica = group.replicas.find((one) => one.node === node.id);
  if (!replica) return 'absent';
  if (isSilent(node.id) || replica.behind > UNDER_WAY_MAX) return 'behind';
  return group.leader === node.id ? 'leads' : 'follows';
}

function summary(node, view) {
  const roles = view.partitions.map((group) => roleOf(node, group));
  const [leads, follows, behind] = ['leads', 'follows', 'behind'].map((role) => roles.filter((own) => own === role).length);
  return `leads ${count(leads, 'partition')}, follows in ${follows}, lags in ${behind}`;
}

/** The column of the table of nodes. */
export function replicaColumn(view) {
  if (view.partitions.length > CELLS_MAX) return { title: 'Replicas', cell: (node) => summary(node, view) };
  const isDense = view.partitions.length > NUMBERED_MAX;
  const strip = (content, kind, rest) =>
    html`<div class=${classes('replicas', isDense && 'dense', kind)} ...${rest}>
      ${kinds(view).map((one) => html`<div style=${{ '--count': one.groups.length }}>${content(one)}</div>`)}
    </div>`;
  function cell(node) {
    const cells = ({ name, groups }) =>
      groups.map(
        (group) =>
          html`<i
            class="replica ${roleOf(node, group)}"
            title="${name} ${group.id}: ${nodeName(node.id)} ${WORDS[roleOf(node, group)]}"
          />`,
      );
    return strip(cells, '', { role: 'img', 'aria-label': summary(node, view), style: { color: nodeColor(node.id) } });
  }
  return {
    title: isDense ? 'Replicas' : strip(({ groups }) => groups.map(({ id }) => html`<span>${id}</span>`)),
    label: 'Replicas',
    kind: 'wide',
    cell,
    footer: strip(({ title }) => html`<span class="soft">${title}</span>`, 'names'),
  };
}

/** Explains the cells, and names the replica that is furthest behind. */
export function Legend({ view }) {
  const all = kinds(view).flatMap(({ name, groups }) =>
    groups.flatMap(({ id, replicas }) => replicas.map((one) => ({ ...one, name: `${name} ${id}`.trim() }))),
  );
  const [worst, ...others] = all.filter(({ behind }) => behind > UNDER_WAY_MAX).sort((one, other) => other.behind - one.behind);
  return html`<p class="legend actions small soft">
    <i class="replica leads" />leader<i class="replica" />follower<i class="replica behind" />
    lagging${worst && `: ${nodeName(worst.node)}, ${worst.name}, by ${count(worst.behind, 'entry', 'entries')}`}
    ${others.length > 0 && `, and ${count(others.length, 'other')}`}
  </p>`;
}
