/** The keyboard. An element takes part by `data-key`, which names its key, or by `data-row`, which j and k visit. */

const SWITCH = 'holdfast.single-keys';
let previous;

/** Whether single characters are commands. WCAG 2.1.4. */
export const hasSingleKeys = () => localStorage.getItem(SWITCH) !== 'off';
export const setSingleKeys = (isOn) => localStorage.setItem(SWITCH, isOn ? 'on' : 'off');

/** Uses the element with this key that is nearest to the focus. Returns the element. */
function press(key, from) {
  const found = from.querySelector(`[data-key="${CSS.escape(key)}"]`);
  if (!found) return from.parentElement && press(key, from.parentElement);
  if (found.matches('input[type=text]')) found.focus();
  else found.click();
  return found;
}

/** Moves the focus to the next row, or to the first one in view. Returns the row. */
function move(step, from) {
  const rows = [...(from.closest('.search') ?? document).querySelectorAll('[data-row]')];
  const at = rows.indexOf(from.closest('tr')?.querySelector('[data-row]') ?? from);
  const next = at < 0 ? rows.find((row) => row.getBoundingClientRect().top > 32) : rows[at + step];
  next?.focus();
  return next;
}

function handle({ key, target, ctrlKey, metaKey, altKey }) {
  if (altKey || document.querySelector('dialog')) return;
  if (ctrlKey || metaKey) return key === 'Enter' && press('Ctrl Enter', target);
  if (key === 'Escape') return press(key, target) ?? target.blur();
  const isTyping = target.matches('input:not([type=checkbox]), textarea, select');
  const arrow = { ArrowDown: 1, ArrowUp: -1 }[key];
  if (arrow) return target.matches('body, h1, .search *, [data-row], [data-key=f]') && move(arrow, target);
  if (isTyping || !hasSingleKeys() || (key === ' ' && target.matches('button, input, summary'))) return;
  const sequence = previous === 'g' ? `g ${key}` : key;
  previous = key;
  const step = { j: 1, k: -1 }[sequence];
  return step ? move(step, target) : press(sequence, target);
}

addEventListener('keydown', (event) => event.defaultPrevented || (handle(event) && event.preventDefault()));
