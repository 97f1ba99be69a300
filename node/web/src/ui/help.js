/** The list of keys. */
import { html } from 'lib/html.js';
import { Close } from './controls.js';
import { Facts } from './details.js';
import { Dialog } from './forms.js';

const KEYS = [
  [['/'], 'Find a client, user or topic'],
  [['g', 'o'], 'Overview'],
  [['g', 'c'], 'Clients'],
  [['g', 'm'], 'Messages'],
  [['g', 't'], 'Topics'],
  [['g', 'r'], 'Rules'],
  [['g', 'i'], 'Integrations'],
  [['g', 'a'], 'Access'],
  [['g', 'l'], 'Cluster'],
  [['g', 's'], 'Settings'],
  [['j'], 'Next row (or arrow down)'],
  [['k'], 'Previous row (or arrow up)'],
  [['Enter'], 'Open the row'],
  [['x'], 'Select the client'],
  [['Esc'], 'Close or cancel'],
  [['f'], 'Filter'],
  [['Space'], 'Pause live messages'],
  [['Ctrl Enter'], 'Publish in the test client'],
  [['?'], 'This list'],
];

export const KeyList = () =>
  html`<${Facts} facts=${KEYS.map(([keys, action]) => [keys.map((key) => html`<kbd>${key}</kbd> `), action])} />`;

export default function Help({ onClose }) {
  return html`<${Dialog} label="Keyboard shortcuts" onClose=${onClose}>
    <div class="stack">
      <div class="row"><h2>Keyboard shortcuts</h2><${Close} onClick=${onClose} /></div>
      <${KeyList} />
      <small>You can turn off single-key shortcuts under Account.</small>
    </div>
  <//>`;
}
