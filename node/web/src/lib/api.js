/** Requests to the admin API, and the login that they use. */
import { signal } from '@preact/signals';
import { withQuery } from './router.js';

const ANSWER_MAX_MS = 25_000;
const ROLES = ['metrics', 'viewer', 'operator', 'admin'];

/** The user: `{name, role, payloads}`. The name is empty while the cluster has neither an administrator nor access control. */
export const identity = signal(/** @type {Record<string, any> | null} */ (null));
/** Whether the node asks for a login. */
export const needsLogin = signal(false);
/** Whether it does so although there is no administrator who could log in. */
export const lacksAdministrator = signal(false);
/** A change that waits until the first administrator is created. */
export const awaitedAdministrator = signal(/** @type {{resolve: Function, reject: Function} | null} */ (null));
/** Tells the other tabs of a logout. A hidden one asks the node for nothing, so it would keep its data. */
export const logouts = new BroadcastChannel(`logout ${location.pathname}`);
logouts.addEventListener('message', () => location.reload());
let clockOffset = 0;

/** The time of the node, ms since 1970. The clock of the browser may be wrong. */
export const now = () => Date.now() + clockOffset;

/** Whether the user has at least this role, or the right `payloads`. */
export function may(least) {
  const { role, payloads } = identity.value ?? {};
  if (least === 'payloads') return may('admin') || (may('viewer') && payloads);
  return ROLES.indexOf(role) >= ROLES.indexOf(least);
}

/** An error response (RFC 9457). Status 0: there was no response. */
export class Problem extends Error {
  constructor(status, { detail, code }) {
    super(detail ?? 'the node does not respond');
    Object.assign(this, { status, code, isTemporary: !status || status === 429 || status >= 500 });
  }
}

/** Tag for paths, which encodes each value. */
export const path = (parts, ...values) => String.raw(parts, ...values.map(encodeURIComponent));

/**
 * Sends a request to a path below `api/v1`, and returns the response.
 * @throws {Problem}
 */
export async function request(target, options) {
  // The browser would resolve a name of dots, and the request would reach another object. The node removes the mark.
  target = target.replace(/\/(\.\.?)(?=[/?]|$)/g, '/%FF$1');
  const defaults = { cache: 'no-store', signal: AbortSignal.timeout(ANSWER_MAX_MS) };
  const response = await fetch(`api/v1/${target}`, { ...defaults, ...options }).catch(() => null);
  if (!response) throw new Problem(0, {});
  const offset = Date.parse(response.headers.get('date')) - Date.now();
  clockOffset = Math.abs(offset) > 5000 ? offset : 0;
  if (response.ok) return response;
  const problem = new Problem(response.status, await response.json().catch(() => ({})));
  if (response.status === 401) {
    lacksAdministrator.value = problem.code === 'no_administrator';
    needsLogin.value = true;
  }
  throw problem;
}

/** Reads JSON. */
export const get = async (target, query) => (await request(withQuery(target, query))).json();
