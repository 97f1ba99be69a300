/**
 * Whether a listener accepts clients without a user name, so that the console offers only commands that work.
 * The API has no field for it. The rules here repeat those of `allow_anonymous` in docs/reference/configuration.md.
 */
import { get, may } from './api.js';
import { getFirst } from './list.js';
import { useLoad } from './load.js';

/**
 * @typedef {'allowed' | 'refused' | 'unknown'} AnonymousAccess `unknown`: the user's role may not read what decides it,
 *   or the audit log is too long to search.
 * @typedef {{key: string, values: {node: number, value: string | null, source: string}[]}} Setting
 * @typedef {{node: number, name: string}} Listener
 */

/** Audit records that are searched for a user who has been removed. */
const AUDIT_RECORDS_MAX = 1000;

/** @param {string} target */
const hasItems = async (target) => (await getFirst(target, { limit: 1 })).items.length > 0;

/**
 * What applies if no setting decides: the first stored user, or any provider, locks anonymous clients out.
 * @returns {Promise<AnonymousAccess>}
 */
async function accessByStoredUsers() {
  if (may('operator') && (await hasItems('access/users'))) return 'refused';
  if (!may('admin')) return 'unknown';
  if (await hasItems('access/providers')) return 'refused';
  // The cluster stays closed after its last user is removed.
  /** @type {{items: {changes: {kind: string}[]}[], next_cursor: string | null}} */
  const { items, next_cursor: hasMore } = await getFirst('audit', { limit: AUDIT_RECORDS_MAX });
  if (items.some(({ changes }) => changes.some(({ kind }) => kind === 'credential'))) return 'refused';
  return hasMore ? 'unknown' : 'allowed';
}

/**
 * What the settings of a node say about one of its listeners. Returns `null` if they leave it to the stored users.
 * @param {Setting[]} settings
 * @param {Listener} listener
 * @returns {AnonymousAccess | null}
 */
function accessBySettings(settings, { node, name }) {
  /** @param {string} key */
  const ofNode = (key) =>
    settings.find((one) => one.key === key)?.values.find((one) => one.node === node && one.source !== 'default')?.value ?? null;
  /** @param {string} key */
  const ofListener = (key) => ofNode(`listener.${name}.${key}`);
  // The certificate names the user, so the command needs no login.
  if (ofListener('user_from_certificate') === 'true') return 'allowed';
  const hasOwnUsers = ofListener('providers') !== null || ofListener('password_file') !== null;
  const isAllowed = ofListener('allow_anonymous') ?? (hasOwnUsers ? 'false' : ofNode('allow_anonymous'));
  if (isAllowed !== null) return isAllowed === 'true' ? 'allowed' : 'refused';
  return ofListener('acl_file') || ofNode('access.acl_file') || ofNode('access.password_file') ? 'refused' : null;
}

/** Reads what decides about anonymous clients. Returns a function that tells it for a listener. */
export async function loadAnonymousAccess() {
  const [settings, byUsers] = await Promise.all([
    get('settings').catch(() => null),
    accessByStoredUsers().catch(() => /** @type {const} */ ('unknown')),
  ]);
  /** @type {(listener?: Listener) => AnonymousAccess} */
  return (listener) => (settings && listener ? (accessBySettings(settings.items, listener) ?? byUsers) : 'unknown');
}

/**
 * The same for one listener, as a hook. Returns `undefined` while it loads.
 * @param {Listener} [listener]
 * @returns {AnonymousAccess | undefined}
 */
export const useAnonymousAccess = (listener) => useLoad(loadAnonymousAccess, []).data?.(listener);
