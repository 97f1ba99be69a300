/** The kinds of consumers that a finding can name. */
import { path } from 'lib/api.js';
import { link } from 'lib/router.js';

/** @typedef {{kind: 'session' | 'integration' | 'consumer_group', name: string}} Consumer */

/** @type {Record<Consumer['kind'], {noun: string, role: string, target: (name: string) => string, page: (name: string) => string}>} */
export const KINDS = {
  session: { noun: 'session', role: 'operator', target: (name) => path`clients/${name}?forget=true`, page: (name) => link('clients', name) },
  integration: { noun: 'integration', role: 'admin', target: (name) => path`integrations/${name}`, page: (name) => link('integrations', name) },
  consumer_group: { noun: 'group', role: 'operator', target: (name) => path`kafka/groups/${name}`, page: (group) => link('kafka', '', { group }) },
};

/** @param {Consumer} consumer */
export const consumerPage = ({ kind, name }) => KINDS[kind].page(name);
