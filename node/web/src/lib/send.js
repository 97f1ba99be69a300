/** Requests that change something. The first view makes none, so it loads without this file. */
import { signal } from '@preact/signals';
import { awaitedAdministrator, identity, path, request } from './api.js';

/** Storing one of these starts access control, and the API then needs a login. */
const CLOSES_API = /^access\/((users|client_ids|providers)\/|roles\/anonymous$)/;

/** Whether the user's login has ended because the user has changed its password. */
export const hasChangedPassword = signal(false);

/** The user has answered a question with no. That ends an action, and is no failure. */
export class Cancelled extends Error {}

/**
 * Sends JSON, and returns the answer if there is one.
 * @param {string} method
 * @param {string} target
 * @param {any} [body]
 * @param {string | number | null} [version] The object must have this version; `null`: it must not exist.
 * @returns {Promise<any>}
 */
export async function send(method, target, body, version) {
  if (method === 'PUT' && identity.value?.name === '' && CLOSES_API.test(target)) {
    await new Promise((resolve, reject) => (awaitedAdministrator.value = { resolve, reject }));
  }
  /** @type {Record<string, string>} */
  const headers = { 'content-type': 'application/json' };
  if (version) headers['if-match'] = `"${version}"`;
  if (version === null) headers['if-none-match'] = '*';
  // The node ends the login before it answers, so another request may notice that first.
  const endsLogin = method === 'PUT' && (target === 'password' || (target === path`admins/${identity.value?.name}` && body.password));
  if (endsLogin) hasChangedPassword.value = true;
  const response = await request(target, { method, headers, body: JSON.stringify(body) }).catch((error) => {
    if (endsLogin) hasChangedPassword.value = false;
    throw error;
  });
  const text = await response.text();
  return text ? JSON.parse(text) : null;
}
