/** Certificate rules: which roles does the holder of a client certificate get? */
import { html } from 'lib/html.js';
import { parseList } from 'lib/parse.js';
import { DocumentEditor, Documents } from 'ui/documents.js';
import { Field } from 'ui/forms.js';
import { State } from 'ui/states.js';
import { PermissionTest } from './permission.js';
import { RoleNames } from './rules.js';

const COLUMNS = [
  { title: 'Position', width: 76, cell: (rule) => rule.position ?? 0 },
  { title: 'Common Name', kind: 'mono', cell: (rule) => rule.common_name },
  { title: 'Client id', kind: 'mono', cell: (rule) => rule.client_id },
  { title: 'Roles', cell: (rule) => html`<${RoleNames} roles=${rule.roles} />` },
];

export const Certificates = () =>
  html`<${Documents}
    target="access/certificates"
    noun="rule"
    columns=${COLUMNS}
    Editor=${RuleEditor}
    sentence="A client gets the roles of the first rule that matches its certificate."
    empty=${html`<${State}
      title="There are no certificate rules yet"
      text="Certificate rules apply only if a provider for client certificates exists."
    />`}
  >
    <${PermissionTest} />
  <//>`;

function RuleEditor(props) {
  const { name, version, changed, ...rule } = props.stored;
  const read = (values) => ({
    ...rule,
    position: Number(values.position),
    common_name: values.common_name,
    client_id: values.client_id || undefined,
    roles: parseList(values.roles, rule.roles),
  });
  return html`<${DocumentEditor} ...${props} read=${read} removal="Clients that only this rule admits are refused.">
    <${Field}
      label="Common Name"
      name="common_name"
      class="mono"
      initial=${rule.common_name}
      required
      hint="A regular expression for the whole name, such as pump-[0-9]+"
    />
    <${Field}
      label="Client id"
      name="client_id"
      class="mono"
      initial=${name ? rule.client_id : '${cn}'}
      hint=${'A regular expression, or ${cn} for the Common Name.'}
    />
    <div class="fields">
      <${Field} label="Roles" name="roles" initial=${rule.roles?.join(', ')} hint="Separate roles with commas." />
      <${Field} label="Position" name="position" type="number" initial=${rule.position ?? 0} hint="The lowest position is checked first." />
    </div>
  <//>`;
}
