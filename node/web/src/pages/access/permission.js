/** Test a permission: may this client use that topic, and which rule says so? */
import { useState } from 'preact/hooks';
import { get, may, path } from 'lib/api.js';
import { capital } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { send } from 'lib/send.js';
import { Choice, useDebounced } from 'ui/controls.js';
import { Field } from 'ui/forms.js';
import { Notice } from 'ui/states.js';
import { RemedyLink } from './remedies.js';
import { readFirstMatch, readRule, roleLink } from './rules.js';

/** The allowing rule whose first levels agree longest with the topic. */
function nearest(roles, { action, topic }) {
  const levels = topic.split('/');
  const agreement = (rule) => [...rule.topic.split('/'), null].findIndex((level, at) => level !== '+' && level !== levels[at]);
  const rules = roles.flatMap((role) => role.rules ?? []).filter(({ allow }) => allow === action || allow === 'both');
  return rules.sort((one, other) => agreement(other) - agreement(one))[0];
}

/** The stored roles of a user. They only add advice to an answer, so a failure gives none. */
async function rolesOf(user) {
  try {
    const { roles } = await get(path`access/users/${user}`);
    return await Promise.all(roles.map((name) => get(path`access/roles/${name}`)));
  } catch {
    return [];
  }
}

async function decide(question) {
  const { user, topic, role } = question;
  if (!topic || !(user || question.client_id || role)) return null;
  const decision = await send('POST', 'access/test', { ...question, user: user || null });
  const ordered = decision.first_match && readFirstMatch(decision.first_match);
  if (ordered) decision.rule = { [ordered.effect]: ordered.action, topic: ordered.topic };
  const isUnmatched = !decision.allowed && !decision.rule && !decision.by_file && !decision.refusal;
  const roles = role ? [role] : isUnmatched && user ? await rolesOf(user) : [];
  return { ...decision, question, nearest: nearest(roles, question), names: role ? [] : roles.map(({ name }) => name) };
}

/** With `role`, which need not be saved, only that role decides. `changed` asks again when it changes. */
export function PermissionTest({ user = '', clientId = '', role, changed }) {
  const [fields, setFields] = useState({ user, client_id: clientId, action: 'publish', topic: '' });
  const question = useDebounced(JSON.stringify({ ...fields, role }));
  const { data, error } = useLoad(() => decide(JSON.parse(question)), [question, changed]);
  const bind = (name) => ({ value: fields[name], onInput: ({ target }) => setFields({ ...fields, [name]: target.value }) });
  if (!may('operator')) return null;
  const problem = error && (error.status === 404 ? 'No stored user has this name' : capital(error.message));
  return html`<section aria-label="Test a permission">
    <h2>Test a permission${role && html` <small>with the rules above, saved or not</small>`}</h2>
    <div class="stack">
      <div class="fields">
        <${Field} label="User" ...${bind('user')} />
        <${Field} label="Client id" placeholder="any that it may use" ...${bind('client_id')} />
      </div>
      <div class="fields question">
        <${Choice}
          label="Action"
          options=${['publish', 'subscribe']}
          value=${fields.action}
          onChange=${(action) => setFields({ ...fields, action })}
        />
        <${Field} label="Topic" class="mono" ...${bind('topic')} />
      </div>
      <div class="stack" role="status">
        ${problem ? html`<${Notice} level="plain" title="Cannot test.">${problem}.<//>` : data && html`<${data.refusal ? Refusal : Decision} ...${data} />`}
      </div>
    </div>
  </section>`;
}

/** No rule decides: the client could not connect, or no client may send this message. */
const Refusal = ({ refusal, remedy, code, subject }) => html`
  <div class="notice entry bad">
    <b class="fixed">No</b>
    <p class="ink">${capital(refusal)}. ${remedy}</p>
  </div>
  ${code && html`<div class="actions"><${RemedyLink} code=${code} subject=${subject} kind="button small" /></div>`}
`;

function Decision({ allowed, by_file: byFile, role, rule, nearest: near, names, question: { action, topic, role: unsaved } }) {
  const owner = unsaved ? 'this role' : 'the user';
  const named = (name) => html`role <a href=${roleLink(name)}>${name}</a>`;
  const quote = (one) => html`${readRule(one).action} <code>${one.topic}</code>`;
  const text =
    byFile
      ? 'This user is in the password file, so the rules of access.acl_file apply.'
      : allowed || rule
      ? html`
          A ${rule ? 'rule' : 'pattern'} of ${role ? named(role) : owner} ${allowed ? 'allows' : 'denies'} it${rule
            ? [': ', quote(rule)]
            : '.'}
        `
      : html`
          No rule ${names.map((name, at) => [at ? ' or ' : 'of ', named(name)])} allows it. ${near && ['Nearest: ', quote(near)]}
        `;
  const mend = (name) => html`<a class="button small" href=${roleLink(name, { action, topic })}>Add a rule to ${name}</a>`;
  return html`
    <div class="notice entry ${allowed ? 'good' : 'bad'}">
      <b class="fixed">${allowed ? 'Yes' : 'No'}</b>
      <p class="ink">${text}</p>
    </div>
    ${may('admin') && names.length > 0 && html`<div class="actions">${names.map(mend)}</div>`}
  `;
}

/** A tab with the test in its side column. */
export const WithPermissionTest = ({ children }) => html`<div class="columns"><div>${children}</div><${PermissionTest} /></div>`;
