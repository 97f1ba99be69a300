/** One finding of the overview, which a healthy cluster does not load. */
import { count } from 'lib/format.js';
import { html } from 'lib/html.js';
import { link } from 'lib/router.js';
import { consumerPage } from './consumers.js';
import { Dot } from './marks.js';
import RemoveConsumer from './remove-consumer.js';

/** @typedef {import('./consumers.js').Consumer} Consumer */

/** @type {Record<string, string>} The section in which the subject of a finding has a page of its own. */
const SUBJECT_PAGES = {
  backlog_growing: 'clients',
  client_behind: 'clients',
  client_id_conflict: 'clients',
  client_reconnecting: 'clients',
  dead_letters: 'integrations',
  integration_failing: 'integrations',
  integration_when_errors: 'integrations',
  messages_dropped: 'drops',
  shared_member_slow: 'clients',
};
/** @type {Record<string, string>} The page for a kind of finding, unless it is the cluster. */
const FINDING_PAGES = {
  refusals: 'access',
  mass_disconnect: 'access',
  publish_refused: 'access',
  provider_unusable: 'access/providers',
  integration_paused: 'integrations',
  shared_dead_letters: 'shared',
  unsafe_fsync: 'settings',
  certificate_ends: 'settings',
};
/** The starts of the subjects that are no client ids. */
const RULE_PREFIX = 'rule:';
const INTEGRATION_PREFIX = '$integration/';

/** @param {string} text */
const withCode = (text) => text.split('`').map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

/**
 * The page that shows most about a finding.
 * @param {string} code
 * @param {string} subject
 * @param {Consumer[]} consumers
 */
function pageOf(code, subject, consumers) {
  if (code === 'dead_letters' && subject.startsWith(RULE_PREFIX)) return link('rules', '', { name: subject.slice(RULE_PREFIX.length) });
  if (SUBJECT_PAGES[code]) return link(SUBJECT_PAGES[code], subject);
  if (FINDING_PAGES[code]) return link(FINDING_PAGES[code]);
  if (subject.startsWith('$share/')) return link('shared', '', { name: subject });
  if (subject.startsWith(INTEGRATION_PREFIX)) return link('integrations', subject.slice(INTEGRATION_PREFIX.length));
  if (subject && (code.startsWith('shared_') || code === 'messages_removed')) return link('clients', subject);
  if (consumers[0]) return consumerPage(consumers[0]);
  return code.startsWith('group_') ? link('kafka', '', { group: subject }) : link('cluster');
}

/**
 * @param {{code: string, level: string, subject: string, detail: string, advice: string, consumers?: Consumer[],
 *   effects: {detail: string}[]}} props `effects` are the findings that this one causes.
 */
export default function Finding({ code, level, subject, detail, advice, consumers = [], effects }) {
  const href = pageOf(code, subject, consumers);
  const details = effects.map((effect) => html`<small>${effect.detail}</small>`);
  return html`<li class="entry">
    <${Dot} level=${level} />
    <div>
      <a class="ink" href=${href}><b>${detail.replace(/\.( The others .*)?$/, '')}</b></a><small>${withCode(advice)}</small>
      ${effects[0] && html`<details class="small"><summary>${count(effects.length, 'effect')}</summary>${details}</details>`}
      ${consumers.map((consumer) => html`<${RemoveConsumer} key=${`${consumer.kind} ${consumer.name}`} ...${consumer} />`)}
    </div>
  </li>`;
}
