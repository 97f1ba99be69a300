/** Controls that act at once: choices, filters, menus. */
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { may } from 'lib/api.js';
import { html } from 'lib/html.js';
import { route, setQuery } from 'lib/router.js';

const TYPING_PAUSE_MS = 250;

/** Options as `[value, label]`. An option may also be a value that is its own label. */
export const pairs = (options) => options.map((option) => (Array.isArray(option) ? option : [option, option]));

/** Properties of a button that needs a role, or the permission `payloads`. Without it the button is disabled, and says why. */
export function needs(least) {
  const title = least === 'payloads' ? 'This requires the permission "payloads".' : `This requires the ${least} role.`;
  return may(least) ? {} : { disabled: true, title };
}

/** Properties of a field for names, which a browser must not correct. */
export const LITERAL = { type: 'text', autocomplete: 'off', autocapitalize: 'off', spellcheck: false };

/** One of a few options. A click on the chosen one changes nothing, and only calls `onRepeat`. */
export function Choice({ label, options, value, onChange, onRepeat }) {
  const button = ([own, text]) =>
    html`<button type="button" aria-pressed=${own === value} onClick=${() => (own === value ? onRepeat?.() : onChange(own))}>${text}</button>`;
  return html`<div class="choice" role="group" aria-label=${label}>${pairs(options).map(button)}</div>`;
}

/** A value that follows another one when typing pauses. */
export function useDebounced(value) {
  const [late, setLate] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setLate(value), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [value]);
  return late;
}

/** A field for the parameter `name` of the address. `clears` are parameters that do not go with it. */
export function Filter({ name, label, clears, ...rest }) {
  const value = route.value.query[name] ?? '';
  const [draft, setDraft] = useState(null);
  function apply() {
    if (draft !== null) setQuery({ ...clears, [name]: draft });
    setDraft(null);
  }
  useLayoutEffect(() => {
    const timer = draft !== null && setTimeout(apply, TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [draft]);
  return html`<input
    ...${LITERAL}
    aria-label=${label}
    placeholder=${label}
    value=${draft ?? value}
    onInput=${(event) => setDraft(event.target.value)}
    onChange=${apply}
    ...${rest}
  />`;
}

/** Gives the focus to the first control of an element when it appears, and back when it goes. Returns its ref. */
export function useFocusInside(isWanted = true) {
  const element = useRef();
  useLayoutEffect(() => {
    if (!isWanted) return;
    const [before, own] = [document.activeElement, element.current];
    // A page that opens with a form begins at its title all the same.
    if (before.matches('h1')) return;
    own.querySelector(':is(input, select, textarea, button):enabled')?.focus();
    return () => own.contains(document.activeElement) && before.focus();
  }, [isWanted]);
  return element;
}

/** A button that opens a filter for the parameter `name`: one of `options`, or else a field with the label `prompt`. */
export function FilterMenu({ name, label, prompt, options, clears }) {
  const value = route.value.query[name] ?? '';
  const [isOpen, setOpen] = useState(false);
  const popup = useFocusInside(isOpen);
  const button = useRef();
  function close() {
    button.current.focus();
    setOpen(false);
  }
  function choose(chosen) {
    setQuery({ ...clears, [name]: chosen });
    close();
  }
  function onKey(event) {
    if (!isOpen || !(event.key === 'Escape' || (event.key === 'Enter' && !options))) return;
    event.preventDefault();
    close();
  }
  const onLeave = (event) => event.currentTarget.contains(event.relatedTarget) || setOpen(false);
  return html`<div class="menu" tabindex="-1" onFocusOut=${onLeave} onKeyDown=${onKey}>
    <button ref=${button} class=${value && 'set'} aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>
      ${label}
      ${value && `: ${value}`}
    </button>
    ${isOpen &&
      html`<div class="popup stack" ref=${popup}>
        ${options
          ? html`<${Choice} label=${label} options=${[['', 'Any'], ...options]} value=${value} onChange=${choose} onRepeat=${close} />`
          : html`<${Filter} name=${name} label=${prompt} clears=${clears} />`}
      </div>`}
  </div>`;
}

/** Copies text. A page without TLS has no `navigator.clipboard`, and uses the copy command. */
export function Copy({ text }) {
  const [copied, setCopied] = useState(null);
  function fill(event) {
    event.clipboardData.setData('text/plain', text);
    event.preventDefault();
    setCopied(text);
  }
  function copy() {
    if (navigator.clipboard) return navigator.clipboard.writeText(text).then(() => setCopied(text));
    document.addEventListener('copy', fill);
    document.execCommand('copy');
    document.removeEventListener('copy', fill);
  }
  return html`<button type="button" class="small end" onClick=${copy} onBlur=${() => setCopied(null)}>
    ${copied === text ? 'Copied' : 'Copy'}
  </button>`;
}

/** Closes a selected item, also by Esc. */
export const Close = ({ onClick }) =>
  html`<button type="button" class="link small end" data-key="Escape" onClick=${onClick}>Close</button>`;
