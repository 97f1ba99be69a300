/** Events of the cluster, with the routine ones folded together. */
import { count } from './format.js';

/**
 * @typedef {{kind: string, level: string, from: string, to: string | null, node: number | null, partition: number | null,
 *   detail: string}} ClusterEvent
 * @typedef {object} EventGroup One or more events of one kind. Times are ms since 1970.
 * @property {string} kind
 * @property {string} level
 * @property {number} from
 * @property {number} to `Infinity` while the event lasts.
 * @property {string} detail
 * @property {ClusterEvent[]} members The oldest first.
 */

/** Longest pause between two events that have one cause, such as the elections after a node has failed. */
export const BURST_GAP_MS = 15_000;

/**
 * One sentence for several events of one kind.
 * @param {ClusterEvent[]} members
 */
function summary(members) {
  const [{ kind }] = members;
  if (kind === 'access_changed') return `${members.length} changes to access control.`;
  const subjects = new Set(members.map(({ partition, node }) => partition ?? node)).size;
  if (kind === 'node_started') return subjects > 1 ? `${subjects} nodes started.` : members[members.length - 1].detail;
  return `${count(subjects, 'partition')} changed leader.`;
}

/**
 * Folds events of one kind that follow each other closely. Returns the groups, the oldest first.
 * @param {ClusterEvent[]} events The newest first, as the API lists them.
 * @param {{leader_changed?: number, node_started?: number, access_changed?: number}} gapsMs The kinds to fold, each with
 *   the longest pause within a group.
 */
export function foldEvents(events, gapsMs) {
  const gaps = new Map(Object.entries(gapsMs));
  /** @type {EventGroup[]} */
  const groups = [];
  for (const event of events.toReversed()) {
    const { kind, level, detail } = event;
    const from = Date.parse(event.from);
    const to = event.to ? Date.parse(event.to) : Infinity;
    const gap = gaps.get(kind);
    const group = gap && groups.findLast((one) => one.kind === kind && from - one.to < gap);
    if (group) {
      group.members.push(event);
      group.to = Math.max(group.to, to);
    } else {
      groups.push({ kind, level, from, to, detail, members: [event] });
    }
  }
  return groups.map((group) => (group.members.length > 1 ? { ...group, detail: summary(group.members) } : group));
}
