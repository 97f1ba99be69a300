/** Creates the first administrator and logs in, before a change after which the console would ask for a login that nobody has. */
import { batch } from '@preact/signals';
import { awaitedAdministrator, identity, needsLogin, path } from 'lib/api.js';
import { html } from 'lib/html.js';
import { Cancelled, send } from 'lib/send.js';
import { Dialog, Field, Form } from './forms.js';

const TITLE = 'Create an administrator first';

/** @param {Error} [error] Fails the change that waits. */
function finish(error) {
  const waiting = awaitedAdministrator.value;
  awaitedAdministrator.value = null;
  if (error) waiting?.reject(error);
  else waiting?.resolve();
}

const cancel = () => finish(new Cancelled());

/** @param {{name: string, password: string}} login */
async function create({ name, password }) {
  await send('PUT', path`admins/${name}`, { role: 'admin', password }, null);
  // The page pauses its requests until it has the cookie. If the login fails, the login form follows.
  needsLogin.value = true;
  const user = await send('POST', 'login', { name, password }).catch(finish);
  if (!user) return;
  batch(() => {
    identity.value = user;
    needsLogin.value = false;
    finish();
  });
}

export default function FirstAdministrator() {
  return html`<${Dialog} label=${TITLE} onClose=${cancel}>
    <${Form} action="Create it and save" onSubmit=${create} onCancel=${cancel}>
      <h2>${TITLE}</h2>
      <p class="soft">This change starts access control, so the console will need a login. Choose yours now.</p>
      <${Field} label="Administrator's name" name="name" autocomplete="username" required />
      <${Field} label="Administrator's password" name="password" type="password" autocomplete="new-password" minlength="8" required />
    <//>
  <//>`;
}
