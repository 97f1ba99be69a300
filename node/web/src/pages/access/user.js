/** One stored user: its password, its roles and their rules. */
import { get, may, path } from 'lib/api.js';
import { count } from 'lib/format.js';
import { html } from 'lib/html.js';
import { getFirst } from 'lib/list.js';
import { connectionsUnknown } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { parseList } from 'lib/parse.js';
import { link, setQuery } from 'lib/router.js';
import { Close } from 'ui/controls.js';
import { Edited } from 'ui/edited.js';
import { Check, Confirm, DocumentForm, Field, Form, sendConfirmed } from 'ui/forms.js';
import { Badge } from 'ui/marks.js';
import { Loaded, Notice, State } from 'ui/states.js';
import { Rules, roleLink } from './rules.js';

/** The path of a credential in the API, or `null` if neither name is given. */
export function credentialPath({ user, client_id: id }) {
  return user || id ? `access${user ? path`/users/${user}` : ''}${id ? path`/client_ids/${id}` : ''}` : null;
}

export const credentialName = ({ user, client_id: id }) => [user, id && `client id ${id}`].filter(Boolean).join(', ');

const edit = (part) => () => setQuery({ edit: part });
const cancel = edit('');

const PasswordFields = ({ hasScram }) => html`
  <${Field}
    label="Password"
    name="password"
    type="password"
    autocomplete="new-password"
    hint="Leave empty to generate a strong password."
  />
  <${Check} label="Also enable SCRAM" name="scram" initial=${hasScram} />
`;

const readPassword = ({ password, scram }) => ({
  ...(password ? { password } : { generate_password: true }),
  scram: Boolean(scram),
});

const RightsFields = ({ roles, stored = {} }) => html`
  <fieldset>
    <legend class="small soft">Roles</legend>
    <div class="actions">
      ${roles.map(({ name }) => html`<${Check} label=${name} name="role:${name}" initial=${stored.roles?.includes(name)} />`)}
      ${stored.rules && html`<${Check} label="Rules of this user" name="keep_rules" initial=${true} />`}
      ${!roles.length && !stored.rules && html`<p>Without a <a href="#/access/roles">role</a> a user has no permissions.</p>`}
    </div>
  </fieldset>
  <div class="fields">
    <${Field} label="Allowed client ids" name="client_ids" placeholder="any" initial=${stored.client_ids?.join(', ')} />
    <${Field} label="Note" name="note" initial=${stored.note} />
  </div>
`;

/** The roles that a user `had` keep their order, which counts for imported rules. */
function readRights(values, { roles: had = [], client_ids: ids } = {}) {
  const chosen = Object.keys(values).flatMap((name) => (name.startsWith('role:') ? [name.slice('role:'.length)] : []));
  const roles = [...new Set([...had.filter((name) => chosen.includes(name)), ...chosen])];
  return { roles, client_ids: parseList(values.client_ids, ids), note: values.note };
}

export function NewUser({ query, roles, isFirst, onSaved }) {
  const read = (values) => ({ target: credentialPath(values), body: { ...readRights(values), ...readPassword(values) } });
  return html`<${DocumentForm} read=${read} onSaved=${onSaved} onCancel=${cancel}>
    <h2 class="name">New user</h2>
    ${isFirst &&
      html`<${Notice} level="warn" title="This is the first user.">
        After you save it, anonymous clients are refused. With <code>allow_anonymous</code> they keep only what the role
        <code>anonymous</code> or an ACL file allows.
      <//>`}
    <${Field} label="Name" name="user" initial=${query.user} required />
    <${PasswordFields} />
    <${RightsFields} roles=${roles} />
  <//>`;
}

export function User({ query, roles, onSaved, children }) {
  const answer = useLoad(() => get(credentialPath(query)), []);
  function saved(result) {
    answer.reload();
    onSaved(result, query);
  }
  const role = (one) => html`<section>
    <div class="row">
      <h2>Role ${one.name}</h2>
      ${may('admin') && html`<a class="button small end" href=${roleLink(one.name, { action: 'publish' })}>Add rule</a>`}
    </div>
    <${Rules} role=${one} user=${query.user} />
  </section>`;
  function content(stored) {
    if (stored.source === 'file') return html`<p class="soft">This user is defined in the password file. Edit that file to change the user.</p>`;
    return html`
      ${stored.note && html`<p class="soft">${stored.note}</p>`}
      <${Actions}
        key=${query.edit}
        stored=${stored}
        roles=${roles}
        part=${query.edit}
        onSaved=${saved}
        onRemoved=${() => onSaved(null, {})}
      />
      ${children}
      ${stored.rules && html`<section><h2>Rules of this user</h2><${Rules} role=${stored.rules} user=${query.user} /></section>`}
      ${stored.roles.flatMap((name) => roles.filter((one) => one.name === name)).map(role)}
    `;
  }
  return html`<div class="stack">
    <div class="entry">
      <h2 class="name">${credentialName(query)}</h2>
      ${answer.data?.disabled && html`<${Badge} level="warn">disabled<//>`}
      <${Connected} version=${answer.data?.version} user=${query.user} prefix=${query.client_id} />
      <${Close} onClick=${() => setQuery({ user: '', client_id: '', edit: '' })} />
    </div>
    ${answer.error?.status === 404
      ? html`<${State} title="This user is not stored" text="The user may come from an authentication provider.">
          ${may('payloads') && html`<button onClick=${edit('new')}>Create the user</button>`}
        <//>`
      : html`<${Loaded} from=${answer}>${content}<//>`}
  </div>`;
}

/** A link to the connected clients of a user. It counts up to 100 of them. */
function Connected({ user, prefix, version }) {
  const filter = { user, prefix, state: 'connected' };
  const { data } = useLoad(() => getFirst('clients', { ...filter, limit: 100 }), [version]);
  const text = data && `${data.next_cursor ? 'at least ' : ''}${count(data.items.length, 'client')} connected`;
  return data && !connectionsUnknown.value && html`<a class="soft fixed" href=${link('clients', '', filter)}>${text}</a>`;
}

function RightsForm({ stored, roles, onSaved }) {
  const { version, disabled } = stored;
  const readOwnRules = (values) => stored.rules && { keep_rules: Boolean(values.keep_rules) };
  const read = (values) => ({ target: credentialPath(stored), body: { ...readRights(values, stored), disabled, ...readOwnRules(values) } });
  return html`<${DocumentForm} kind="panel" version=${version} onSaved=${onSaved} onCancel=${cancel} read=${read}>
    <${RightsFields} roles=${roles} stored=${stored} />
  <//>`;
}

/** The buttons of a user, or the form of the `part` that is being edited. */
function Actions({ stored, roles, part, onSaved, onRemoved }) {
  const { version, disabled } = stored;
  const target = credentialPath(stored);
  const patch = (body) => sendConfirmed('PATCH', target, body).then(onSaved);
  const mayGrant = may('payloads');
  const toggle = disabled ? 'Enable' : 'Disable';
  // A link to enable a user that is enabled by now must not ask to disable it.
  const toggling = toggle.toLowerCase();
  switch (part) {
    case 'password':
      return html`<${Form}
        kind="panel"
        action="Set password and disconnect clients"
        onSubmit=${(values) => patch(readPassword(values))}
        onCancel=${cancel}
      >
        <${PasswordFields} hasScram=${stored.secret.scram.length > 0} />
      <//>`;
    case 'roles':
      return html`<${Edited} load=${() => get(target)}>
        ${(opened) => html`<${RightsForm} stored=${opened} roles=${roles} onSaved=${onSaved} />`}
      <//>`;
    case toggling:
      return html`<${Confirm}
        action="${toggle} it"
        request=${!disabled && { method: 'PATCH', path: target, body: { disabled: true } }}
        onConfirm=${() => patch({ disabled: !disabled })}
        onClose=${cancel}
      >
        ${disabled ? 'Clients of this user can connect again.' : 'Clients of this user are disconnected and cannot reconnect.'}
      <//>`;
    case 'remove':
      return html`<${Confirm}
        action="Remove it"
        request=${{ method: 'DELETE', path: target }}
        onConfirm=${() => sendConfirmed('DELETE', target, undefined, version).then(onRemoved)}
        onClose=${cancel}
      >
        Clients of this user are disconnected, and their sessions and the password are deleted permanently.
      <//>`;
    default:
      return html`<div class="actions">
          <button disabled=${!mayGrant} onClick=${edit('password')}>Set password</button>
          <button onClick=${edit('roles')}>Change roles</button>
          <button disabled=${disabled && !mayGrant} onClick=${edit(toggling)}>${toggle}</button>
          <button class="bad" onClick=${edit('remove')}>Remove</button>
        </div>
        ${!mayGrant && html`<p class="small soft">To create or enable a user, set a password or give a role, you need the permission "payloads".</p>`}`;
  }
}
