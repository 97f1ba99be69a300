/** Roles: which topics may a client use? */
import { useState } from 'preact/hooks';
import { may } from 'lib/api.js';
import { html } from 'lib/html.js';
import { parseList, parseObject, withFurther } from 'lib/parse.js';
import { route } from 'lib/router.js';
import { Amount } from 'ui/amount.js';
import { LITERAL } from 'ui/controls.js';
import { DocumentEditor, Documents } from 'ui/documents.js';
import { Check, Field } from 'ui/forms.js';
import { State } from 'ui/states.js';
import { PermissionTest } from './permission.js';
import { Rules, allRules, readRule } from './rules.js';

function allowed(role, wanted) {
  const rules = allRules(role).filter(({ effect, action }) => effect === 'allow' && (action === 'both' || wanted.test(action)));
  return [...new Set(rules.map(({ topic }) => topic))].join(', ');
}

const COLUMNS = [
  { title: 'May subscribe', kind: 'mono', cell: (role) => allowed(role, /\bsubscribe|receive/) },
  { title: 'May publish', kind: 'mono', cell: (role) => allowed(role, /publish/) },
  {
    title: 'Denies',
    width: 70,
    kind: 'right',
    cell: (role) => html`<${Amount} value=${allRules(role).filter(({ effect }) => effect === 'deny').length} />`,
  },
];
const PARTIAL = [
  ['refuse', 'is refused'],
  ['filter', 'receives only the allowed topics'],
];
/** The keys that have a field of their own, or belong to the row. The JSON field has all others, so that saving loses none. */
const NOT_IN_JSON = new Set(['name', 'version', 'changed', 'rules', 'partial', 'replay', 'replaceable_sessions']);
const FURTHER = 'Mount point, limits and patterns';

export const Roles = () =>
  html`<${Documents}
    target="access/roles"
    noun="role"
    columns=${COLUMNS}
    Editor=${may('admin') ? RoleEditor : RoleReader}
    sentence="A user has the permissions of all its roles. A deny rule overrides any allow rule."
    empty=${html`<${State} title="There are no roles yet" text="A role lists the topics that its users may publish and subscribe to." />`}
  >
    <${PermissionTest} />
  <//>`;

function RoleReader({ stored }) {
  const { name, rules, patterns, partial, first_match, kafka_groups } = stored;
  return html`<h2 class="name">${name}</h2><${Rules} role=${stored} /><${PermissionTest} role=${{ rules, patterns, partial, first_match, kafka_groups }} />`;
}

function RoleEditor(props) {
  const { name, rules: stored = [], patterns, mount_point, first_match, kafka_groups } = props.stored;
  const more = Object.fromEntries(Object.entries(props.stored).filter(([key]) => !NOT_IN_JSON.has(key)));
  // A link may propose one more rule.
  const { action, topic = '' } = route.value.query;
  const proposed = action || !name ? [{ effect: 'allow', action: action ?? 'both', topic }] : [];
  const [rules, setRules] = useState([...stored.map(readRule), ...proposed]);
  const [partial, setPartial] = useState(props.stored.partial ?? 'refuse');
  const role = {
    partial,
    rules: rules.filter((rule) => rule.topic).map((rule) => ({ [rule.effect]: rule.action, topic: rule.topic })),
  };
  const { replaceable_sessions: replacing = [] } = props.stored;
  function read(values) {
    const own = { replaceable_sessions: parseList(values.replacing, replacing), replay: Boolean(values.replay), ...role };
    return withFurther(own, parseObject(values.more, FURTHER), FURTHER);
  }

  function line(rule, at) {
    const bind = (field) => ({
      'aria-label': `Rule ${at + 1}: ${field}`,
      value: rule[field],
      onInput: ({ target }) => setRules(rules.with(at, { ...rule, [field]: target.value })),
    });
    return html`<div class="rule-form">
      <select class=${rule.effect === 'deny' ? 'bad' : 'good'} ...${bind('effect')}>
        <option>allow</option>
        <option>deny</option>
      </select>
      <select ...${bind('action')}><option>publish</option><option>subscribe</option><option>both</option></select>
      <input ...${LITERAL} class="mono" placeholder="Topic filter" ...${bind('topic')} />
      <button type="button" class="link" aria-label="Delete rule ${at + 1}" onClick=${() => setRules(rules.toSpliced(at, 1))}>
        Delete
      </button>
    </div>`;
  }

  return html`
    <${DocumentEditor} ...${props} read=${read} removal="The rules of this role, including its deny rules, stop applying to its users immediately.">
      ${first_match && html`<${Rules} role=${{ first_match, kafka_groups }} />`}
      ${rules.map(line)}
      <div class="row">
        <small>${'${user}, ${client_id} and ${cn} each match one topic level.'}</small>
        <button
          type="button"
          class="small end"
          onClick=${() => setRules([...rules, { effect: 'allow', action: 'both', topic: '' }])}
        >
          Add rule
        </button>
      </div>
      <${Field}
        label="A subscription that is wider than the rules"
        options=${PARTIAL}
        value=${partial}
        onInput=${({ target }) => setPartial(target.value)}
      />
      <${Check} label="May replay earlier messages of the topics that it may subscribe to" name="replay" initial=${props.stored.replay} />
      <${Field}
        label="Roles that may replace its offline sessions"
        name="replacing"
        data-path="replaceable_sessions"
        initial=${replacing.join(', ')}
        hint="Their users delete such a session, with its messages, by connecting with its client id. Separate roles with commas."
      />
      <details open=${Boolean(mount_point)}>
        <summary>${first_match ? 'Imported rules, mount' : 'Mount'} point, limits and patterns</summary>
        <${Field}
          label="As JSON"
          name="more"
          rows="5"
          initial=${JSON.stringify(more, null, 2)}
          hint=${'For example {"limits": {"messages_in": ["100/s"]}, "quotas": {"sessions": 5}}'}
        />
      </details>
    <//>
    <${PermissionTest} role=${{ ...role, patterns, first_match, kafka_groups }} />
  `;
}
