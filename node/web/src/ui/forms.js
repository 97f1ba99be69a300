/** Forms, and questions before an action. The fields keep what was typed, whatever the node answers. */
import { render } from 'preact';
import { useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { get, needsLogin } from 'lib/api.js';
import { capital, number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { Cancelled, send } from 'lib/send.js';
import { Copy, LITERAL, needs, pairs, useFocusInside } from './controls.js';
import { withLabels } from './field-names.js';
import { HarmNotices, PlannedHarm, findHarm } from './harm.js';
import { Notice } from './states.js';

/** Runs one action at a time, and keeps its error. */
export function useAction() {
  const [state, setState] = useState({});
  async function run(action) {
    if (state.isBusy) return;
    setState({ isBusy: true });
    try {
      await action();
      setState({});
    } catch (error) {
      setState(error instanceof Cancelled ? {} : { error });
    }
  }
  return { ...state, run };
}

/** The error of an action, if there is one. It names fields by their labels in `form`, by default the first one of the page. */
export function ActionError({ error, form = document.querySelector('main form') }) {
  if (!error) return null;
  const text = error.status === 401 ? 'Your login had expired. Try again' : capital(withLabels(error.message, form));
  // Without an answer, the node may have done it all the same.
  const title = error.isTemporary ? 'Not confirmed.' : 'Failed.';
  return html`<${Notice} level="bad" role="alert" title=${title}>${text.replace(/\.?$/, '.')}<//>`;
}

/** A handler of `submit` that calls `action` with the values of the fields by their names, and with the form. */
export const submitted = (action) => (event) => {
  event.preventDefault();
  action(Object.fromEntries(new FormData(event.currentTarget)), event.currentTarget);
};

/** Takes the white space from the ends of a line that was typed or pasted, so that the field shows what is saved. */
function trimLine({ target }) {
  if (target.type !== 'text' || 'verbatim' in target.dataset || target.value === target.value.trim()) return;
  target.value = target.value.trim();
  target.dispatchEvent(new Event('input', { bubbles: true }));
}

/**
 * A labelled field: a list if it has `options`, several lines if it has `rows`, or else one line.
 * `data-path` is its name in the API, if that is not its `name`. With `data-verbatim`, a line keeps the spaces at its ends.
 */
export function Field({ label, hint, options, initial, ...rest }) {
  const id = useId();
  const props = { id, 'aria-describedby': hint ? `${id}-hint` : null, ...rest };
  const option = ([value, text]) => html`<option value=${value} defaultSelected=${value === initial}>${text}</option>`;
  let control = html`<input ...${LITERAL} defaultValue=${initial} ...${props} />`;
  if (options) control = html`<select ...${props}>${pairs(options).map(option)}</select>`;
  if (rest.rows) control = html`<textarea class="mono" spellcheck=${false} defaultValue=${initial} ...${props} />`;
  return html`<div class="field">
    <label class="small soft" for=${id}>${label}</label>
    ${control}
    ${hint && html`<small id="${id}-hint">${hint}</small>`}
  </div>`;
}

export const Check = ({ label, initial, ...rest }) =>
  html`<label class="check"><input type="checkbox" defaultChecked=${initial} ...${rest} />${label}</label>`;

/**
 * Fields with a button named `action`. A form that can be cancelled takes the focus. `least` is the role that the action needs.
 * @param {{action: string, onSubmit: (values: object, form: HTMLFormElement) => any, onCancel?: () => void}} props
 */
export function Form({ action, onSubmit, onCancel, buttons, least, kind = '', children }) {
  const { run, error, isBusy } = useAction();
  const form = useFocusInside(Boolean(onCancel));
  return html`<form class="stack ${kind}" ref=${form} onChange=${trimLine} onSubmit=${submitted((...all) => run(() => onSubmit(...all)))}>
    ${children}
    <${ActionError} error=${error} form=${form.current} />
    <div class="actions">
      <button class="primary" aria-disabled=${Boolean(isBusy)} ...${least && needs(least)}>${action}</button>
      ${onCancel && html`<button type="button" data-key="Escape" onClick=${onCancel}>Cancel</button>`} ${buttons}
    </div>
  </form>`;
}

/**
 * A form that stores a document. If somebody else has changed it meanwhile, it shows both versions.
 * @param {object} props
 * @param {number} [props.version] The version that is edited. Without it the document must be new.
 * @param {(values: object) => {target: string, body: object}} props.read Makes the request from the fields.
 * @param {(answer: any, values: object) => void} props.onSaved
 */
export function DocumentForm({ version, read, onSaved, children, ...rest }) {
  const [edited] = useState(version ?? null);
  const [conflict, setConflict] = useState(null);
  async function save(values) {
    const { target, body } = read(values);
    try {
      onSaved(await sendConfirmed('PUT', target, body, conflict?.theirs.version ?? edited), values);
    } catch (error) {
      if (error.status !== 412) throw error;
      if (!edited) throw new Error('this name is taken');
      setConflict({ theirs: await get(target), yours: body });
    }
  }
  return html`<${Form} action=${conflict ? 'Save yours anyway' : 'Save'} onSubmit=${save} ...${rest}>
    ${children}
    ${conflict && html`<${Conflict} ...${conflict} />`}
  <//>`;
}

function Conflict({ theirs, yours }) {
  const hidden = ['name', 'version', 'changed', 'password'];
  const fields = (document) => Object.entries(document).filter(([name]) => !hidden.includes(name));
  const text = (document) => JSON.stringify(Object.fromEntries(fields(document).sort()), null, 1);
  return html`
    <${Notice} level="warn" role="alert" title="Not saved.">Someone else saved a change while you were editing.<//>
    <div class="fields versions">
      <div><small>Their version</small><pre>${text(theirs)}</pre></div>
      <div><small>Your version</small><pre>${text(yours)}</pre></div>
    </div>
  `;
}

/**
 * Asks once, in place. The children name what happens. `onClose` is called after the action, or instead of it.
 * With the `request` that the action sends, it also shows its harm.
 */
export function Confirm({ action, onConfirm, onClose, kind = '', request, children }) {
  const { run, error, isBusy } = useAction();
  const id = useId();
  const confirm = () => run(() => onConfirm().then(() => onClose()));
  return html`<div class="panel stack ${kind}" role="group" aria-labelledby=${id} ref=${useFocusInside()}>
    <div class="confirm">
      <p id=${id}>${children}</p>
      <button type="button" data-key="Escape" onClick=${() => onClose()}>Cancel</button>
      <button type="button" class="primary bad" aria-disabled=${Boolean(isBusy)} onClick=${confirm}>${action}</button>
    </div>
    ${request && html`<div class="stack" role="status"><${PlannedHarm} request=${request} /></div>`}
    <${ActionError} error=${error} />
  </div>`;
}

/** A secret that the node has made. It goes for good when the login ends. */
export function Secret({ label, value }) {
  const forgotten = useRef();
  if (needsLogin.value) forgotten.current = value;
  if (forgotten.current === value) return null;
  return html`<div class="notice good stack" role="status">
    <div class="row"><p><b>${label}.</b> <span class="ink">It is shown only once.</span></p><${Copy} text=${value} /></div>
    <pre class="ink">${value}</pre>
  </div>`;
}

/** A dialog over the page. Without `onClose` the user cannot close it. */
export function Dialog({ label, onClose, children }) {
  const element = useRef();
  const open = () => element.current?.showModal();
  useLayoutEffect(() => {
    const dialog = element.current;
    open();
    return () => dialog.close();
  }, []);
  return html`<dialog ref=${element} aria-label=${label} onClose=${onClose ?? open}>${children}</dialog>`;
}

/** As `send`, but asks first if a change has warnings, or any harm that the node does not waive. */
export async function sendConfirmed(method, target, body, version) {
  const [harm, warnings] = await Promise.all([findHarm({ method, path: target, body }), findWarnings(method, target, body)]);
  const isHarmless = harm.effects.length === 0 && harm.unknown.length === 0;
  const needsQuestion = warnings.length > 0 || (!isHarmless && harm.ask !== 'nobody');
  // The node refuses a change of another version than the edited one, and that is what the user has to see first.
  const isRefused = needsQuestion && harm.effects.length > 0 && (await hasOtherVersion(target, version));
  if (needsQuestion && !isRefused && !(await confirmChange(harm, warnings))) throw new Cancelled();
  return send(method, target, body, version);
}

/** `version` is as for `send`. */
async function hasOtherVersion(target, version) {
  if (version === undefined) return false;
  const stored = await get(target).catch(() => null);
  return stored?.version > 0 && stored.version !== version;
}

/** The node has this rule for the routes that have warnings. */
const isList = (filter) => filter.includes(', ') || (filter.includes(',') && filter.split(',').every((part) => part.includes('/')));
const oneFilter = (filter) => `the filter "${filter}" is one filter, and matches only topics with that comma; give each filter by itself`;

/** Without an answer the request itself gets the error. */
async function findWarnings(method, target, body) {
  const [, path] = /^access\/(.*)/.exec(target) ?? [];
  const isIntegration = method === 'PUT' && target.startsWith('integrations/');
  if (!path && !isIntegration) return [body?.topics ?? body?.filter ?? []].flat().filter(isList).map(oneFilter);
  const asked = isIntegration ? send('POST', `${target}/warnings`, { settings: body }) : send('POST', 'access/warnings', { path, body });
  return (await asked.catch(() => null))?.warnings ?? [];
}

function confirmChange(harm, warnings) {
  const content = html`
    ${warnings.map((text) => html`<${Notice} level="warn" title="Warning.">${capital(text)}.<//>`)}
    <${HarmNotices} harm=${harm} />
    ${harm.many && html`<p>This change disconnects these clients immediately. Clients that are still allowed can connect again.</p>`}
  `;
  if (harm.many) return confirmInDialog(`Close ${number(harm.connections)} connections?`, content, 'Close them');
  return confirmInDialog('Apply this change?', content, 'Apply anyway');
}

/** @type {(title: string, content: unknown, action: string) => Promise<boolean>} */
function confirmInDialog(title, content, action) {
  const place = document.body.appendChild(document.createElement('div'));
  const question = (answer) => html`<${Dialog} label=${title} onClose=${() => answer(false)}>
    <div class="stack">
      <h2>${title}</h2>
      ${content}
      <div class="actions">
        <button onClick=${() => answer(false)}>Cancel</button>
        <button class="primary bad" onClick=${() => answer(true)}>${action}</button>
      </div>
    </div>
  <//>`;
  return new Promise((answer) => render(question(answer), place)).finally(() => {
    render(null, place);
    place.remove();
  });
}
