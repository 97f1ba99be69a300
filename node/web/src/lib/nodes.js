/** The names and colours of nodes, and which of them are heard. */
import { cluster, connectionsUnknown } from './live.js';

const COLORS = 6;

/** @type {() => {id: number, state: string, unreachable: boolean}[]} */
const members = () => cluster.value?.nodes ?? [];

/** @type {(id: number) => string | undefined} */
export const hostOf = (id) => cluster.value?.hosts?.[id];

/**
 * node 2 (kelp-1), as in the sentences of the API.
 * @param {number} id
 */
export const nodeName = (id) => `node ${id}${hostOf(id) ? ` (${hostOf(id)})` : ''}`;

/**
 * The name of a colour. It follows the place among the members, because their numbers have gaps. A former member is grey.
 * @param {number} id
 */
export function nodeColorName(id) {
  const place = members().findIndex((node) => node.id === id);
  return place < 0 ? 'soft' : `node-${(place % COLORS) + 1}`;
}

/**
 * Whether the figures that a node has reported may be outdated.
 * @param {number} id
 */
export const isSilent = (id) => members().some((node) => node.id === id && (node.unreachable || node.state === 'dead'));

/**
 * Whether a sum of present activity is too low without these nodes. A dead node serves nobody, but only a majority knows that it is dead.
 * @param {number[]} [missing]
 */
export const lacksActivity = (missing) =>
  members().some(({ id, state }) => missing?.includes(id) && (state !== 'dead' || connectionsUnknown.value));
