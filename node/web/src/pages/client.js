/** One client: does it get its messages? */
import { useEffect, useState } from 'preact/hooks';
import { get, path } from 'lib/api.js';
import { html } from 'lib/html.js';
import { connectionsUnknown } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { isSilent } from 'lib/nodes.js';
import { link } from 'lib/router.js';
import { send } from 'lib/send.js';
import { isVisible } from 'lib/stream.js';
import { needs } from 'ui/controls.js';
import { Confirm } from 'ui/forms.js';
import { Badge } from 'ui/marks.js';
import { Loaded, State } from 'ui/states.js';
import { Title } from 'ui/title.js';
import { BlockForm } from './access/blocks.js';
import { Capture } from './client/capture.js';
import { ClientCharts } from './client/charts.js';
import { ClientEvents, ClientFacts } from './client/facts.js';
import { Published } from './client/published.js';
import { Subscriptions } from './client/subscriptions.js';
import { Trace } from './client/trace.js';

const POLL_MS = 5000;
const FINDING_BADGES = { client_id_conflict: 'duplicate id', client_reconnecting: 'reconnecting', shared_member_slow: 'slow member' };

export default ({ item, query }) => html`<${Client} key=${item} id=${item} query=${query} />`;

/** A number that rises every five seconds while the tab is in view, and a function that raises it now. */
function usePolling() {
  const [tick, setTick] = useState(0);
  const poll = () => setTick((last) => last + 1);
  useEffect(() => {
    const timer = setInterval(() => isVisible.value && poll(), POLL_MS);
    return () => clearInterval(timer);
  }, []);
  return [tick, poll];
}

function Client({ id, query }) {
  const [tick, poll] = usePolling();
  const session = useLoad(() => get(path`clients/${id}`), [], tick);
  const exists = Boolean(session.data);
  const rates = useLoad(() => (exists ? get(path`clients/${id}/rates`) : undefined), [exists], tick);
  const events = useLoad(() => get(path`clients/${id}/events`), [], tick);
  const finding = events.data?.findings?.[0];
  const absence = events.data?.items.some(({ kind }) => kind !== 'refused')
    ? 'The client was connected earlier. Its session was deleted on disconnect, has expired or was removed.'
    : 'No recent connection is recorded. An earlier session may have expired or been removed.';
  const main = (client) => html`
    <${ClientCharts} client=${client} rates=${rates.data} events=${events.data?.items ?? []} />
    <${Published} id=${id} />
    <${Trace} id=${id} query=${query} tick=${tick} />
    <${Subscriptions} id=${id} rates=${rates.data} tick=${tick} />
  `;
  return html`
    <${Heading} id=${id} client=${session.data} block=${events.data?.block} finding=${finding} onChanged=${poll}>
      ${finding ? html`<b>${finding.detail}</b> ${finding.advice}` : exists && html`<${Sentence} ...${rates} />`}
    <//>
    <div class="columns">
      <div>
        ${session.error?.status === 404
          ? html`<${State} title="This client has no session" text=${events.data ? absence : ''} />`
          : html`<${Loaded} from=${session}>${main}<//>`}
        <${Capture} id=${id} />
      </div>
      <div>${exists && html`<${ClientFacts} client=${session.data} rates=${rates.data} />`}<${ClientEvents} events=${events} /></div>
    </div>
  `;
}

/** The sentence of the node, with its conclusion in bold. */
function Sentence({ data, error }) {
  if (error) return html`<span class="warn">The rates of this client are unavailable: ${error.message}.</span>`;
  const [facts, conclusion] = (data?.sentence ?? '').split(/(?=catches up|lags more)/);
  return html`${facts}<b>${conclusion}</b>`;
}

function Heading({ id, client, block, finding, onChanged, children }) {
  const [asked, setAsked] = useState(null);
  const isConnected = client?.state === 'connected';
  // The question was about an offline session.
  if (asked === 'Remove' && isConnected) setAsked(null);
  const isUnknown = connectionsUnknown.value || isSilent(client?.node);
  const [level, state] = !isConnected ? ['plain', 'offline'] : isUnknown ? ['plain', 'unknown'] : ['good', 'connected'];
  const ask = (action, kind) =>
    html`<button class=${kind} ...${needs('operator')} onClick=${() => setAsked(action)}>${action}</button>`;
  const closing = { method: 'DELETE', path: path`clients/${id}` };
  const disconnect = () => send('DELETE', closing.path).then(onChanged);
  const unblock = () => send('DELETE', path`access/blocks/${block.kind}/${block.value}`).then(onChanged);
  const blocked = block && `the ${block.kind.replace('_', ' ')} ${block.value}`;
  const removal = { method: 'DELETE', path: path`clients/${id}?forget=true` };
  const remove = () => send('DELETE', removal.path).then(() => location.assign('#/clients'));
  return html`
    <div class="title">
      <${Title}>${id}<//>
      ${block && html`<${Badge} level="bad">Blocked<//>`}
      ${finding && !block && html`<${Badge} level="warn">${FINDING_BADGES[finding.code]}<//>`}
      ${client && !block && !finding && html`<${Badge} level=${level}>${state}<//>`}
      <div class="end actions">
        <a class="button" href=${link('messages', '', { client_id: id, from: '-1h' })}>Show messages</a>
        ${ask(block ? 'Unblock' : 'Block')}
        ${client && ask(isConnected ? 'Disconnect' : 'Remove', 'bad')}
      </div>
    </div>
    <p class="sentence">${block ? `This client cannot connect because ${blocked} is blocked. Its attempts are listed under Events.` : children}${'\xa0'}</p>
    ${asked === 'Block' &&
      html`<${BlockForm}
        kind="client_id"
        value=${id}
        onCancel=${() => setAsked(null)}
        onSaved=${() => location.assign('#/access/blocks')}
      />`}
    ${asked === 'Unblock' &&
      html`<${Confirm} kind="spaced" action="Unblock it" onConfirm=${unblock} onClose=${setAsked}>
        All clients with ${blocked} can connect again.
      <//>`}
    ${asked === 'Disconnect' &&
      html`<${Confirm} kind="spaced" action="Disconnect it" request=${closing} onConfirm=${disconnect} onClose=${setAsked}>
        ${client?.will_topic ? 'The will message is published.' : 'The client has no will message.'} The session ${client?.session_expiry_seconds === 0
          ? 'is deleted'
          : 'is kept'}.
      <//>`}
    ${asked === 'Remove' &&
      html`<${Confirm} kind="spaced" action="Remove it" request=${removal} onConfirm=${remove} onClose=${setAsked}>
        The session, its subscriptions and its waiting messages are deleted permanently.
      <//>`}
  `;
}
