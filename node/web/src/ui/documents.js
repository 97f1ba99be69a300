/** A list of named documents beside the form of the selected one: roles, providers, certificate rules, administrators. */
import { useState } from 'preact/hooks';
import { get, path } from 'lib/api.js';
import { capital } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { link, route } from 'lib/router.js';
import { needs } from './controls.js';
import { Edited } from './edited.js';
import { Confirm, DocumentForm, Field, sendConfirmed } from './forms.js';
import { Time } from './marks.js';
import { List } from './table.js';

const address = (query) => link(route.value.page, route.value.item, query);
const close = () => location.assign(address());

/**
 * @param {object} props
 * @param {string} props.target The path of the list in the API.
 * @param {string} props.noun The name of one document.
 * @param {string} [props.plural]
 * @param {object[]} props.columns Those between the name and the time of the last change.
 * @param {Function} props.Editor Gets the properties for a `DocumentEditor`. `stored` is empty for a new document.
 * @param {any} [props.belowList] Shown below the list, where there is room for a table.
 * @param {any} [props.children] Shown while nothing is selected.
 */
export function Documents({ target, noun, plural = `${noun}s`, sentence, columns, empty, Editor, belowList, children }) {
  const { name, new: isNew } = route.value.query;
  const list = useList(target);
  function onDone() {
    close();
    list.reload();
  }
  const all = [
    {
      title: capital(noun),
      width: 104,
      fit: (one) => one.name,
      cell: (one) => html`<a class="ink" href=${address({ name: one.name })} data-row><b>${one.name}</b></a>`,
    },
    ...columns,
    { title: 'Changed', width: 112, kind: 'right soft', cell: (one) => html`<${Time} at=${one.changed} />` },
  ];
  return html`<div class="columns editor">
    <div>
      <div class="toolbar">
        <p class="soft grow">${sentence}</p>
        <button class="primary" ...${needs('admin')} onClick=${() => location.assign(address({ new: 1 }))}>New ${noun}</button>
      </div>
      <${List} label=${capital(plural)} list=${list} columns=${all} empty=${empty} isSelected=${(one) => one.name === name} />
      ${belowList}
    </div>
    <div class="sticky ${name || isNew ? 'open' : ''}">
      ${name || isNew ? html`<${Selected} key=${name} ...${{ name, target, noun, onDone, Editor }} />` : children}
    </div>
  </div>`;
}

function Selected({ name, Editor, ...rest }) {
  const load = () => (name ? get(rest.target + path`/${name}`) : {});
  return html`<${Edited} load=${load}>${(stored) => html`<${Editor} stored=${stored} ...${rest} />`}<//>`;
}

/** The form of a document. `read` makes the document from the fields; `removal` says what its removal does. */
export function DocumentEditor({ target, noun, stored, onDone, read, removal, children }) {
  const { name, version } = stored;
  const [isAsked, setAsked] = useState(false);
  const request = (values) => ({ target: target + path`/${name ?? values.name}`, body: read(values) });
  const deletion = { method: 'DELETE', path: target + path`/${name}` };
  const remove = () => sendConfirmed('DELETE', deletion.path, undefined, version).then(onDone);
  return html`<div class="stack">
    <${DocumentForm}
      least="admin"
      version=${version}
      read=${request}
      onSaved=${onDone}
      onCancel=${close}
      buttons=${name && html`<button type="button" class="bad end" ...${needs('admin')} onClick=${() => setAsked(true)}>Remove</button>`}
    >
      <h2 class="name">${name ?? `New ${noun}`}</h2>
      ${!name && html`<${Field} label="Name" name="name" initial=${route.value.query.called} required />`}
      ${children}
    <//>
    ${isAsked && html`<${Confirm} action="Remove it" request=${deletion} onConfirm=${remove} onClose=${setAsked}>${removal}<//>`}
  </div>`;
}
