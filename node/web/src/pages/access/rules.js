/** The rules of a role, for reading. */
import { html } from 'lib/html.js';
import { link } from 'lib/router.js';
import { Badge } from 'ui/marks.js';

export const roleLink = (name, query) => link('access', 'roles', { name, ...query });

/** A rule of the API as `{effect, action, topic}`. */
export const readRule = ({ allow, deny, topic }) => ({ effect: deny ? 'deny' : 'allow', action: deny ?? allow, topic });

/** The names of roles. */
export const RoleNames = ({ roles }) => (roles?.length ? roles.join(', ') : html`<span class="warn">none: may do nothing</span>`);

/** The rules and patterns of a role, with what they mean for `user`. */
export function Rules({ role, user }) {
  const patterns = Object.entries(role.patterns ?? {}).flatMap(([action, all]) =>
    all.map((topic) => ({ effect: 'allow', action, topic, note: 'regular expression' })),
  );
  function line({ effect, action, topic, note }) {
    const own = user && topic.includes('${user}') && `for ${user}: ${topic.split('${user}').join(user)}`;
    return html`<li class="rule">
      <${Badge} level=${effect === 'deny' ? 'bad' : 'good'}>${effect}<//>
      <span>${action}</span>
      <code>${topic}</code>
      <small>${note || own || (effect === 'deny' && 'a deny always wins')}</small>
    </li>`;
  }
  const all = [...(role.rules ?? []).map(readRule), ...patterns];
  return all.length
    ? html`<ul class="lines">${all.map(line)}</ul>`
    : html`<p class="soft">It has no rules, and allows nothing.</p>`;
}
