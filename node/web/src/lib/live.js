/** The state of the cluster, from the stream of the node. */
import { computed, signal } from '@preact/signals';
import { get, now } from './api.js';
import { follow, isVisible } from './stream.js';

const BEAT_MS = 10_000;

export const health = signal(null);
/** @type {import('@preact/signals').Signal<any>} */
export const cluster = signal(null);
/** The addresses of each node. */
export const listeners = signal([]);
/** Rates of the last hour in steps of ten seconds, the oldest first. */
export const rates = signal([]);
/** The newest step. */
export const latest = computed(() => rates.value.at(-1));
/** `{since, error, known}` while the stream fails. With `known`, health and cluster are still current. */
export const outage = signal(null);
/** Whether health and cluster are only the last known state. */
export const isOutdated = computed(() => Boolean(outage.value && !outage.value.known));
export const level = computed(() => (!isOutdated.value && health.value?.level) || 'off');
/** Why the recorded connections may be wrong, or `null`. Without a majority, the end of a connection is not recorded. */
export const connectionsUnknown = computed(() => {
  if (!isOutdated.value && health.value?.findings.some(({ code }) => code === 'no_majority')) return 'the cluster has no majority';
  return outage.value && 'this node sends no updates';
});
/** The time of the node, each second. */
export const clock = signal(now());
setInterval(() => (clock.value = now()), 1000);

/** Rises when the parts of a page are to load again: every ten seconds, and when the tab or a node returns or a node goes. */
export const beat = signal(0);
const isWatched = computed(() => isVisible.value && !outage.value);
const nextBeat = () => void (isWatched.peek() && (beat.value = beat.peek() + 1));
setInterval(nextBeat, BEAT_MS);
isWatched.subscribe(nextBeat);

const statesOf = ({ nodes }) => nodes.map(({ state, unreachable }) => [state, unreachable]).join();

/** Keeps the state current. Returns a function that ends it. */
export function followCluster() {
  let since = now();
  return follow('stream', {
    silenceMs: 12_000,
    onEvent(name, data) {
      if (name === 'health') health.value = data;
      if (name === 'cluster' && statesOf(data) !== statesOf(cluster.value ?? data)) nextBeat();
      if (name === 'cluster') cluster.value = data;
      if (name === 'rates') rates.value = [...rates.value, ...data.steps].slice(-361);
    },
    async onState(error) {
      if (!error) since = now();
      const before = since;
      // A node that is cut off still tells why.
      const known = error?.code === 'cut_off' && (await Promise.all([get('health'), get('cluster')]).catch(() => null));
      if (before !== since) return;
      if (known) [health.value, cluster.value] = known;
      outage.value = error && { since, error, known };
    },
  });
}
