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
    title="There is no administrator yet"
    command="holdfast admin add NAME"
    text="From the first one on, everybody has to log in. Create it here, or in a shell:"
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
        sentence="These people log in to the console. The accounts of devices are under Access."
      >
        <section><h2>Roles</h2><${Facts} facts=${Object.entries(ROLES)} /></section>
      <//>
    <//>
  `;
}

function AdminEditor(props) {
  const { name, role, payloads } = props.stored;
  const read = (values) => ({ ...readRights(values), password: values.password || undefined });
  return html`<${DocumentEditor} ...${props} read=${read} removal="All logins of this administrator end.">
    <${RightsFields} role=${identity.value.name ? role : 'admin'} payloads=${payloads} />
    <${Field}
      label="Password"
      name="password"
      type="password"
      autocomplete="new-password"
      required=${!name}
      hint=${name && 'Leave it empty to keep the present one.'}
    />
  <//>`;
}
