/** The button for single sign-on, and the return from the provider. */
import { signal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { get, needsLogin } from 'lib/api.js';
import { html } from 'lib/html.js';
import { send } from 'lib/send.js';
import { ActionError, useAction } from './forms.js';

/** The address of the console to which the provider returns; empty without single sign-on. */
const home = signal('');

async function begin() {
  // The cookie of the login must be set where the provider returns to.
  if (new URL(home.value).origin !== location.origin) return location.assign(home.value + location.hash);
  sessionStorage.setItem('page', location.hash);
  const { url } = await send('POST', 'login/sso', {});
  sessionStorage.setItem('state', new URL(url).searchParams.get('state') ?? '');
  location.assign(url);
}

/** @param {Record<string, string>} response */
function refusal({ state, error, error_description: description }) {
  const code = /^\w{1,40}$/.exec(error ?? '') ?? 'no code';
  // Anybody can write a link with such a text, so it is shown only for a login that this tab has begun.
  const isOwn = state === sessionStorage.getItem('state');
  const reason = isOwn && description ? `: ${description.slice(0, 500)}` : '';
  return new Error(`the provider refused the login (${code})${reason}`);
}

async function finish() {
  const response = Object.fromEntries(new URLSearchParams(location.search));
  const { code, state } = response;
  if (!state) return;
  needsLogin.value = true;
  history.replaceState(null, '', location.pathname + (sessionStorage.getItem('page') ?? ''));
  if (!code) throw refusal(response);
  await send('POST', 'login/sso/finish', { code, state });
  location.reload();
}

export function SingleSignOn() {
  /** @type {{run: (action: () => Promise<void>) => Promise<void>, error?: Error}} */
  const { run, error } = useAction();
  useEffect(() => {
    run(async () => {
      home.value = (await get('login/sso')).console_url ?? '';
      await finish();
    });
  }, []);
  if (!home.value) return null;
  return html`
    <button type="button" onClick=${() => run(begin)}>Log in with single sign-on</button>
    <${ActionError} error=${error && new Error(error.message)} />
    <p class="small soft">Or with a local account:</p>
  `;
}
