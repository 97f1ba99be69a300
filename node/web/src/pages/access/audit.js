/** Who changed what, and when? */
import { get, may } from 'lib/api.js';
import { count } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { useLoad } from 'lib/load.js';
import { Filter, FilterMenu } from 'ui/controls.js';
import { Time } from 'ui/marks.js';
import { Loaded, State } from 'ui/states.js';
import { List, NoMatch } from 'ui/table.js';
import { WithPermissionTest } from './permission.js';

const NOUNS = {
  credential: 'user',
  admin: 'administrator',
  token: 'API token',
  certificate: 'certificate rule',
  view: 'Kafka view',
  topic_rule: 'topic rule',
  shared_policy: 'shared policy',
};
/** The kinds that the log can be filtered by. */
const KINDS = ['credential', 'role', 'block', 'provider', 'certificate', 'topic_rule', 'integration', 'view', 'shared_policy', 'admin', 'token'];
/** Fields whose names in the API are not their words. */
const FIELDS = { password_hash: 'strength of the password hash', client_ids: 'allowed client ids', require: 'condition', when: 'condition' };
const SWITCHES = ['enabled', 'disabled'];
/** Stored settings, whose names mean nothing to an operator. */
const SETTINGS = {
  limits: 'changed the rate limits',
  credentials_in_use: 'began to store users',
  passwordless_in_use: 'began to store users without a password',
};
const INTEGRATION_VERBS = {
  pause: 'paused',
  resume: 'resumed',
  seek: 'moved the cursor of',
  test: 'tested',
  dead_letters: 'retried dead letters of',
  discard_dead_letters: 'discarded dead letters of',
};

/** The name is `NAME/COMMAND`. A skip adds partition and offset. */
function integrationCommand({ name }) {
  const [integration, command, ...position] = name.split('/');
  const verb = command === 'skip' ? `skipped the message ${position.join(':')} of` : (INTEGRATION_VERBS[command] ?? `${command}:`);
  return `${verb} the integration ${integration}`;
}

/** Words for the records that are actions, and no changes of a document. */
const ACTIONS = {
  group_reset: ({ name }) => `reset the consumer group ${name}`,
  group_release: ({ name }) => `released the consumer group ${name}`,
  group_remove: ({ name }) => `removed the consumer group ${name}`,
  subscribe: ({ name, client_id: id }) => `subscribed ${id} to ${name}`,
  unsubscribe: ({ name, client_id: id }) => `unsubscribed ${id} from ${name}`,
  disconnect: ({ name }) => `disconnected ${name}`,
  capture: ({ name }) => `started a packet capture of ${name}`,
  capture_stop: ({ name }) => `stopped the packet capture of ${name}`,
  forget: ({ name }) => `removed the session of ${name}`,
  publish: ({ name }) => `published to ${name}`,
  cancel_delayed: ({ name }) => `cancelled delayed messages: ${name}`,
  login: ({ name }) => `single sign-on of ${name}`,
  backup: ({ name }) => `made a backup to ${name}`,
  backup_failed: ({ name }) => `failed to make a backup to ${name}`,
  mute: ({ name }) => `muted the finding ${name}`,
  unmute: ({ name }) => `ended the mute of the finding ${name}`,
  export: ({ name }) => `exported ${name}`,
  apply: ({ name }) => `${name} for an apply`,
  reshape: ({ name }) => `began a reshape to ${name}`,
  reset: ({ name }) => `reset the shared subscription ${name}`,
  topic_rule_retry: ({ name }) => `retried dead letters of the topic rule ${name}`,
  topic_rule_discard: ({ name }) => `discarded dead letters of the topic rule ${name}`,
  refused_retry: ({ name }) => `retried refused messages of ${name}`,
  refused_discard: ({ name }) => `discarded refused messages of ${name}`,
  shared_retry: ({ name }) => `retried dead letters of the shared subscription ${name}`,
  shared_discard: ({ name }) => `discarded dead letters of the shared subscription ${name}`,
  shared_give_up: ({ name }) => `made a dead letter of the message ${name}`,
  provider: ({ name }) => `tested the provider ${name.replace(/\/test$/, '')}`,
  integration: integrationCommand,
};

function describeChange({ kind, name, token_name: tokenName, client_id: id, before, after, fields = [] }) {
  if (kind === 'setting' && Object.hasOwn(SETTINGS, name)) return SETTINGS[name];
  const object = `${NOUNS[kind] ?? kind} ${tokenName ?? name}${id ? ` for client id ${id}` : ''}`;
  if (!before || !after) return `${after ? 'added' : 'removed'} ${object}`;
  const switched = fields.find((field) => SWITCHES.includes(field));
  const parts = fields.filter((field) => field !== switched).map((field) => FIELDS[field] ?? field.replaceAll('_', ' ')).join(', ');
  if (switched) return `${switched} ${object}${parts && `, and changed its ${parts}`}`;
  return `changed ${parts && `the ${parts} of `}${object}`;
}

const describeAction = (action) => ACTIONS[action.kind]?.(action) ?? `${action.kind.replaceAll('_', ' ')}: ${action.name}`;

const isBacklog = ({ kind }) => kind === 'backlog_given_up';
const isSideEffect = (change) => isBacklog(change) || (change.kind === 'setting' && change.name === 'administered');

function describe({ changes }) {
  const backlogs = changes.filter(isBacklog);
  const intended = changes.filter((change) => !isSideEffect(change));
  const actions = intended.filter(({ before, after }) => !before && !after);
  // The documents that an action changes, such as the time of the last backup, are not what its author did.
  const [first, ...others] = actions.length ? actions : intended;
  if (!first) return '';
  const text = actions.length ? describeAction(first) : describeChange(first);
  const more = others.length ? `, and ${count(others.length, 'other change')}` : '';
  return `${text}${more}${backlogs.length ? `, which gave up ${count(backlogs.length, 'backlog')}` : ''}`;
}

const author = (record) => html`<b>${record.author || 'local user'}</b>`;

const COLUMNS = [
  { title: 'Time', width: 130, kind: 'soft', cell: ({ time }) => html`<${Time} at=${time} />` },
  { title: 'Author', width: 150, cell: author },
  { title: 'Address', width: 170, kind: 'mono soft', cell: ({ address }) => address },
  { title: 'Change', kind: 'head', cell: describe },
];

export function Audit({ query: { contains, kind } }) {
  const noun = (one) => NOUNS[one] ?? one;
  const list = useList('audit', { contains, kind: KINDS.find((one) => noun(one) === kind) });
  const empty =
    contains || kind
      ? html`<${NoMatch} title="No record matches the filter" names=${['contains', 'kind']} />`
      : html`<${State} title="The audit log is empty" text="Every change to users, roles and blocks is listed here with its author." />`;
  return html`<${WithPermissionTest}>
    <div class="toolbar">
      <${Filter} name="contains" label="Author, address, name or field" data-key="f" />
      <${FilterMenu} name="kind" label="Kind" options=${KINDS.map(noun)} />
    </div>
    <${List} label="Audit log" list=${list} columns=${COLUMNS} empty=${empty} />
  <//>`;
}

/** The last three changes, for an admin. It loads again when `changed` changes. */
export function RecentChanges({ changed }) {
  const answer = useLoad(() => may('admin') && get('audit', { limit: 3 }), [changed]);
  const line = (record) =>
    html`<li class="change">
      <span class="soft"><${Time} at=${record.time} /></span>
      <p>${author(record)} ${describe(record)}</p>
    </li>`;
  if (!may('admin') || answer.data?.items.length === 0) return null;
  return html`<section>
    <h2>Recent changes</h2>
    <${Loaded} from=${answer} rows=${3}>${({ items }) => html`<ul class="lines">${items.map(line)}</ul>`}<//>
  </section>`;
}
