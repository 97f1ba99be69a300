/** The steps that add a node. They follow from the settings of the node that serves the console. */
import { shellWord } from 'lib/addresses.js';
import { get } from 'lib/api.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { nodeName } from 'lib/nodes.js';
import { Copy } from 'ui/controls.js';
import { Loaded } from 'ui/states.js';

/**
 * @typedef {{key: string, value: string, source: string, origin: string}} Setting
 * @typedef {{node_id: number, nodes: {state: string, address: string}[], link_trust?: {keys: unknown[]}[]}} View
 */

/** Settings that name files or directories which a node reads. */
const FILES = /(_file|secrets_dir|integrations\.dir|\.(cert|key|ca|client_ca|client_crl))$/;
/** Settings that two nodes must not share. */
const OWN = new Set(['node_id', 'cluster.advertise', 'cluster.tls.cert', 'cluster.tls.key']);
/** Settings that the command gives. */
const IN_COMMAND = new Set(['data_dir', 'cluster.seeds', 'listeners.cluster']);

/**
 * The settings that this node has from its file, its flags or its environment.
 * @param {number} node
 * @returns {Promise<Setting[]>}
 */
async function settingsOf(node) {
  /** @type {{items: {key: string, values: (Setting & {node: number})[]}[]}} */
  const { items } = await get('settings');
  const own = items.flatMap(({ key, values }) => values.filter((one) => one.node === node).map((one) => Object.assign(one, { key })));
  return own.filter(({ source, value }) => value !== null && ['file', 'flag', 'environment'].includes(source));
}

/**
 * The flag of a switch takes no value.
 * @param {Setting} setting
 */
const flagOf = ({ origin, value }) => (value === 'true' ? origin : `${origin} ${shellWord(value)}`);

/** @type {(view: View, settings: Setting[], file: string | undefined) => string} */
function commandOf(view, settings, file) {
  const seeds = view.nodes.filter(({ state }) => state === 'alive').map(({ address }) => address);
  const shared = settings.filter(({ key }) => !OWN.has(key) && !IN_COMMAND.has(key));
  const from = (/** @type {string} */ source) => shared.filter((one) => one.source === source);
  const words = [
    ...from('environment').map(({ origin, value }) => `${origin}=${shellWord(value)}`),
    'holdfast start',
    file && `--config ${shellWord(file)}`,
    ...from('flag').map(flagOf),
    `--seeds ${shellWord(seeds.join(','))} --cluster NEW_ADDRESS:7883 --data-dir EMPTY_DIRECTORY`,
  ];
  return words.filter(Boolean).join(' \\\n  ');
}

/** @param {{view: View, settings: Setting[]}} props */
function Steps({ view, settings }) {
  const file = settings.find(({ source }) => source === 'file')?.origin.replace(/:\d+$/, '');
  const files = settings.filter(({ key }) => FILES.test(key) && !OWN.has(key));
  const own = settings.filter(({ key }) => OWN.has(key));
  const isLocal = !settings.some(({ key }) => key === 'cluster.link_key_file' || key === 'cluster.tls.ca');
  const command = commandOf(view, settings, file);
  const copied = [...(file ? [{ key: 'the configuration', value: file }] : []), ...files];
  return html`
    ${copied.length > 0 &&
    html`<p>Copy these from ${nodeName(view.node_id)} to the same paths on the new machine. Without them, logins and integrations fail there.</p>
      <ul class="lines">${copied.map(({ key, value }) => html`<li><code>${value}</code> <small>${key}</small></li>`)}</ul>`}
    ${own.length > 0 && html`<p>Give the new node its own ${own.map(({ key }, at) => [at ? ', ' : '', html`<code>${key}</code>`])}.</p>`}
    <div class="row">
      <p>Start the new node with the existing nodes as seeds. It joins the cluster and takes its share of the replicas and leaders.</p>
      <${Copy} text=${command} />
    </div>
    <pre tabindex="0">${command}</pre>
    <small>
      ${isLocal && 'For a node on another machine, all nodes first need a link key or the cluster certificates. '}Change the addresses that
      belong to ${nodeName(view.node_id)}. On the same machine, the new node needs its own ports.
    </small>
  `;
}

/** @param {{view: View}} props */
export function AddNode({ view }) {
  const answer = useLoad(() => settingsOf(view.node_id), []);
  const steps = (/** @type {Setting[]} */ settings) => html`<${Steps} view=${view} settings=${settings} />`;
  return html`<div class="panel stack spaced"><${Loaded} from=${answer} rows=${3}>${steps}<//></div>`;
}
