/** Who may use the console? */
import { identity } from 'lib/api.js';
import { html } from 'lib/html.js';
import { Facts } from 'ui/details.js';
import { DocumentEditor, Documents } from 'ui/documents.js';
import { Field } from 'ui/forms.js';
import { TryCommand } from 'ui/shell.js';
import { Allowed } from 'ui/states.js';
import { Heading, RIGHTS_COLUMNS, ROLES, RightsFields, readRights } from './accounts/frame.js';

export default function Admins() {
  const empty = html`<${TryCommand}
    title="There are no administrators yet"
    command="holdfast admin add NAME"
    text="Once an administrator exists, everyone has to log in. Create one here, or in a shell:"
  />`;
  return html`
    <${Heading} page="admins" />
    <${Allowed} least="admin">
      <${Documents}
        target="admins"
        noun="administrator"
        columns=${RIGHTS_COLUMNS}
        Editor=${AdminEditor}
        empty=${empty}
        sentence="Administrators log in to the console. MQTT users are under Access."
      >
        <section><h2>Roles</h2><${Facts} facts=${Object.entries(ROLES)} /></section>
      <//>
    <//>
  `;
}

function AdminEditor(props) {
  const { name, role, payloads } = props.stored;
  const read = (values) => ({ ...readRights(values), password: values.password || undefined });
  return html`<${DocumentEditor} ...${props} read=${read} removal="This administrator is logged out everywhere.">
    <${RightsFields} role=${identity.value.name ? role : 'admin'} payloads=${payloads} />
    <${Field}
      label="Password"
      name="password"
      type="password"
      autocomplete="new-password"
      required=${!name}
      hint=${name && 'Leave empty to keep the current password.'}
    />
  <//>`;
}
