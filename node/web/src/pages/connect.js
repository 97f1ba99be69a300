/** Connect a device: the address of each listener, the certificate to trust, and lines to begin with. */
import { endpointUrl, endpoints } from 'lib/addresses.js';
import { loadAnonymousAccess } from 'lib/anonymous.js';
import { get } from 'lib/api.js';
import { html } from 'lib/html.js';
import { groupBy } from 'lib/list.js';
import { useLoad } from 'lib/load.js';
import { nodeName } from 'lib/nodes.js';
import { linkHere, setQuery } from 'lib/router.js';
import { Choice, Copy, Filter } from 'ui/controls.js';
import { MissingNodes } from 'ui/details.js';
import { NodeName } from 'ui/marks.js';
import { Loaded, Notice } from 'ui/states.js';
import { Table } from 'ui/table.js';
import { Title } from 'ui/title.js';
import { EXAMPLES } from './connect/examples.js';

const LOGIN_REASONS = {
  refused: 'This listener refuses anonymous clients.',
  unknown: 'This listener may refuse anonymous clients.',
};

const keyOf = ({ node, kind, address }) => `${node}-${kind}-${address}`;

function transport({ isWebSocket, isSecure, client_certificate: certificate, proxy }) {
  const words = [
    isWebSocket ? 'WebSocket' : 'TCP',
    isSecure && 'TLS',
    certificate !== 'none' && `certificate ${certificate}`,
    proxy && 'behind a proxy',
  ];
  return words.filter(Boolean).join(', ');
}

/** One endpoint for each URL. It has `count` listeners behind it. */
function distinct(all) {
  return groupBy(all, endpointUrl).map(([, same]) => ({ ...same[0], count: same.length }));
}

const COLUMNS = [
  {
    title: 'Address',
    kind: 'mono',
    cell: (one) => html`<a class="ink" href=${linkHere({ listener: keyOf(one) })} data-row>${endpointUrl(one)}</a>`,
  },
  { title: 'Transport', kind: 'soft', cell: transport },
  {
    title: 'Node',
    width: 72,
    fit: (one) => (one.count > 1 ? `${one.count} nodes` : nodeName(one.node)),
    cell: (one) => (one.count > 1 ? `${one.count} nodes` : html`<${NodeName} id=${one.node} />`),
  },
];

export default function Connect({ query }) {
  const answer = useLoad(() => Promise.all([get('listeners'), loadAnonymousAccess()]), []);
  function content([{ nodes, ca, missing_nodes: missing }, anonymousAccess]) {
    const all = distinct(endpoints(nodes));
    const selected = all.find((one) => keyOf(one) === query.listener) ?? all.find((one) => one.kind === 'mqtts') ?? all[0];
    return html`<div class="columns halves">
      <div>
        <${MissingNodes} nodes=${missing} />
        <${Table} label="Listeners" columns=${COLUMNS} items=${all} isSelected=${(one) => one === selected} />
        <${Authority} all=${all} hasCertificate=${ca} />
      </div>
      ${selected && html`<${Example} endpoint=${selected} anonymous=${anonymousAccess(selected)} query=${query} />`}
    </div>`;
  }
  return html`
    <div class="title">
      <${Title}>Connect a device<//>
      <p class="soft">A client can connect to any node. Choose an address and copy the example.</p>
    </div>
    <${Loaded} from=${answer}>${content}<//>
  `;
}

function Authority({ all, hasCertificate }) {
  let content = html`
    <p class="soft">No listener uses TLS. This command creates certificates for testing:</p>
    <pre>holdfast cert server --out certs</pre>
  `;
  if (hasCertificate) {
    content = html`
      <p class="soft">Devices use this certificate to verify the nodes. It is not a secret.</p>
      <div><a class="button" href="api/v1/listeners/ca.pem" download="ca.pem">Download ca.pem</a></div>
    `;
  } else if (all.some((one) => one.ca)) {
    content = html`<p class="soft">
      Devices need the <code>ca.pem</code> that <code>holdfast cert server</code> created. Set <code>tls.ca</code> to offer it here.
    </p>`;
  } else if (all.some((one) => one.isSecure)) {
    content = html`<p class="soft">
      The examples trust the system's CAs. If you use your own CA, set <code>tls.ca</code> to offer its certificate here.
    </p>`;
  }
  return html`<section><h2>CA certificate</h2><div class="stack">${content}</div></section>`;
}

function Example({ endpoint, anonymous, query }) {
  // The clients of mosquitto and PubSubClient do not speak WebSocket.
  const languages = endpoint.isWebSocket ? ['Python', 'JavaScript'] : Object.keys(EXAMPLES);
  const language = languages.includes(query.language) ? query.language : languages[0];
  const defaults = { host: endpoint.host, user: anonymous === 'allowed' ? '' : 'USER', client_id: 'device-1', topic: 'kelp/forest' };
  const values = Object.fromEntries(Object.entries(defaults).map(([name, value]) => [name, query[name] || value]));
  const text = EXAMPLES[language]({ ...endpoint, ...values });
  const field = (name, label) =>
    html`<label class="field">
      <small>${label}</small>
      <${Filter} name=${name} label=${label} placeholder=${defaults[name] || 'none'} />
    </label>`;
  return html`<div class="stack">
    <div class="fields">
      ${field('host', 'Host')}
      ${field('user', 'User')}
      ${field('client_id', 'Client id')}
      ${field('topic', 'Topic')}
    </div>
    ${values.user &&
      html`<p class="soft">
        ${LOGIN_REASONS[anonymous]} ${query.user ? 'Replace PASSWORD with the password of this ' : 'Replace USER and PASSWORD with the credentials of an '}
        <a href="#/access/users">MQTT user</a>.
        ${endpoint.client_certificate === 'required' && ' A device that a certificate rule accepts needs no user name.'}
      </p>`}
    <div class="row">
      <${Choice} label="Language" options=${languages} value=${language} onChange=${(chosen) => setQuery({ language: chosen })} />
      <${Copy} text=${text} />
    </div>
    <pre id="example">${text}</pre>
    ${/^(127\.|\[::1\])/.test(endpoint.address) &&
      !endpoint.proxy &&
      html`<${Notice} level="plain" title="Loopback only.">Devices on other machines cannot reach this listener.<//>`}
  </div>`;
}
