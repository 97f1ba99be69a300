/** Tables. Their text wraps, and on a phone each row is a card. A long one keeps only the rows in view in the document. */
import { Fragment } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { classes, html } from 'lib/html.js';
import { setQuery } from 'lib/router.js';
import { AsOf } from './details.js';
import { Loaded, State } from './states.js';

/** Rows above and below the view that are in the document too. */
const SPARE_ROWS = 8;
/** Distance from the end at which the next page is asked for. */
const AHEAD_PX = 1200;
/** Width of a character of a name, and the least width of a column that shares the rest. */
const CHARACTER_PX = 8;
const REST_PX = 140;
/** Columns that fit a phone side by side. */
const PHONE_COLUMNS_MAX = 2;

/**
 * @typedef {object} Column
 * @property {any} [title] Without it the column holds actions.
 * @property {(item: any) => any} cell An element with `data-row` in it opens the row.
 * @property {number} [width] In px. Columns without it share the rest.
 * @property {(item: any) => string} [fit] The text of a cell. The column grows for it, as far as the others leave room.
 * @property {string} [kind] Classes: `right`, `mono`, `soft`; `cut` keeps a preview on one line, `optional` goes on a tablet,
 *   and `head` is the first line of a card. By default that is the first column with a title.
 * @property {string} [label] Its name on a card, if the title is no plain text.
 * @property {any} [footer]
 */

/** The range of rows that is in view, and a function for the height of a range. A row that was never shown counts as a low one. */
function useWindow(body, rowHeight, count) {
  const [first, setFirst] = useState(0);
  const [rows, setRows] = useState(0);
  const known = useRef({}).current;
  const heightOf = (index) => known.heights?.[index] ?? known.lowest ?? rowHeight;
  function measure() {
    if (!rowHeight) return;
    if (known.width !== innerWidth) Object.assign(known, { width: innerWidth, heights: [], lowest: undefined });
    for (const row of body.current.querySelectorAll(':scope > [aria-rowindex]')) {
      const { height } = row.getBoundingClientRect();
      known.heights[row.ariaRowIndex - 2] = height;
      known.lowest = Math.max(rowHeight, Math.min(height, known.lowest ?? height));
    }
    let above = 0;
    for (let { top } = body.current.getBoundingClientRect(); top < 0; above++) top += heightOf(above) || rowHeight;
    setFirst(Math.max(0, above - SPARE_ROWS));
    setRows(Math.ceil(innerHeight / rowHeight) + 2 * SPARE_ROWS);
  }
  useLayoutEffect(() => {
    const events = ['scroll', 'resize', 'focusin'];
    measure();
    events.forEach((name) => addEventListener(name, measure));
    return () => events.forEach((name) => removeEventListener(name, measure));
  }, []);
  function heightBetween(from, to) {
    let height = 0;
    for (let index = from; index < to; index++) height += heightOf(index);
    return height;
  }
  return [Math.min(first, count), rowHeight ? Math.min(first + rows, count) : count, heightBetween];
}

/** Renders again when the table is in the document and when the window or the columns change: details and names follow its width. */
function useWindowWidth(isWanted, columnCount) {
  const [, setWidth] = useState('');
  useLayoutEffect(() => {
    if (!isWanted) return;
    const measure = () => setWidth(`${innerWidth} ${columnCount}`);
    measure();
    addEventListener('resize', measure);
    return () => removeEventListener('resize', measure);
  }, [isWanted, columnCount]);
}

/** @type {(column: Column, columns: Column[], items: any[], tableWidth: number) => number | undefined} */
function widthOf(column, columns, items, tableWidth) {
  const { width, fit } = column;
  if (!fit) return width;
  const longest = items.reduce((length, item) => Math.max(length, fit(item).length), 0);
  const room = columns.reduce((rest, other) => (other === column ? rest : rest - (other.width ?? REST_PX)), tableWidth);
  return Math.max(width, Math.min((longest + 2) * CHARACTER_PX, room));
}

const labelOf = ({ label, title }) => label ?? (typeof title === 'string' ? title : null);

function openRow({ target, currentTarget }) {
  if (target.closest('a, button, input, label') || String(getSelection())) return;
  currentTarget.querySelector('[data-row]')?.click();
}

/**
 * @param {object} props
 * @param {(Column | false)[]} props.columns
 * @param {(item: any) => any} [props.keyOf] Without it the index is the key.
 * @param {(item: any) => boolean} [props.isSelected]
 * @param {(item: any) => any} [props.detail] Content below a row. Such a table keeps all rows in the document.
 * @param {(item: any) => any} [props.note] Content in place of the cells of a row.
 * @param {number} [props.rowHeight] Of a row with one line, in px. With it only the rows in view are in the document.
 * @param {() => void} [props.onNearEnd]
 */
export function Table({ label, columns: all, items, keyOf, isSelected, detail, note, rowHeight, onNearEnd, kind }) {
  const columns = all.filter(Boolean);
  const body = useRef();
  const [first, end, heightBetween] = useWindow(body, rowHeight, items.length);
  useWindowWidth(Boolean(detail) || columns.some(({ fit }) => fit), columns.length);
  const isNearEnd = rowHeight ? (items.length - end) * rowHeight < AHEAD_PX : items.length < SPARE_ROWS;
  useEffect(() => void (isNearEnd && onNearEnd?.()), [isNearEnd, items]);

  const sized = columns.map((column) => ({ ...column, width: widthOf(column, columns, items, body.current?.offsetWidth ?? 0) }));
  const head = ({ title, width, kind }) =>
    html`<th scope="col" class=${kind?.replace('mono', '')} style=${{ width: width && `${width}px` }}>
      ${title ?? html`<span class="unseen">Actions</span>`}
    </th>`;
  const spacer = (from, to) =>
    from < to && html`<tr class="spacer" aria-hidden="true"><td style=${{ height: `${heightBetween(from, to)}px` }} /></tr>`;
  const cardHead = columns.find(({ kind }) => kind?.includes('head')) ?? columns.find(labelOf);
  const cell = (column, item) =>
    html`<td class=${classes(column.kind, column === cardHead && 'head', !column.title && 'buttons')} data-label=${labelOf(column)}>${column.cell(item)}</td>`;
  function row(item, at) {
    const below = detail?.(item);
    const instead = note?.(item);
    const span = below && [...(body.current?.parentNode.rows[0].cells ?? [])].filter((cell) => cell.offsetWidth).length;
    return html`<${Fragment} key=${keyOf ? keyOf(item) : first + at}>
      <tr class=${classes(isSelected?.(item) && 'selected')} aria-rowindex=${rowHeight && first + at + 2} onClick=${openRow}>
        ${instead ? html`<td class="note" colspan=${columns.length}>${instead}</td>` : columns.map((column) => cell(column, item))}
      </tr>
      ${below && html`<tr class="detail"><td colspan=${span || columns.length}>${below}</td></tr>`}
    <//>`;
  }

  return html`<table
    class=${classes(kind, columns.length > PHONE_COLUMNS_MAX && 'cards')}
    aria-label=${label}
    aria-rowcount=${rowHeight && -1}
    style=${rowHeight && { '--row': `${rowHeight}px` }}
  >
    <thead><tr aria-rowindex=${rowHeight && 1}>${sized.map(head)}</tr></thead>
    <tbody ref=${body}>${spacer(0, first)}${items.slice(first, end).map(row)}${spacer(end, items.length)}</tbody>
    ${columns.some(({ footer }) => footer) &&
      html`<tfoot><tr>${columns.map(({ footer, kind }) => html`<td class=${kind}>${footer}</td>`)}</tr></tfoot>`}
  </table>`;
}

/**
 * A table of a result of `useList`, with its states. It loads more as the user scrolls; with `detail`, by a button.
 * @param {object} props Those of `Table`, and:
 * @param {any} props.empty Shown if the list has no items.
 * @param {(item: any) => boolean} [props.only] Selects the items that are shown.
 * @param {any} [props.progress] Says how far a search has come.
 * @param {object} [props.keys] Names of keys, by what they do.
 */
export function List({ list, empty, only, progress, keys, ...table }) {
  const byButton = list.isPaused || table.detail;
  const hint = ([action, names]) => html`<span>${names.map((name) => html`<kbd>${name}</kbd>`)} ${action}</span>`;
  function content({ items: all, next_cursor: hasMore }) {
    const items = only ? all.filter(only) : all;
    const asOf = list.asOf && html`<${AsOf} time=${list.asOf} reload=${list.reload} />`;
    if (!items.length && !hasMore) return [empty, asOf];
    return html`
      <${Table}
        rowHeight=${table.detail ? undefined : 32}
        ...${table}
        items=${items}
        onNearEnd=${list.isPaused ? null : list.more}
      />
      ${(hasMore || keys || asOf) &&
        html`<div class="foot row small soft">
          ${asOf}
          ${hasMore && (progress ?? (!byButton && 'More rows load as you scroll.'))}
          ${hasMore && byButton && html`<button class="small" onClick=${list.more}>Load more</button>`}
          ${keys && html`<span class="end">${Object.entries(keys).map(hint)}</span>`}
        </div>`}
    `;
  }
  return html`<${Loaded} from=${list}>${content}<//>`;
}

/** The state of a list whose filter matches nothing. `names` are the parameters of the filter. */
export function NoMatch({ title, names, text = 'The filter is case-sensitive.' }) {
  const clear = () => setQuery(Object.fromEntries(names.map((name) => [name, ''])));
  return html`<${State} title=${title} text=${text}><button onClick=${clear}>Clear the filter</button><//>`;
}
