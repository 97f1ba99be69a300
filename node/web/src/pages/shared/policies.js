/** Policies of shared subscriptions: a deadline, a number of attempts and a strategy for each share name. */
import { count } from 'lib/format.js';
import { html } from 'lib/html.js';
import { getFirst } from 'lib/list.js';
import { useLoad } from 'lib/load.js';
import { link } from 'lib/router.js';
import { DocumentEditor, Documents } from 'ui/documents.js';
import { Field } from 'ui/forms.js';
import { State } from 'ui/states.js';
import { Title } from 'ui/title.js';

/** @typedef {{name?: string, ack_timeout?: string, attempts_max?: number, strategy?: string, warn_after?: string, dispatchers?: number}} Policy */

const STRATEGIES = [
  ['', 'As in the settings of the nodes'],
  ['round_robin', 'In turn (round_robin)'],
  ['hash_topic', 'By topic (hash_topic)'],
  ['hash_clientid', 'By publisher (hash_clientid)'],
  ['sticky', 'By publisher, kept when members join (sticky)'],
];

/** @param {string} text */
const soft = (text) => html`<span class="soft">${text}</span>`;

/** @type {import('ui/table.js').Column[]} */
const COLUMNS = [
  { title: 'Deadline', cell: (policy) => policy.ack_timeout ?? soft('none') },
  { title: 'Attempts', cell: (policy) => policy.attempts_max ?? soft('no limit') },
  { title: 'Strategy', cell: (policy) => policy.strategy ?? soft('default') },
];

export const Policies = () => html`
  <div class="title"><${Title}>Share policies<//></div>
  <${Documents}
    target="shared_policies"
    noun="policy"
    plural="policies"
    sentence="A policy applies to every $share/NAME/FILTER with its name, also below a mount point."
    columns=${COLUMNS}
    Editor=${Editor}
    empty=${html`<${State} title="There are no policies yet" text="Without one, members have no deadline and there are no dead letters." />`}
  />
`;

/** @param {Record<string, string>} values */
const read = (values) => ({
  ack_timeout: values.deadline.trim() || undefined,
  attempts_max: values.attempts ? Number(values.attempts) : undefined,
  strategy: values.strategy || undefined,
  warn_after: values.warning.trim() || undefined,
  dispatchers: values.dispatchers ? Number(values.dispatchers) : undefined,
});

/** @param {{stored: Policy}} props */
function Editor(props) {
  const { stored } = props;
  return html`<${DocumentEditor} ...${props} read=${read} removal="Failing messages are tried without end, and refused ones are dropped.">
    <${Field}
      label="Deadline"
      name="deadline"
      data-path="ack_timeout"
      initial=${stored.ack_timeout}
      hint="Such as 5m. A member that takes longer to acknowledge its oldest message is disconnected."
    />
    <${Field}
      label="Dispatchers"
      name="dispatchers"
      type="number"
      min="1"
      max="16"
      initial=${stored.dispatchers}
      hint="Threads that assign the messages. A subscription that exists keeps its number. More than one needs round_robin or hash_topic."
    />
    <${Field}
      label="Attempts"
      name="attempts"
      data-path="attempts_max"
      type="number"
      min="1"
      max="1000"
      initial=${stored.attempts_max}
      hint="A message becomes a dead letter after this many failures. A failure counts only if another message has succeeded since the last one. On an idle queue, make the message a dead letter on the page of its subscription."
    />
    <${Field} label="Strategy" name="strategy" options=${STRATEGIES} initial=${stored.strategy ?? ''} />
    <${Field}
      label="Warn after"
      name="warning"
      data-path="warn_after"
      initial=${stored.warn_after}
      hint="How long a message may wait. The default is 10m, or 30s while no member is connected."
    />
  <//>`;
}

/** @param {string} [name] */
async function find(name) {
  /** @type {Policy | undefined} */
  const first = name && (await getFirst('shared_policies', { prefix: name, limit: 1 })).items[0];
  return first?.name === name ? first : undefined;
}

/**
 * The policy of a share name in a few words, as a link to its form. Below a mount point that of `plainName` may apply.
 * @param {{name: string, plainName?: string}} props
 */
export function PolicySummary({ name: ownName, plainName }) {
  const { data } = useLoad(async () => ({ policy: (await find(ownName)) ?? (await find(plainName)) }), [ownName, plainName]);
  if (!data) return null;
  /** @type {Policy | undefined} */
  const policy = data.policy;
  if (!policy) return html`<a href=${link('shared', 'policies')}>none</a>`;
  const { name } = policy;
  const { ack_timeout: deadline, attempts_max: attempts, strategy } = policy;
  const parts = [deadline && `${deadline} deadline`, attempts && count(attempts, 'attempt'), strategy].filter(Boolean);
  return html`<a href=${link('shared', 'policies', { name })}>${parts.join(', ') || 'dead letters only'}</a>`;
}
