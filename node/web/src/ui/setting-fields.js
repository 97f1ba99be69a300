/** Fields for a nested document. What they do not show stays as it is. */
import { useState } from 'preact/hooks';
import { html } from 'lib/html.js';
import { parseLines } from 'lib/parse.js';
import { LITERAL } from './controls.js';
import { Check, Field } from './forms.js';

/**
 * @typedef {Record<string, any>} Settings
 * @typedef {object} SettingField Further properties go to the control.
 * @property {string} path Names with dots between them.
 * @property {string} label
 * @property {'lines' | 'pairs' | 'number' | 'set' | 'choices' | 'table' | 'flag'} [as] By default a text. A `table` is there or not, and a `flag` is `true` or absent.
 *   An absent `set` means all of its options, and absent `choices` mean none.
 * @property {(stored: any) => string} [format] The text for a value that may be no string.
 * @property {(settings: Settings) => unknown} [when] Otherwise the field is hidden, and not saved.
 * @property {[string, string][]} [options] For `pairs` an example.
 * @property {boolean} [half]
 * @typedef {SettingField & Settings} Spec
 * @typedef {{currentTarget: HTMLInputElement}} Input
 */

/** @type {(settings: Settings, path: string) => any} */
const valueAt = (settings, path) => path.split('.').reduce((value, name) => value?.[name], settings);

/** @type {(settings: Settings, path: string, value: unknown) => Settings} */
function changed(settings, path, value) {
  const [name, ...rest] = path.split('.');
  if (value === undefined && settings[name] === undefined) return settings;
  return { ...settings, [name]: rest.length ? changed(settings[name] ?? {}, rest.join('.'), value) : value };
}

/**
 * The document without the values of hidden fields.
 * @type {(fields: Spec[], settings: Settings) => Settings}
 */
export const withoutHidden = (fields, settings) =>
  fields.reduce((rest, { path, when }) => (when && !when(settings) ? changed(rest, path, undefined) : rest), settings);

/** @param {{fields: Spec[], settings: Settings, onChange: (change: (old: Settings) => Settings) => void}} props */
export function SettingFields({ fields, settings, onChange }) {
  /** @param {Spec} spec */
  function field({ path, when, half, ...rest }) {
    if (when && !when(settings)) return null;
    const set = (/** @type {unknown} */ value) => onChange((old) => changed(old, path, value));
    return html`<div key=${path} class=${half && 'half'}><${Control} stored=${valueAt(settings, path)} set=${set} data-path=${path} ...${rest} /></div>`;
  }
  return html`<div class="setting-fields">${fields.map(field)}</div>`;
}

/** @param {Omit<SettingField, 'path'> & {stored: any, set: (value: unknown) => void}} props */
function Control({ as, stored, set, format = (value) => value, ...rest }) {
  const [initial] = useState(as === 'lines' ? stored?.join('\n') : as === 'number' ? stored?.toString() : format(stored));
  const { label, options = [] } = rest;
  if (as === 'pairs') return html`<${Pairs} initial=${initial} set=${set} ...${rest} />`;
  if (as === 'table') return html`<${Check} label=${label} checked=${Boolean(stored)} onChange=${() => set(stored ? undefined : {})} />`;
  if (as === 'flag') return html`<${Check} label=${label} checked=${Boolean(stored)} onChange=${() => set(stored ? undefined : true)} />`;
  if (as === 'set' || as === 'choices') {
    const isAllByDefault = as === 'set';
    /** @type {string[]} */
    const chosen = stored?.length || !isAllByDefault ? (stored ?? []) : options.map(([name]) => name);
    const boxes = options.map(([name, text]) => {
      const next = chosen.includes(name) ? chosen.filter((other) => other !== name) : [...chosen, name];
      // Where an empty list means all, the last one stays.
      const isLast = isAllByDefault && !next.length;
      const change = () => set(next.length ? next : undefined);
      return html`<${Check} label=${text} checked=${chosen.includes(name)} disabled=${isLast} onChange=${change} />`;
    });
    return html`<fieldset><legend class="small soft">${label}</legend><div class="actions">${boxes}</div></fieldset>`;
  }
  /** @param {Input} event */
  function onInput({ currentTarget: { value } }) {
    if (!value) set(undefined);
    else set(as === 'lines' ? parseLines(value) : as === 'number' ? Number(value) : value);
  }
  return html`<${Field} class=${options.length ? '' : 'mono'} initial=${initial} onInput=${onInput} ...${rest} />`;
}

/**
 * Names with values. There is always an empty row for one more.
 * @param {{label: string, hint?: string, options: [string, string][], initial?: Settings, set: (value: unknown) => void} & Settings} props
 */
function Pairs({ label, hint, options: [example], initial, set, 'data-path': path }) {
  const [rows, setRows] = useState(/** @type {any[][]} */ (Object.entries(initial ?? {})));
  const shown = rows.at(-1)?.join('') === '' ? rows : [...rows, ['', '']];
  /** @type {(at: number, part: number) => unknown} */
  function input(at, part) {
    /** @param {Input} event */
    function onInput({ currentTarget: { value } }) {
      const next = shown.with(at, shown[at].with(part, value));
      const named = next.filter(([name]) => name);
      setRows(next);
      set(named.length ? Object.fromEntries(named) : undefined);
    }
    const value = shown[at][part];
    // A row without a name, or with that of an earlier row, would be shown and not saved.
    const isRepeated = part === 0 && value !== '' && shown.findIndex(([name]) => name === value) < at;
    return html`<input
      ...${LITERAL}
      class="mono"
      aria-label="${label} ${at + 1}: ${part ? 'value' : 'name'}"
      placeholder="such as ${example[part]}"
      value=${typeof value === 'string' ? value : JSON.stringify(value)}
      required=${part === 0 && shown[at][1] !== ''}
      ref=${(/** @type {?HTMLInputElement} */ field) => field?.setCustomValidity(isRepeated ? 'An earlier row has this name.' : '')}
      onInput=${onInput}
    />`;
  }
  return html`<fieldset data-path=${path}>
    <legend class="small soft">${label}</legend>
    ${shown.map((_, at) => html`<div class="pair">${input(at, 0)}${input(at, 1)}</div>`)} ${hint && html`<small>${hint}</small>`}
  </fieldset>`;
}
