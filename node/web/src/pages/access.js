/** Who may not get in, and why? */
import { html } from 'lib/html.js';
import { Allowed } from 'ui/states.js';
import { Title } from 'ui/title.js';
import { Audit } from './access/audit.js';
import { Blocks } from './access/blocks.js';
import { Certificates } from './access/certificates.js';
import { Providers } from './access/providers.js';
import { Refusals } from './access/refusals.js';
import { Roles } from './access/roles.js';
import { Users } from './access/users.js';

const TABS = [
  { name: 'refusals', label: 'Refusals', least: 'operator', Content: Refusals },
  { name: 'users', label: 'Users', least: 'operator', Content: Users },
  { name: 'roles', label: 'Roles', least: 'viewer', Content: Roles },
  { name: 'blocks', label: 'Blocks', least: 'operator', Content: Blocks },
  { name: 'certificates', label: 'Certificates', least: 'admin', Content: Certificates },
  { name: 'providers', label: 'Providers', least: 'admin', Content: Providers },
  { name: 'audit', label: 'Audit log', least: 'admin', Content: Audit },
];

export default function Access({ item, query }) {
  const { label, least, Content } = TABS.find((tab) => tab.name === item) ?? TABS[0];
  return html`
    <div class="title"><${Title}>${label}<//></div>
    <${Allowed} least=${least}><${Content} query=${query} /><//>
  `;
}
