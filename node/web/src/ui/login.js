/** The login form. It lies over the page, so what was typed there stays. */
import { batch } from '@preact/signals';
import { identity, lacksAdministrator, needsLogin } from 'lib/api.js';
import { html } from 'lib/html.js';
import { hasChangedPassword, send } from 'lib/send.js';
import { Dialog, Field, Form } from './forms.js';
import { SingleSignOn } from './sso.js';

async function logIn(values) {
  const user = await send('POST', 'login', values).catch((error) => Promise.reject(new Error(error.message)));
  // Another user must not see the data or use the test client of the last one.
  if (identity.value?.name && identity.value.name !== user.name) return location.reload();
  batch(() => {
    identity.value = user;
    needsLogin.value = false;
    hasChangedPassword.value = false;
  });
}

const WhichAccount = () =>
  lacksAdministrator.value
    ? html`There is no administrator yet. Create one on the machine of a node: <code>holdfast admin add NAME</code>`
    : 'Use an administrator account.';

export default function Login() {
  const name = identity.value?.name;
  const [ended, advice] = hasChangedPassword.value
    ? ['Your password was changed', 'Log in with the new password.']
    : ['Your login has expired', 'Log in again. What you have typed is kept.'];
  const title = name ? ended : 'Log in to Holdfast';
  return html`<${Dialog} label=${title}>
    <${Form} action="Log in" onSubmit=${logIn}>
      <h1>${title}</h1>
      <p class="soft">${name ? advice : html`<${WhichAccount} />`}</p>
      <${SingleSignOn} />
      <${Field} label="Name" name="name" initial=${name} autocomplete="username" required />
      <${Field}
        label="Password"
        name="password"
        type="password"
        autocomplete="current-password"
        required
        autofocus=${Boolean(name)}
      />
    <//>
  <//>`;
}
