/** The rules of a role, for reading. */
import { html } from 'lib/html.js';
import { link } from 'lib/router.js';
import { Badge } from 'ui/marks.js';

export const roleLink = (name, query) => link('access', 'roles', { name, ...query });

/** A rule of the API as `{effect, action, topic}`. */
export const readRule = ({ allow, deny, topic }) => ({ effect: deny ? 'deny' : 'allow', action: deny ?? allow, topic });

/** The names of roles. */
export const RoleNames = ({ roles }) => (roles?.length ? roles.join(', ') : html`<span class="warn">none (no permissions)</span>`);

const COMPARISONS = { exact: 'exact match', pattern: 'regular expression' };

/** A condition on clients, in words. */
function readCondition(who) {
  const [[kind, value]] = Object.entries(who);
  if (!Array.isArray(value)) return `${kind.replaceAll('_', ' ')} ${value}`;
  return `(${value.map(readCondition).join(kind === 'all' ? ' and ' : ' or ') || (kind === 'all' ? 'anybody' : 'nobody')})`;
}

export function readFirstMatch({ allow, deny, topic, compare, who, qos, retain }) {
  const flags = [qos && `QoS ${qos.join(' or ')}`, retain !== undefined && (retain ? 'retained' : 'not retained')];
  return {
    effect: deny ? 'deny' : 'allow',
    action: (deny ?? allow).join(', '),
    topic: topic ?? (compare === 'wildcards' ? 'any wildcard' : 'any topic'),
    note: [COMPARISONS[compare], who && `for ${readCondition(who)}`, ...flags].filter(Boolean).join(', '),
  };
}

/** The rules and patterns of a role whose order has no meaning. */
function unorderedRules(role) {
  const patterns = Object.entries(role.patterns ?? {}).flatMap(([action, all]) =>
    all.map((topic) => ({ effect: 'allow', action, topic, note: COMPARISONS.pattern })),
  );
  return [...(role.rules ?? []).map(readRule), ...patterns];
}

export const allRules = (role) => [...unorderedRules(role), ...(role.first_match ?? []).map(readFirstMatch)];

const orderedLine = ({ effect, action, topic, note }) => html`<li class="rule ordered">
  <${Badge} level=${effect === 'deny' ? 'bad' : 'good'}>${effect}<//>
  <div><code>${topic}</code><small>${[action, note].filter(Boolean).join(' \u00b7 ')}</small></div>
</li>`;

/** The rules and patterns of a role, with what they mean for `user`. */
export function Rules({ role, user }) {
  function line({ effect, action, topic, note }) {
    const own = user && topic.includes('${user}') && `for ${user}: ${topic.split('${user}').join(user)}`;
    return html`<li class="rule">
      <${Badge} level=${effect === 'deny' ? 'bad' : 'good'}>${effect}<//>
      <span>${action}</span>
      <code>${topic}</code>
      <small>${note || own || (effect === 'deny' && 'overrides any allow')}</small>
    </li>`;
  }
  const [all, ordered] = [unorderedRules(role), role.first_match ?? []];
  const replacing = role.replaceable_sessions ?? [];
  return html`
    ${!all.length && !ordered.length && html`<p class="soft">This role has no rules, so it allows nothing.</p>`}
    ${all.length > 0 && html`<ul class="lines">${all.map(line)}</ul>`}
    ${ordered.length > 0 &&
      html`<p class="small soft">Imported rules: the first matching rule applies.</p>
        <ul class="lines">${ordered.map(readFirstMatch).map(orderedLine)}</ul>`}
    ${role.replay && html`<p class="small soft">It may replay earlier messages.</p>`}
    ${replacing.length > 0 && html`<p class="small soft">Roles that may replace its offline sessions: ${replacing.join(', ')}</p>`}
  `;
}
