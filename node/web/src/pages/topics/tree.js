/** The tree of topics. A level is named by its prefix: `kelp/north/`, and the empty text for the root. */
import { signal } from '@preact/signals';
import { useLayoutEffect, useState } from 'preact/hooks';
import { get } from 'lib/api.js';
import { bytes, count, number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { sum } from 'lib/list.js';
import { useLoad } from 'lib/load.js';
import { lacksActivity } from 'lib/nodes.js';
import { fromBase64, preview } from 'lib/payload.js';
import { link } from 'lib/router.js';
import { Amount } from 'ui/amount.js';
import { Age, Bar, MissingNodes } from 'ui/details.js';
import { TryPublish } from 'ui/shell.js';
import { Loaded, Notice } from 'ui/states.js';
import { Table } from 'ui/table.js';

const INDENT_PX = 20;
const PHONE_INDENT_PX = 12;
const RATES = ['messages_per_second', 'bytes_per_second'];

const PHONE = matchMedia('(max-width: 719px)');
/** A phone has no room for the columns, so each of its rows has two lines. */
const isPhone = signal(PHONE.matches);
PHONE.addEventListener('change', () => (isPhone.value = PHONE.matches));

const isTopic = (row) => row.value != null || row.subscribers != null;
const hasChildren = (row) => row.topics_are_more || row.topics > (isTopic(row) ? 1 : 0);

/** The prefixes from the root down to a topic, and that of the topic itself. */
const prefixes = (topic) => (topic ? topic.split('/').map((_, at, levels) => `${levels.slice(0, at + 1).join('/')}/`) : []);

async function readLevel(under, order, pages) {
  let level = await get('topics', { under, order });
  for (let page = 1; page < pages && level.next_cursor; page++) {
    const next = await get('topics', { under, order, cursor: level.next_cursor });
    level = { ...next, items: [...level.items, ...next.items] };
  }
  return level;
}

/**
 * Reads the rows below `parent`, with those of its open levels.
 * @param {{order?: string, pages: Map<string, number>, missing: Set<number>, lacksRetained?: boolean}} view `pages`: of each level; 0 closes it.
 */
async function readRows(view, parent) {
  const [under, depth] = parent ? [`${parent.topic}/`, parent.depth + 1] : ['', 0];
  const level = await readLevel(under, view.order, view.pages.get(under));
  level.missing_nodes.forEach((node) => view.missing.add(node));
  view.lacksRetained ||= level.lacks_retained;
  const isPartial = lacksActivity(level.missing_nodes);
  const listed = (rate) => sum(level.items, (item) => item[rate]);
  const measure = RATES[view.order === 'bytes' ? 1 : 0];
  const placed = (row) => ({ ...row, under, depth, isPartial, share: row[measure] / (parent?.[measure] ?? listed(measure)) });

  async function branch(item) {
    const topic = under + item.name;
    // A root with one level would show nothing, so that level is open at first.
    const isOpen = hasChildren(item) && Boolean(view.pages.get(`${topic}/`) ?? (!parent && level.items.length === 1));
    const row = placed({ ...item, topic, isOpen });
    return isOpen ? [row, ...(await readRows(view, row))] : [row];
  }

  const rows = (await Promise.all(level.items.map(branch))).flat();
  const rest = parent && !isTopic(parent) && RATES.map((rate) => [rate, Math.max(0, parent[rate] - listed(rate))]);
  if (level.more)
    rows.push(placed({ ...Object.fromEntries(rest || []), rest: `at least ${number(level.more)} more`, cursor: level.next_cursor }));
  if (level.others && !parent) rows.push(placed({ ...level.others, rest: 'other topics, not tracked individually' }));
  return rows;
}

export function Tree({ selected, query }) {
  const [pages, setPages] = useState(() => new Map(prefixes(selected).map((prefix) => [prefix, 1])));
  const show = (changes) => changes.length && setPages((old) => new Map([...old, ...changes]));
  useLayoutEffect(
    () =>
      void show(
        prefixes(selected)
          .filter((prefix) => !pages.get(prefix))
          .map((prefix) => [prefix, 1]),
      ),
    [selected],
  );

  async function read() {
    const view = { order: query.order, pages, missing: new Set() };
    return { rows: await readRows(view), missing: [...view.missing].sort((one, other) => one - other), lacksRetained: view.lacksRetained };
  }
  const tree = useLoad(read, [pages, query.order]);

  function name(row) {
    const toggle = () => show([[`${row.topic}/`, row.isOpen ? 0 : 1]]);
    const more = () => show([[row.under, (pages.get(row.under) ?? 1) + 1]]);
    const text = row.name || '(empty)';
    let label = html`<a class="ink" href=${link('topics', row.topic, query)} data-row>${text}</a>`;
    if (row.rest) label = row.cursor ? html`<button class="link" data-row onClick=${more}>${row.rest}</button>` : row.rest;
    else if (!isTopic(row)) label = html`<b>${text}</b>`;
    return html`<div class="level" style=${{ paddingLeft: `${row.depth * (isPhone.value ? PHONE_INDENT_PX : INDENT_PX)}px` }}>
      ${hasChildren(row)
        ? html`<button
            class="link"
            aria-label="Topics below ${row.topic}"
            aria-expanded=${row.isOpen}
            data-row=${isTopic(row) ? null : ''}
            onClick=${toggle}
          />`
        : html`<span />`}
      ${isPhone.value ? html`<div class="two-lines">${label}<small class="cut">${value(row)}</small></div>` : label}
    </div>`;
  }

  const content = ({ rows, missing, lacksRetained }) => html`
    <${MissingNodes} nodes=${missing} />
    ${lacksRetained && html`<${Notice} level="warn" title="Incomplete.">Topics that have only a retained message may be missing.<//>`}
    ${rows.length
      ? html`<${Table}
          label="Topics"
          key=${isPhone.value}
          rowHeight=${isPhone.value ? 48 : 32}
          columns=${[{ title: 'Topic', kind: 'mono', cell: name }, ...(isPhone.value ? PHONE_FIGURES : FIGURES)]}
          items=${rows}
          keyOf=${(row) => row.topic ?? `${row.under}#${row.rest}`}
          isSelected=${(row) => selected && row.topic === selected}
        />`
      : !lacksRetained && html`<${TryPublish} title="No message is retained, and none was published recently" />`}
  `;
  return html`<${Loaded} from=${tree}>${content}<//>`;
}

function value(row) {
  if (row.value != null) return html`<code>${preview(fromBase64(row.value))}</code>`;
  return hasChildren(row) && !row.isOpen && html`<span class="soft">${row.topics_are_more && 'at least '}${count(row.topics, 'topic')}</span>`;
}

const PHONE_FIGURES = [
  {
    title: 'Messages/s',
    width: 104,
    kind: 'right',
    cell: ({ share, subscribers, isPartial, messages_per_second: rate }) => html`
      <${Bar} share=${share} width=${40} color=${subscribers === 0 ? 'warn' : 'node-1'} />
      <span class="rate"><${Amount} value=${rate} isMore=${isPartial} /></span>
      ${subscribers != null && !isPartial && html`<div class="small ${subscribers ? 'soft' : 'warn'}">${count(subscribers, 'subscriber')}</div>`}
    `,
  },
];

const FIGURES = [
  { title: 'Last value', kind: 'optional cut', cell: value },
  { title: 'Last', width: 92, kind: 'soft', cell: (row) => isTopic(row) && html`<${Age} at=${row.time} />` },
  {
    title: 'Messages/s',
    width: 124,
    kind: 'right',
    cell: (row) => html`
      <${Bar} share=${row.share} width=${48} color=${row.subscribers === 0 ? 'warn' : 'node-1'} />
      <span class="rate"><${Amount} value=${row.messages_per_second} isMore=${row.isPartial} /></span>
    `,
  },
  { title: 'Bytes', width: 88, kind: 'right soft', cell: ({ bytes_per_second: rate, isPartial }) => rate != null && !isPartial && `${bytes(rate)}/s` },
  {
    title: 'Subscribers',
    width: 100,
    kind: 'right',
    cell: ({ subscribers, isPartial }) =>
      subscribers === 0 && !isPartial ? html`<span class="warn">none online</span>` : subscribers != null && html`<${Amount} value=${subscribers} isMore=${isPartial} />`,
  },
];
