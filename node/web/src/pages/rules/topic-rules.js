/** Topic rules: an expiry, the verified sender and a condition for the messages of some topics. */
import { useRef } from 'preact/hooks';
import { get, path } from 'lib/api.js';
import { moment, number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { cluster } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { isSilent } from 'lib/nodes.js';
import { route } from 'lib/router.js';
import { DocumentEditor, Documents } from 'ui/documents.js';
import { Check, Field } from 'ui/forms.js';
import { Allowed, State } from 'ui/states.js';
import { Title } from 'ui/title.js';
import { DeadLetters } from '../integrations/dead-letters.js';
import { MessageTest } from './message-test.js';

/** @typedef {{filter?: string, expiry?: string, add?: string[], require?: string, deny_delete?: boolean, dead_letter?: string}} Rule */
/** @typedef {{name: string, count: number, last: string, cause: string}} Refusals */

const PROPERTIES = {
  user: 'Add the authenticated user (holdfast-user)',
  client_id: 'Add the client id (holdfast-client-id)',
  time: 'Add the time (holdfast-time)',
};

const COUNTING = html`<p class="hint small">Refusals count from the last change of a rule. A node forgets its part when it restarts.</p>`;

/** @param {Rule} rule */
function effects(rule) {
  const parts = [
    rule.expiry && `${rule.expiry} expiry`,
    rule.require && 'condition',
    rule.deny_delete && 'no deletion',
    rule.dead_letter === 'drop' && 'no dead letters',
    rule.add && `adds ${rule.add.join(', ')}`,
  ];
  return parts.filter(Boolean).join(', ');
}

/** @type {import('ui/table.js').Column[]} */
const COLUMNS = [
  { title: 'Filter', kind: 'mono', cell: (rule) => rule.filter },
  { title: 'Effect', cell: effects },
];

/**
 * Each node counts in its memory, so the count is whole only since the last start of a node, and while all respond.
 * @param {{changed: string, refusals?: Refusals}} props
 */
function Refused({ changed, refusals }) {
  /** @type {{id: number, since: string}[]} */
  const nodes = cluster.value?.nodes ?? [];
  const lacksNode = !nodes.length || nodes.some(({ id, since }) => isSilent(id) || !since);
  const lastStart = Math.max(...nodes.map(({ since }) => Date.parse(since)));
  const hasRestarted = lastStart > Date.parse(changed);
  if (!refusals) return html`<span class="soft">${lacksNode ? 'unknown' : hasRestarted ? `none since ${moment(lastStart)}` : 'none'}</span>`;
  const title = `The last one ${moment(refusals.last)}: ${refusals.cause}`;
  return html`<a href="#/drops/topic_rule" title=${title}>${(lacksNode || hasRestarted) && 'at least '}${number(refusals.count)}</a>`;
}

/**
 * They outlast their rule, so they do not depend on its form.
 * @param {{name: string}} props
 */
function RuleLetters({ name }) {
  return html`<${Allowed} least="payloads"><${DeadLetters} target=${path`access/topic_rules/${name}/dead_letters`} /><//>`;
}

export function TopicRules() {
  const { name } = route.value.query;
  const { data } = useLoad(() => get('access/topic_rule_refusals'), []);
  /** @type {(rule: {name: string, changed: string}) => unknown} */
  const refused = ({ name, changed }) =>
    data && html`<${Refused} changed=${changed} refusals=${data.items.find((/** @type {Refusals} */ one) => one.name === name)} />`;
  return html`
    <div class="title"><${Title}>Topic rules<//></div>
    <${Documents}
      target="access/topic_rules"
      noun="rule"
      sentence=${html`All matching rules apply to a new message. See <a href="#/drops/topic_rule">whose messages they refuse</a>.`}
      columns=${[...COLUMNS, { title: 'Refused', width: 96, kind: 'right', cell: refused }]}
      Editor=${Editor}
      belowList=${[data?.items.length > 0 && COUNTING, name && html`<${RuleLetters} key=${name} name=${name} />`]}
      empty=${html`<${State} title="There are no rules yet" text="A rule checks messages, lets them expire, or names their sender." />`}
    >
      <${MessageTest} />
    <//>
  `;
}

/** @param {Record<string, string>} values */
const read = (values) => ({
  filter: values.filter,
  expiry: values.expiry.trim() || undefined,
  add: Object.keys(PROPERTIES).filter((name) => values[name]),
  require: values.require.trim() || undefined,
  deny_delete: Boolean(values.deny_delete),
  dead_letter: values.drops ? 'drop' : undefined,
});

/** @param {{stored: Rule}} props */
function Editor(props) {
  const { stored } = props;
  const frame = useRef(/** @type {?HTMLElement} */ (null));
  const fields = () => new FormData(frame.current?.querySelector('form') ?? undefined);
  const readRule = () => read(Object.fromEntries([...fields()].map(([name, value]) => [name, String(value)])));
  const properties = Object.entries(PROPERTIES).map(
    ([name, label]) => html`<${Check} label=${label} name=${name} initial=${stored.add?.includes(name)} />`,
  );
  const removal = stored.add
    ? 'Unless another rule adds properties, publishers can then forge the sender.'
    : 'Stored messages stay as they are.';
  const form = html`<${DocumentEditor} ...${props} read=${read} removal=${removal}>
    <${Field} label="Topic filter" name="filter" initial=${stored.filter} hint="Such as plant/+/command." required />
    <${Field}
      label="Expiry"
      name="expiry"
      initial=${stored.expiry}
      hint="Such as 10m. It applies where the publisher sets none, also to retained messages."
    />
    <fieldset data-path="add"><legend class="small soft">Added properties</legend>${properties}</fieldset>
    <${Field}
      label="Condition"
      name="require"
      rows="3"
      initial=${stored.require}
      hint=${'In CEL, such as payload.speed <= 100. A message is refused unless it is true.'}
    />
    <${Check} label="Refuse the deletion of retained messages" name="deny_delete" initial=${stored.deny_delete} />
    <${Check} label="Drop refused messages of MQTT 3.x and bridges, without dead letters" name="drops" initial=${stored.dead_letter === 'drop'} />
  <//>`;
  return html`<div ref=${frame}><section>${form}</section><section><${MessageTest} readRule=${readRule} /></section></div>`;
}
