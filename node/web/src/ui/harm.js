/** What a change would do, as the node states it before the change is made. */
import { capital } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { send } from 'lib/send.js';
import { Notice } from './states.js';

/**
 * @typedef {{effects: string[], unknown: string[], connections: number, many: boolean, ask?: string}} Harm
 * @typedef {{method: string, path: string, body?: object}} PlannedRequest
 */

/**
 * @param {PlannedRequest} request
 * @returns {Promise<Harm>}
 */
export function findHarm(request) {
  /** @param {Error & {isTemporary: boolean}} error */
  const failed = (error) => {
    // After any other error the request itself fails.
    const unknown = error.isTemporary ? [`the change could not be checked: ${error.message}`] : [];
    return { effects: [], unknown, connections: 0, many: false };
  };
  return send('POST', 'harm', { request }).catch(failed);
}

/** @param {{harm: Harm}} props */
export const HarmNotices = ({ harm }) => [
  harm.effects.map((effect) => html`<${Notice} level="warn" title="Harm.">${capital(effect)}.<//>`),
  harm.unknown.map((part) => html`<${Notice} level="warn" title="Unknown harm.">${capital(part)}.<//>`),
];

/** @param {{request: PlannedRequest}} props */
export function PlannedHarm({ request }) {
  const { data } = useLoad(() => findHarm(request), [JSON.stringify(request)]);
  return data ? html`<${HarmNotices} harm=${data} />` : html`<small>Checking what this would do.</small>`;
}
