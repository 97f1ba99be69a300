/** Tokens: which programs may use the API? */
import { useState } from 'preact/hooks';
import { now, path } from 'lib/api.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { send } from 'lib/send.js';
import { Confirm, Field, Form, Secret } from 'ui/forms.js';
import { Time } from 'ui/marks.js';
import { Allowed, State } from 'ui/states.js';
import { List } from 'ui/table.js';
import { Heading, RIGHTS_COLUMNS, RightsFields, readRights } from './accounts/frame.js';

const DAY_SECONDS = 86_400;
const LIFETIMES = [
  [1, '1 day'],
  [30, '30 days'],
  [365, '1 year'],
  ['', 'no expiry'],
];

export default () => html`<${Heading} page="tokens" /><${Allowed} least="admin"><${Tokens} /><//>`;

function expiry({ expires }) {
  if (!expires) return 'never';
  return html`<${Time} at=${expires}>${Date.parse(expires) < now() ? html`<span class="warn">expired</span>` : null}<//>`;
}

function Tokens() {
  const list = useList('tokens');
  const [asked, setAsked] = useState(null);
  const [created, setCreated] = useState(null);
  const columns = [
    { title: 'Token', cell: ({ name }) => html`<b>${name}</b>` },
    ...RIGHTS_COLUMNS,
    { title: 'Topics', kind: 'soft', cell: ({ topic_roles }) => (topic_roles.length ? `of ${topic_roles.join(', ')}` : 'all') },
    { title: 'Expires', kind: 'soft', cell: expiry },
    { width: 72, kind: 'right', cell: ({ id }) => html`<button class="link" onClick=${() => setAsked(id)}>Revoke</button>` },
  ];
  const question = ({ id }) =>
    id === asked &&
    html`<${Confirm}
      action="Revoke it"
      onConfirm=${() => send('DELETE', path`tokens/${id}`).then(list.reload)}
      onClose=${setAsked}
    >
      Requests with this token are refused immediately.
    <//>`;
  async function create(values, form) {
    setCreated(
      await send('POST', 'tokens', { name: values.name, ...readRights(values), expires_in: values.days * DAY_SECONDS || null }),
    );
    form.reset();
    list.reload();
  }
  return html`<div class="columns editor">
    <div>
      <p class="soft spaced">An API client sends its token as <code>Authorization: Bearer hf_...</code></p>
      <${List}
        label="Tokens"
        list=${list}
        columns=${columns}
        keyOf=${({ id }) => id}
        detail=${question}
        empty=${html`<${State} title="There are no tokens yet" text="Prometheus needs a token with the metrics role." />`}
      />
    </div>
    <div class="stack">
      <${Form} action="Create the token" onSubmit=${create}>
        <h2>New token</h2>
        <div class="fields">
          <${Field} label="Name" name="name" required />
          <${Field} label="Valid for" name="days" options=${LIFETIMES} initial=${30} />
        </div>
        <${RightsFields} />
      <//>
      ${created && html`<${Secret} label="The token ${created.name}" value=${created.token} />`}
    </div>
  </div>`;
}
