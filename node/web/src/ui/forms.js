/** Forms, and questions before an action. The fields keep what was typed, whatever the node answers. */
import { render } from 'preact';
import { useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { get, send } from 'lib/api.js';
import { capital, number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { Copy, LITERAL, pairs, useFocusInside } from './controls.js';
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
      setState({ error });
    }
  }
  return { ...state, run };
}

/** The error of an action, if there is one. */
export function ActionError({ error }) {
  if (!error) return null;
  const text = error.status === 401 ? 'Your login had expired. Try again' : capital(error.message);
  // Without an answer, the node may have done it all the same.
  const title = error.isTemporary ? 'Not confirmed.' : 'Failed.';
  return html`<${Notice} level="bad" role="alert" title=${title}>${text.replace(/\.?$/, '.')}<//>`;
}

/** A handler of `submit` that calls `action` with the values of the fields by their names, and with the form. */
export const submitted = (action) => (event) => {
  event.preventDefault();
  action(Object.fromEntries(new FormData(event.currentTarget)), event.currentTarget);
};

/** A labelled field: a list if it has `options`, several lines if it has `rows`, or else one line. */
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
 * Fields with a button named `action`. A form that can be cancelled takes the focus.
 * @param {{action: string, onSubmit: (values: object, form: HTMLFormElement) => any, onCancel?: () => void}} props
 */
export function Form({ action, onSubmit, onCancel, buttons, kind = '', children }) {
  const { run, error, isBusy } = useAction();
  const form = useFocusInside(Boolean(onCancel));
  return html`<form class="stack ${kind}" ref=${form} onSubmit=${submitted((...all) => run(() => onSubmit(...all)))}>
    ${children}
    <${ActionError} error=${error} />
    <div class="actions">
      <button class="primary" aria-disabled=${isBusy}>${action}</button>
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

/** Asks once, in place. The children name what happens. `onClose` is called after the action, or instead of it. */
export function Confirm({ action, onConfirm, onClose, kind = '', children }) {
  const { run, error, isBusy } = useAction();
  const id = useId();
  const confirm = () => run(() => onConfirm().then(() => onClose()));
  return html`<div class="panel stack ${kind}" role="group" aria-labelledby=${id} ref=${useFocusInside()}>
    <div class="confirm">
      <p id=${id}>${children}</p>
      <button type="button" data-key="Escape" onClick=${() => onClose()}>Cancel</button>
      <button type="button" class="primary bad" aria-disabled=${isBusy} onClick=${confirm}>${action}</button>
    </div>
    <${ActionError} error=${error} />
  </div>`;
}

/** A secret that the node has made. */
export const Secret = ({ label, value }) =>
  html`<div class="notice good stack" role="status">
    <div class="row"><p><b>${label}.</b> <span class="ink">It is shown only once.</span></p><${Copy} text=${value} /></div>
    <pre class="ink">${value}</pre>
  </div>`;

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

/** As `send`, but asks first if a change has warnings, or closes many connections. */
export async function sendConfirmed(method, target, body, version) {
  const [, path] = /^access\/(.*)/.exec(target) ?? [];
  // Without a preview the request itself gets the error.
  const check = (route) => path && send('POST', `access/${route}`, { path, body }).catch(() => null);
  const isIntegration = method === 'PUT' && target.startsWith('integrations/');
  const warnings = isIntegration ? send('POST', `${target}/warnings`, { settings: body }).catch(() => null) : check('warnings');
  const [preview, doubts] = await Promise.all([check('preview'), warnings]);
  if (doubts?.warnings.length && !(await confirmWarnings(doubts.warnings))) throw new Error('you cancelled the change');
  if (preview?.many && !(await confirmClosing(preview.connections))) throw new Error('you cancelled the change');
  return send(method, target, body, version);
}

/** @param {string[]} warnings */
function confirmWarnings(warnings) {
  const notices = warnings.map((text) => html`<${Notice} level="warn" title="Warning.">${capital(text)}.<//>`);
  return confirmInDialog('Apply this change?', notices, 'Apply anyway');
}

function confirmClosing(connections) {
  const text = html`<p>This change disconnects these clients immediately. Clients that are still allowed can connect again.</p>`;
  return confirmInDialog(`Close ${number(connections)} connections?`, text, 'Close them');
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
