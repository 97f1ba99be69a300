/** The header of every page. */
import { useState } from 'preact/hooks';
import { identity } from 'lib/api.js';
import { html } from 'lib/html.js';
import { level } from 'lib/live.js';
import { lazy } from './lazy.js';
import { useLinkRow } from './link-row.js';
import { Dot } from './marks.js';

const SectionTabs = lazy('ui/section-tabs');
const Hits = lazy('ui/search');
const Help = lazy('ui/help');

/** Label, keys, and the pages of each entry. The entry opens the first one. */
const ENTRIES = [
  ['Overview', 'g o', ['overview', 'drops']],
  ['Clients', 'g c', ['clients', 'subscriptions', 'shared', 'connect']],
  ['Messages', 'g m', ['messages']],
  ['Topics', 'g t', ['topics']],
  ['Rules', 'g r', ['rules', 'delayed']],
  ['Integrations', 'g i', ['integrations', 'kafka']],
  ['Access', 'g a', ['access']],
  ['Cluster', 'g l', ['cluster', 'events', 'load']],
  ['Settings', 'g s', ['settings']],
  ['Test client', null, ['test', 'request']],
];
const STATES = { good: 'Healthy', plain: 'Changing', warn: 'Degraded', bad: 'Failing', off: 'Unknown' };

function Search() {
  const [text, setText] = useState('');
  const label = 'Find a client, user or topic';
  const onLeave = (event) => event.currentTarget.contains(event.relatedTarget) || setText('');
  const onKey = ({ key, target }) => key === 'Enter' && target.parentNode.querySelector('a')?.click();
  return html`<div class="search" role="search" onFocusOut=${onLeave}>
    <input
      type="text"
      data-key="/"
      aria-label=${label}
      placeholder=${label}
      autocapitalize="off"
      value=${text}
      onInput=${(event) => setText(event.target.value)}
      onKeyDown=${onKey}
    />
    <kbd>/</kbd>
    ${text && html`<${Hits} text=${text} onClose=${() => setText('')} />`}
  </div>`;
}

export function Header({ page, item }) {
  const [hasHelp, setHelp] = useState(false);
  const row = useLinkRow(page);
  const entry = ([label, keys, pages]) =>
    html`<a href="#/${pages[0]}" data-key=${keys} aria-current=${pages.includes(page) ? 'page' : null}>${label}</a>`;
  return html`<header>
    <div>
      <a class="brand row" href="#/overview"><img src="icon.svg" alt="" width="18" height="18" />Holdfast</a>
      <nav aria-label="Pages" ref=${row}>${ENTRIES.map(entry)}</nav>
      <${Search} />
      <a class="row" href="#/overview"><${Dot} level=${level.value} />${STATES[level.value]}</a>
      <a class="cut" href="#/account">${identity.value.display_name || identity.value.name || 'Account'}</a>
    </div>
    ${page !== 'overview' && html`<${SectionTabs} page=${page} item=${item} />`}
    <button hidden data-key="?" onClick=${() => setHelp(true)} />
    ${hasHelp && html`<${Help} onClose=${() => setHelp(false)} />`}
  </header>`;
}
