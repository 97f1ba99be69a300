/** What the pages of the account, the administrators and the tokens share. */
import { html } from 'lib/html.js';
import { Check, Field } from 'ui/forms.js';
import { Title } from 'ui/title.js';

const PAGES = { account: 'Account', admins: 'Administrators', tokens: 'API tokens' };

/** What each role may do. */
export const ROLES = {
  metrics: 'reads /metrics and nothing else',
  viewer: 'reads clients, topics and the cluster',
  operator: 'also changes clients, users, blocks and nodes',
  admin: 'has all permissions',
};

export const RIGHTS_COLUMNS = [
  { title: 'Role', width: 84, cell: ({ role }) => role },
  {
    title: 'Reads payloads',
    width: 116,
    kind: 'soft',
    cell: ({ role, payloads }) => (role === 'admin' || (payloads && role !== 'metrics') ? 'yes' : 'no'),
  },
];

export const Heading = ({ page }) => html`<div class="title"><${Title}>${PAGES[page]}<//></div>`;

export const RightsFields = ({ role = 'viewer', payloads }) => html`
  <${Field}
    label="Role"
    name="role"
    initial=${role}
    options=${Object.entries(ROLES).map(([name, text]) => [name, `${name}: ${text}`])}
  />
  <${Check} label="May read payloads" name="payloads" initial=${payloads} />
  <p class="small soft">An operator also needs this to create users, set passwords and give roles.</p>
`;

export const readRights = ({ role, payloads }) => ({ role, payloads: Boolean(payloads) });
