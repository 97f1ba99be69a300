/** Asks a provider about a client before it is saved. */
import { path } from 'lib/api.js';
import { capital } from 'lib/format.js';
import { html } from 'lib/html.js';
import { send } from 'lib/send.js';
import { Field, Form } from 'ui/forms.js';
import { Notice } from 'ui/states.js';
import { TestedAt, useTrial } from 'ui/trial.js';

const TITLES = { success: 'Accepted.', failure: 'Refused.', skipped: 'Not recognized.', unavailable: 'The provider is unavailable.' };

/** @param {{result: keyof typeof TITLES, reason: string, user: string | null, roles: string[]}} answer */
function Answer({ result, reason, user, roles }) {
  const who = `${user ? `As the user ${user}` : 'Without a user name'}${roles.length ? `, with the roles ${roles.join(', ')}` : ''}`;
  return html`<${Notice} level=${reason ? 'bad' : 'good'} role="status" title=${TITLES[result]}>${capital(reason || who)}.<//>`;
}

/** @param {{name: string, provider: object}} props */
export function ProviderTest({ name, provider }) {
  const [answer, runTrial] = useTrial();
  /** @param {Record<string, string>} values */
  async function ask({ client_id, user, password, subject, issuer }) {
    const common_names = [subject, issuer].filter(Boolean);
    const body = { provider, client_id, user: user || null, password: password || null, common_names };
    await runTrial(() => send('POST', path`access/providers/${name}/test`, body));
  }
  return html`<section>
    <h2>Test a login <small>with the settings above, saved or not</small></h2>
    <${Form} action="Test" onSubmit=${ask}>
      <div class="fields">
        <${Field} label="Client id" name="client_id" initial="test" />
        ${'certificate' in provider
          ? html`<${Field} label="Common Name" name="subject" required /><${Field} label="Common Name of the CA" name="issuer" />`
          : html`<${Field} label="User" name="user" /><${Field} label="Password or token" name="password" type="password" />`}
      </div>
      ${answer && html`<${Answer} ...${answer} /><${TestedAt} ...${answer} />`}
    <//>
  </section>`;
}
