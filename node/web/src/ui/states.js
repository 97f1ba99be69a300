/** The states of a part of a page: loading, empty, failed, not allowed. */
import { identity, may } from 'lib/api.js';
import { capital, duration } from 'lib/format.js';
import { html } from 'lib/html.js';
import { clock } from 'lib/live.js';

/** Nothing for 300 ms, then grey rows of `height` px. */
export const Loading = ({ rows = 5, height = 32 }) =>
  html`<div class="loading" aria-busy="true">
    ${Array.from({ length: rows }, () => html`<div style=${{ height: `${height}px` }}><i /><i /><i /></div>`)}
  </div>`;

/** Words in place of data. */
export const State = ({ title, text, children }) =>
  html`<div class="state"><b>${title}</b>${text && html`<p class="soft">${text}</p>`}${children}</div>`;

/** A band that begins with a few strong words. */
export const Notice = ({ level, title, children, role }) =>
  html`<p class="notice ${level}" role=${role}><b>${title}</b> <span class="ink">${children}</span></p>`;

export function Failure({ error, retryAt, reload }) {
  const text = retryAt && `Retrying in ${duration(retryAt - clock.value)}.`;
  return html`<${State} title=${capital(error.message)} text=${text}>
    ${retryAt && html`<button onClick=${reload}>Retry now</button>`}
    ${error.status > 0 && html`<small>${error.status} ${error.code}</small>`}
  <//>`;
}

/** Shows a result of `useLoad`. The child is a function of its data. */
export function Loaded({ from, rows, children }) {
  const { data, error } = from;
  if (data === undefined) return error ? html`<${Failure} ...${from} />` : html`<${Loading} rows=${rows} />`;
  return children(data);
}

/** Shows its children if the user has the `least` role or right. Otherwise it says who can give it. */
export function Allowed({ least, children }) {
  if (may(least)) return children;
  const [action, kind] = least === 'payloads' ? ['read payloads', 'permission'] : ['see this page', 'role'];
  const text = `Your role is ${identity.value.role}. An administrator can give you the ${kind} "${least}".`;
  return html`<${State} title="You are not allowed to ${action}" text=${text} />`;
}
