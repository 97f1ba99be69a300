/** Refused clients, grouped by user, reason and network. */
import { useState } from 'preact/hooks';
import { get, path } from 'lib/api.js';
import { capital, count, number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { groupBy, sum, useList } from 'lib/list.js';
import { rates } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { Filter } from 'ui/controls.js';
import { Age, ClientLink, MissingNodes, Steps } from 'ui/details.js';
import { Allowed, Loaded, Notice, State } from 'ui/states.js';
import { Table } from 'ui/table.js';
import { Chart, Timeline, series } from 'ui/timeline.js';
import { DeadLetters } from '../integrations/dead-letters.js';
import { BlockForm, BlockList } from './blocks.js';
import { WithPermissionTest } from './permission.js';
import { RemedyLink } from './remedies.js';

const GROUPS_SHOWN = 50;
const CLIENTS_SHOWN = 5;

/** The /24 network of an IPv4 address, or the /64 network of an IPv6 address. */
function network(address) {
  if (address.includes('.')) return address.replace(/^.*:/, '').replace(/\d+$/, '0/24');
  const [head, tail = []] = address.split('::').map((part) => part.split(':').filter(Boolean));
  const groups = [...head, ...Array(8 - head.length - tail.length).fill(0), ...tail];
  return `${groups.slice(0, 4).join(':')}::/64`;
}

/** A node of an earlier release marks no reason. */
const deciding = (reasons) => reasons.find(({ decides }) => decides) ?? reasons.at(-1);

function group(refusals) {
  const keyOf = ({ user, code, subject, reasons, address }) =>
    JSON.stringify([user, code, subject, deciding(reasons)?.reason, network(address)]);
  const groups = groupBy(refusals, keyOf).map(([key, members]) => {
    const { user, code, subject, remedy, reasons, address } = members[0];
    return {
      key,
      user,
      code,
      subject,
      remedy,
      reasons,
      cause: deciding(reasons),
      address: members.every((one) => one.address === address) ? address : network(address),
      clients: [...new Set(members.map((one) => one.client_id))],
      times: sum(members, (one) => one.count),
      last: Math.max(...members.map((one) => Date.parse(one.last))),
    };
  });
  return groups.sort((one, other) => other.last - one.last);
}

/** Before its CONNECT, a client has not said who it is. */
const userOf = ({ user, clients }) => user ?? html`<span class="soft">${clients.some(Boolean) ? 'none' : 'unknown'}</span>`;

/** The names that a refusal is about. */
const subjectOf = ({ subject = {} }) =>
  Object.entries(subject).map(([kind, name]) => [`, ${kind.replace('_', ' ')} `, html`<code>${name}</code>`]);

/** `letters` names a source of refused messages, whose dead letters are shown instead of the clients. */
export function Refusals({ query: { contains, letters } }) {
  if (!letters) return html`<${RefusedClients} contains=${contains} />`;
  return html`<${WithPermissionTest}>
    <${Allowed} key=${letters} least="payloads">
      <${DeadLetters} title="Refused messages of ${letters.replace(/^refused:/, '')}" target=${path`dead_letters/${letters}`} />
    <//>
  <//>`;
}

function RefusedClients({ contains }) {
  const load = () => get('access/refusals', { contains }).then((all) => ({ ...all, groups: group(all.items) }));
  const answer = useLoad(load, [contains]);
  const blocks = useList('access/blocks');
  const [opened, setOpened] = useState(null);
  const [shown, setShown] = useState(GROUPS_SHOWN);
  const who = ({ key, clients }) =>
    html`<button
      class="link ink"
      data-row
      aria-expanded=${key === opened}
      data-key=${key === opened ? 'Escape' : null}
      onClick=${() => setOpened(key === opened ? null : key)}
    >
      <b>${clients.length > 1 ? count(clients.length, 'client') : clients[0] || 'no client id'}</b>
    </button>`;
  const columns = [
    { title: 'Client', cell: who },
    { title: 'User', width: 90, cell: userOf },
    { title: 'Address', width: 132, kind: 'mono soft optional', cell: (one) => one.address },
    { title: 'Reason', cell: ({ cause }) => capital(cause?.reason ?? 'not authenticated') },
    { title: 'Count', width: 60, kind: 'right', cell: (one) => number(one.times) },
    { title: 'Last', width: 88, kind: 'right soft', cell: (one) => html`<${Age} at=${one.last} />` },
    { width: 112, kind: 'right', cell: ({ code, subject }) => html`<${RemedyLink} code=${code} subject=${subject} />` },
  ];
  const content = ({ groups, more, missing_nodes: missing }) => html`
    <${MissingNodes} nodes=${missing} />
    ${more > 0 &&
    html`<${Notice} level="warn" title="Incomplete.">The list omits ${count(more, 'older refusal')}. The filter searches all of them.<//>`}
    ${groups.length
      ? html`<${Table}
          label="Refusals"
          columns=${columns}
          items=${groups.slice(0, shown)}
          keyOf=${(one) => one.key}
          detail=${(one) => one.key === opened && html`<${Reasons} refusal=${one} onBlocked=${blocks.reload} />`}
        />`
      : html`<${State}
          title=${contains ? `No refusal contains "${contains}"` : 'No client was refused'}
          text="This page lists refused connections, clients that exceeded a limit, and denied publishes, each with the reason."
        />`}
    ${groups.length > shown &&
      html`<button class="link" onClick=${() => setShown(shown + GROUPS_SHOWN)}>${number(groups.length - shown)} more</button>`}
  `;
  return html`<${WithPermissionTest}>
    <${Timeline} kind="spaced">
      <${Chart} label="Refused" unit="/s" color="bad" height=${64} points=${series(rates.value, 'refused')} />
    <//>
    <div class="toolbar"><${Filter} name="contains" label="Client, user, address or reason" data-key="f" /></div>
    <${Loaded} from=${answer}>${content}<//>
    <section><h2>Blocks</h2><${BlockList} list=${blocks} empty=${html`<p class="soft">There are no blocks.</p>`} /></section>
  <//>`;
}

function Reasons({ refusal, onBlocked }) {
  const { code, subject, remedy, address, reasons, cause, clients } = refusal;
  const [isBlocking, setBlocking] = useState(false);
  const steps = reasons.map((one) => ({ level: one === cause ? 'bad' : 'off', name: one.provider, text: one.reason }));
  const names = clients.filter(Boolean).slice(0, CLIENTS_SHOWN);
  function blocked() {
    setBlocking(false);
    onBlocked();
  }
  return html`<div class="field">
    <${Steps} steps=${steps} />
    ${code && html`<${Notice} level="plain" title="Remedy.">${remedy} <small>Code <code>${code}</code>${subjectOf(refusal)}</small><//>`}
    ${isBlocking
      ? html`<${BlockForm} kind="address" value=${address} onSaved=${blocked} onCancel=${() => setBlocking(false)} />`
      : html`<div class="actions">
          <${RemedyLink} code=${code} subject=${subject} kind="button small" />
          <button class="small" onClick=${() => setBlocking(true)}>Block ${address}</button>
          <div class="end actions">${names.map((id) => html`<${ClientLink} id=${id} class="mono soft" />`)}</div>
        </div>`}
  </div>`;
}
