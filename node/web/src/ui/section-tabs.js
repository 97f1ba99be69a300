/** The second row of the header: the pages of the section that is open. */
import { html } from 'lib/html.js';
import { useLinkRow } from './link-row.js';

/**
 * The tabs of each section, as labels by their addresses. An address without an item also stands for all items that
 * have no tab of their own.
 * @type {Record<string, Record<string, string>>}
 */
const SECTIONS = {
  Clients: {
    clients: 'All clients',
    subscriptions: 'Subscriptions',
    shared: 'Shared subscriptions',
    'shared/policies': 'Share policies',
    connect: 'Connect a device',
  },
  Rules: { rules: 'Topic rules', delayed: 'Delayed messages' },
  Integrations: { integrations: 'All integrations', kafka: 'Kafka consumers', 'kafka/views': 'Kafka views' },
  Access: {
    access: 'Refusals',
    'access/users': 'Users',
    'access/roles': 'Roles',
    'access/blocks': 'Blocks',
    'access/certificates': 'Certificates',
    'access/providers': 'Providers',
    'access/audit': 'Audit log',
  },
  Cluster: { cluster: 'Nodes', events: 'Events', load: 'CPU and memory' },
  'Test client': { test: 'Publish and subscribe', request: 'Ask a device' },
  Account: { account: 'Your account', admins: 'Administrators', tokens: 'API tokens' },
};

/** @param {{page: string, item: string}} props */
export default function SectionTabs({ page, item }) {
  const row = useLinkRow(`${page}/${item}`);
  const section = Object.entries(SECTIONS).find(([, tabs]) => Object.hasOwn(tabs, page));
  if (!section) return null;
  const [name, tabs] = section;
  const current = Object.hasOwn(tabs, `${page}/${item}`) ? `${page}/${item}` : page;
  const links = Object.entries(tabs).map(
    ([address, label]) => html`<a href="#/${address}" aria-current=${address === current ? 'page' : null}>${label}</a>`,
  );
  return html`<nav class="section-tabs" aria-label=${name}><div ref=${row}>${links}</div></nav>`;
}
