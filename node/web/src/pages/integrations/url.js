/** The URL of a target, without the parts in which people put secrets. */
import { useState } from 'preact/hooks';
import { html } from 'lib/html.js';

const MASK = '***';
/** Scheme, hosts, path and the rest. `URL` cannot parse placeholders, or the several hosts of PostgreSQL. */
const PARTS = /^([a-z][\w+.-]*:\/\/)?(?:[^/?#]*@)?([^/?#]*)([^?#]*)(.*)$/is;

/**
 * User name, password and query never show. The path of a webhook often is its secret, so an HTTP path shows only on
 * request. The API has already masked the path for everyone but an admin.
 * @param {{url: string}} props
 */
export function TargetUrl({ url }) {
  const [isPathShown, setPathShown] = useState(false);
  const [, scheme = '', hosts, path, rest] = PARTS.exec(url) ?? [];
  const canHideSecret = !scheme.startsWith('postgres') && !['', '/', `/${MASK}`].includes(path);
  const shownPath = canHideSecret && !isPathShown ? `/${MASK}` : path;
  return html`<code>${scheme}${hosts}${shownPath}${rest && `?${MASK}`}</code>
    ${canHideSecret &&
    html`<div>
      <button class="link" onClick=${() => setPathShown(!isPathShown)}>${isPathShown ? 'Hide the path' : 'Show the path'}</button>
    </div>`}`;
}
