/** The user's own account: password, keys, logout. */
import { identity, logouts, may, needsLogin } from 'lib/api.js';
import { html } from 'lib/html.js';
import { hasSingleKeys, setSingleKeys } from 'lib/keys.js';
import { send } from 'lib/send.js';
import { Facts } from 'ui/details.js';
import { ActionError, Check, Field, Form, useAction } from 'ui/forms.js';
import { KeyList } from 'ui/help.js';
import { Notice } from 'ui/states.js';
import { Heading, ROLES } from './accounts/frame.js';

async function changePassword({ again, ...passwords }, form) {
  if (again !== passwords.new) throw new Error('the two new passwords differ');
  await send('PUT', 'password', passwords);
  form.reset();
  needsLogin.value = true;
}

export default function Account() {
  return html`
    <${Heading} page="account" />
    <div class="columns editor">
      <div class="narrow">${identity.value.name ? html`<${Login} ...${identity.value} />` : html`<${NoLogin} />`}</div>
      <section class="stack">
        <h2>Keyboard shortcuts</h2>
        <${Check} label="Enable single-key shortcuts" initial=${hasSingleKeys()} onChange=${({ target }) => setSingleKeys(target.checked)} />
        <${KeyList} />
      </section>
    </div>
  `;
}

const NoLogin = () =>
  html`<div class="stack">
    <${Notice} level="warn" title="There is no administrator.">
      Anyone on a node's own machine has full access. The console refuses all other machines.
    <//>
    <div><a class="button" href="#/admins?new=1">Create the first administrator</a></div>
  </div>`;

async function logOut() {
  await send('POST', 'logout');
  logouts.postMessage(null);
  location.reload();
}

function Login({ name, role }) {
  const { run, error } = useAction();
  return html`
    <div class="stack">
      <div class="row"><h2 class="name">${name}</h2><button class="end" onClick=${() => run(logOut)}>Log out</button></div>
      <${ActionError} error=${error} />
      <${Facts} facts=${[
        ['Role', `${role}: ${ROLES[role]}`],
        ['Reads payloads', may('payloads') ? 'yes' : 'no'],
      ]} />
    </div>
    <section hidden=${name.startsWith('sso:')}>
      <h2>Password</h2>
      <${Form} action="Change the password" onSubmit=${changePassword}>
        <${Field} label="Current password" name="current" type="password" autocomplete="current-password" required />
        <${Field} label="New password" name="new" type="password" autocomplete="new-password" required />
        <${Field}
          label="Repeat the new password"
          name="again"
          type="password"
          autocomplete="new-password"
          required
          hint="Changing the password logs you out everywhere."
        />
      <//>
    </section>
  `;
}
