/** The clients that a block matches now. */
import { get, path } from 'lib/api.js';
import { capital, count } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { Notice } from 'ui/states.js';

/** @param {{kind: string, value: string}} block It need not be stored. */
export function BlockMatches({ kind, value }) {
  const target = path`access/blocks/${kind}/${value}/matches`;
  const { data, error } = useLoad(async () => value && { ...(await get(target)), target }, [target]);
  // Each state is a notice, so that the buttons below do not move under the pointer.
  if (!value) return html`<${Notice} level="plain" title="Type a value">to see the clients that it matches.<//>`;
  if (error) return html`<${Notice} level="plain" title="Cannot check.">${capital(error.message)}.<//>`;
  if (data?.target !== target) return html`<${Notice} level="plain" title="Looking">for the clients that it matches.<//>`;
  /** @type {{clients: number, clients_are_more: boolean, names: string[]}} */
  const { clients, clients_are_more: isMore, names } = data;
  if (!clients) {
    const text = isMore ? 'The search has not reached all sessions.' : 'It was compared with all sessions and recent refusals.';
    return html`<${Notice} level="warn" title="It matches no client${isMore ? ' so far' : ''}.">${text}<//>`;
  }
  return html`<${Notice} level="plain" title="It matches ${isMore ? 'at least ' : ''}${count(clients, 'client')}:">
    ${names.map((name, at) => [at ? ', ' : '', html`<code>${name}</code>`])}${clients > names.length && ' and others'}
  <//>`;
}
