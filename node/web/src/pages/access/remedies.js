/** Where the console mends each kind of refusal. The node gives the code, its subject and the remedy in words. */
import { html } from 'lib/html.js';
import { link } from 'lib/router.js';
import { roleLink } from './rules.js';

/**
 * @typedef {Record<string, string | undefined>} Subject
 * @typedef {[label: string, address: string]} Place
 */

/** @type {(subject: Subject, edit?: string) => string} */
const userLink = ({ user, client_id }, edit) => link('access', 'users', { user, client_id, edit });

/** @type {(subject: Subject) => Place} */
const openProvider = ({ provider }) => ['Open provider', link('access', 'providers', { name: provider })];

/** @type {(subject: Subject) => Place} */
const openRole = ({ role }) => [role ? 'Open role' : 'Open roles', roleLink(role)];

/** @type {(subject: Subject) => Place} */
const openSetting = ({ setting = '' }) => ['Open settings', link('settings', '', { key: setting.replace('listener.*', '') })];

/** @type {(subject: Subject) => Place} */
function giveRole(subject) {
  if (subject.role) return ['Create role', link('access', 'roles', { new: 1, called: subject.role, action: 'publish', topic: subject.topic })];
  if (subject.provider) return openProvider(subject);
  return subject.user || subject.client_id ? ['Change roles', userLink(subject, 'roles')] : openRole(subject);
}

/**
 * `null`: the remedy is in the device or in a file.
 * @type {Record<string, ((subject: Subject) => Place | null) | null>}
 */
const PLACES = {
  blocked: ({ block }) => ['Open block', link('access', 'blocks', { remove: block })],
  user_disabled: (subject) => ['Enable user', userLink(subject, 'enable')],
  client_id_not_allowed: (subject) => ['Edit client ids', userLink(subject, 'roles')],
  too_many_failures: null,
  token_refused: openProvider,
  no_certificate_rule: () => ['Add rule', link('access', 'certificates', { new: 1 })],
  // Not the form for a new password: that would lock out the devices that work.
  wrong_password: (subject) => ['Open user', userLink(subject)],
  wrong_file_password: null,
  no_secret: (subject) => ['Open user', userLink(subject)],
  node_busy: () => ['Open overview', link('overview')],
  provider_unavailable: openProvider,
  provider_disabled: openProvider,
  provider_missing: ({ provider }) => ['Add provider', link('access', 'providers', { new: 1, called: provider })],
  provider_refused: openProvider,
  unknown_user: (subject) => (subject.user ? ['Create user', userLink(subject, 'new')] : null),
  no_credentials: null,
  no_role: giveRole,
  topic_not_allowed: ({ role, topic }) => (role ? ['Add rule', roleLink(role, { action: 'publish', topic })] : openRole({})),
  topic_denied: openRole,
  acl_file: openSetting,
  reserved_topic: null,
  role_mismatch: openRole,
  replay_not_allowed: openRole,
  quota: openRole,
  topic_rule: (subject) => ['Open rule', link('rules', '', { name: subject.topic_rule })],
  access_withdrawn: null,
  foreign_session: ({ client_id }) => ['Open session', link('clients', client_id)],
  ack_timeout: ({ share }) => ['Open share', link('shared', '', { name: share })],
  kafka_view: ({ view }) => ['Open view', link('kafka', 'views', { name: view })],
  kafka_group: ({ group }) => ['Open groups', link('kafka', '', { group })],
  setting: openSetting,
  wrong_listener: () => ['Open listeners', link('connect')],
  tls: null,
  protocol: null,
};

/**
 * A link to the page that mends a refusal. One without a known code gets none, because a guess can do harm.
 * @param {{code?: string, subject?: Subject, kind?: string}} props
 */
export function RemedyLink({ code = '', subject = {}, kind }) {
  const place = Object.hasOwn(PLACES, code) && PLACES[code]?.(subject);
  return place && html`<a class=${kind} href=${place[1]}>${place[0]}</a>`;
}
