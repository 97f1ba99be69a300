/** Stored MQTT users. A credential is for a user, for a client id, or for both. */
import { useState } from 'preact/hooks';
import { may } from 'lib/api.js';
import { html } from 'lib/html.js';
import { getAll, useList } from 'lib/list.js';
import { useLoad } from 'lib/load.js';
import { linkHere, setQuery } from 'lib/router.js';
import { Filter, FilterMenu } from 'ui/controls.js';
import { Secret } from 'ui/forms.js';
import { Time } from 'ui/marks.js';
import { Loaded, State } from 'ui/states.js';
import { List, NoMatch } from 'ui/table.js';
import { RecentChanges } from './audit.js';
import { PermissionTest } from './permission.js';
import { RoleNames } from './rules.js';
import { NewUser, User, credentialName, credentialPath } from './user.js';

const COLUMNS = [
  {
    title: 'User',
    cell: (one) =>
      html`<a class="ink" href=${linkHere({ user: one.user, client_id: one.client_id, edit: '' })} data-row>
        <b>${credentialName(one)}</b>
      </a>`,
  },
  { title: 'Roles', cell: (one) => html`<${RoleNames} roles=${one.rules ? ['own rules', ...one.roles] : one.roles} />` },
  {
    title: 'Authenticated by',
    kind: 'soft',
    cell: ({ secret, disabled }) =>
      [secret.kind === 'none' ? 'name only' : secret.kind && 'password', secret.scram.length && 'SCRAM', disabled && 'disabled']
        .filter(Boolean)
        .join(', '),
  },
  { title: 'Changed', width: 124, kind: 'right soft', cell: (one) => html`<${Time} at=${one.changed} />` },
];

export function Users({ query }) {
  const { prefix, role, edit } = query;
  const list = useList('access/users', { prefix });
  const roles = useLoad(() => getAll('access/roles'), []);
  const [secret, setSecret] = useState(null);
  const target = credentialPath(query);
  if (secret && secret.target !== target) setSecret(null);

  /** Shows a credential after its change, with the password if the node has made one. */
  function saved(answer, { user, client_id }) {
    setQuery({ user, client_id, edit: '' });
    setSecret(answer?.password && { target: credentialPath({ user, client_id }), password: answer.password });
    list.reload();
  }
  const editor = (all) =>
    edit === 'new'
      ? html`<${NewUser} query=${query} roles=${all} isFirst=${!prefix && list.data?.items.length === 0} onSaved=${saved} />`
      : html`<${User} key=${target} query=${query} roles=${all} onSaved=${saved}>
          ${secret && html`<${Secret} label="The password" value=${secret.password} />`}
        <//>`;
  const words = [prefix && `begins with "${prefix}"`, role && `has the role "${role}"`].filter(Boolean).join(' and ');
  const empty = words
    ? html`<${NoMatch} title="No user ${words}" names=${['prefix', 'role']} />`
    : html`<${State}
        title="There are no users yet"
        text="Create a role first, then a user with that role. Users from a password file are not listed here."
      />`;

  return html`<div class="columns editor">
    <div>
      <div class="toolbar">
        <${Filter} name="prefix" label="User begins with" data-key="f" />
        <${FilterMenu} name="role" label="Role" options=${(roles.data ?? []).map(({ name }) => name)} />
        ${may('payloads') && html`<button class="primary end" onClick=${() => setQuery({ user: '', client_id: '', edit: 'new' })}>New user</button>`}
      </div>
      <${List}
        label="Users"
        list=${list}
        columns=${COLUMNS}
        keyOf=${credentialPath}
        empty=${empty}
        only=${role && ((one) => one.roles.includes(role))}
        isSelected=${(one) => credentialPath(one) === target}
      />
    </div>
    <div class="sticky ${target || edit ? 'open' : ''}">
      ${(target || edit === 'new') && html`<${Loaded} from=${roles}>${editor}<//>`}
      <${PermissionTest} key=${target} user=${query.user} clientId=${query.client_id} changed=${list.data} />
      <${RecentChanges} changed=${list.data?.start} />
    </div>
  </div>`;
}
