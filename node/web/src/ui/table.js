/** Tables. A long one keeps only the rows in view in the document. */
import { Fragment } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { classes, html } from 'lib/html.js';
import { setQuery } from 'lib/router.js';
import { Loaded, State } from './states.js';

/** Rows above and below the view that are in the document too. */
const SPARE_ROWS = 8;
/** Distance from the end at which the next page is asked for. */
const AHEAD_PX = 1200;
/** Width of a character of a name, and the least width of a column that shares the rest. */
const CHARACTER_PX = 8;
const REST_PX = 140;

/**
 * @typedef {object} Column
 * @property {any} [title] Without it the column holds actions.
 * @property {(item: any) => any} cell An element with `data-row` in it opens the row.
 * @property {number} [width] In px. Columns without it share the rest.
 * @property {(item: any) => string} [fit] The text of a cell. The column grows for it, as far as the others leave room.
 * @property {string} [kind] Classes: `right`, `mono`, `soft`; `optional` goes on a tablet, `essential` stays on a phone,
 *   and `secondary` goes there although it is the last.
 * @property {any} [footer]
 */

/** The range of rows that is in view. */
function useWindow(body, rowHeight, isWindowed) {
  const [first, setFirst] = useState(0);
  const [rows, setRows] = useState(0);
  function measure() {
    if (!isWindowed) return;
    setFirst(Math.max(0, Math.floor(-body.current.getBoundingClientRect().top / rowHeight) - SPARE_ROWS));
    setRows(Math.ceil(innerHeight / rowHeight) + 2 * SPARE_ROWS);
  }
  useLayoutEffect(() => {
    const events = ['scroll', 'resize', 'focusin'];
    measure();
    events.forEach((name) => addEventListener(name, measure));
    return () => events.forEach((name) => removeEventListener(name, measure));
  }, []);
  return isWindowed ? [first, first + rows] : [0, Infinity];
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
 * @param {number} [props.rowHeight] In px. With it only the rows in view are in the document.
 * @param {() => void} [props.onNearEnd]
 */
export function Table({ label, columns: all, items, keyOf, isSelected, detail, rowHeight, onNearEnd, kind }) {
  const columns = all.filter(Boolean);
  const body = useRef();
  const [first, end] = useWindow(body, rowHeight, Boolean(rowHeight)).map((index) => Math.min(index, items.length));
  useWindowWidth(Boolean(detail) || columns.some(({ fit }) => fit), columns.length);
  const isNearEnd = rowHeight ? (items.length - end) * rowHeight < AHEAD_PX : items.length < SPARE_ROWS;
  useEffect(() => void (isNearEnd && onNearEnd?.()), [isNearEnd, items]);

  const sized = columns.map((column) => ({ ...column, width: widthOf(column, columns, items, body.current?.offsetWidth ?? 0) }));
  const head = ({ title, width, kind }) =>
    html`<th scope="col" class=${kind?.replace('mono', '')} style=${{ width: width && `${width}px` }}>
      ${title ?? html`<span class="unseen">Actions</span>`}
    </th>`;
  const spacer = (rows) =>
    rows > 0 && html`<tr class="spacer" aria-hidden="true"><td style=${{ height: `${rows * rowHeight}px` }} /></tr>`;
  function row(item, at) {
    const below = detail?.(item);
    const span = below && [...(body.current?.parentNode.rows[0].cells ?? [])].filter((cell) => cell.offsetWidth).length;
    return html`<${Fragment} key=${keyOf ? keyOf(item) : first + at}>
      <tr class=${classes(isSelected?.(item) && 'selected')} aria-rowindex=${rowHeight && first + at + 2} onClick=${openRow}>
        ${columns.map(({ cell, kind }) => html`<td class=${kind}>${cell(item)}</td>`)}
      </tr>
      ${below && html`<tr class="detail"><td colspan=${span || columns.length}>${below}</td></tr>`}
    <//>`;
  }

  return html`<table
    class=${kind}
    aria-label=${label}
    aria-rowcount=${rowHeight && -1}
    style=${rowHeight && { '--row': `${rowHeight}px` }}
  >
    <thead><tr aria-rowindex=${rowHeight && 1}>${sized.map(head)}</tr></thead>
    <tbody ref=${body}>${spacer(first)}${items.slice(first, end).map(row)}${spacer(items.length - end)}</tbody>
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
    if (!items.length && !hasMore) return empty;
    return html`
      <${Table}
        rowHeight=${table.detail ? undefined : 32}
        ...${table}
        items=${items}
        onNearEnd=${list.isPaused ? null : list.more}
      />
      ${(hasMore || keys) &&
        html`<div class="foot row small soft">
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
