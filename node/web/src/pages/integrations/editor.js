/** The settings of an integration. They can be tested before they are saved. */
import { useRef, useState } from 'preact/hooks';
import { get, path } from 'lib/api.js';
import { html } from 'lib/html.js';
import { parseObject, withFurther } from 'lib/parse.js';
import { link } from 'lib/router.js';
import { Choice } from 'ui/controls.js';
import { Edited } from 'ui/edited.js';
import { DocumentForm, Field } from 'ui/forms.js';
import { SettingFields, withoutHidden } from 'ui/setting-fields.js';
import { Allowed } from 'ui/states.js';
import { Title } from 'ui/title.js';
import { KINDS } from './kinds.js';
import { Trials } from './trials.js';

/** Fields of an answer that are not edited as JSON. */
const FIXED = ['kind', 'name', 'source', 'paused', 'version', 'changed'];
const FURTHER = 'Advanced settings';

/** Without a `name` it makes a new integration. */
export function Editor({ name }) {
  const load = () => (name ? get(path`integrations/${name}`) : {});
  return html`
    <div class="title"><${Title}>${name || 'New integration'}<//></div>
    <${Allowed} least="admin"><${Edited} load=${load}>${(stored) => html`<${Settings} stored=${stored} />`}<//><//>
  `;
}

function Settings({ stored }) {
  const [kind, setKind] = useState(stored.kind ?? 'http');
  const frame = useRef();
  const [draft, setDraft] = useState(stored.name ? stored : KINDS[kind].initial);
  const { fields, example } = KINDS[kind];
  const hasField = (name) => fields.some((field) => field.path.split('.')[0] === name);
  const only = (settings, isWanted) => Object.fromEntries(Object.entries(settings).filter(([name]) => isWanted(name)));
  const initial = only(draft, (name) => !FIXED.includes(name) && !hasField(name));
  function choose(chosen) {
    setKind(chosen);
    setDraft({ ...KINDS[chosen].initial, ...(chosen !== 'mqtt' && { topics: draft.topics }) });
  }

  function read() {
    const values = Object.fromEntries(new FormData(frame.current.querySelector('form')));
    const own = only(withoutHidden(fields, draft), hasField);
    if (!own.auth?.kind) delete own.auth;
    if (!own.sasl?.mechanism) delete own.sasl;
    return {
      name: stored.name ?? (values.name || 'new'),
      settings: withFurther({ ...own, kind }, parseObject(values.further, FURTHER), FURTHER),
    };
  }
  const request = () => ({ target: path`integrations/${read().name}`, body: read().settings });
  const show = (name) => location.assign(link('integrations', name));

  return html`<div class="columns halves" ref=${frame}>
    <${DocumentForm}
      version=${stored.version}
      read=${request}
      onSaved=${(_, { name }) => show(stored.name ?? name)}
      onCancel=${() => show(stored.name)}
    >
      ${!stored.name &&
        html`<div class="stack">
          <${Field} label="Name" name="name" required />
          <${Choice}
            label="Kind"
            options=${Object.entries(KINDS).map(([name, { label }]) => [name, label])}
            value=${kind}
            onChange=${choose}
          />
        </div>`}
      <${SettingFields} key="fields ${kind}" fields=${fields} settings=${draft} onChange=${setDraft} />
      <${Field}
        key=${kind}
        label=${FURTHER}
        name="further"
        rows="5"
        initial=${JSON.stringify(initial, null, 2)}
        hint=${`As JSON, for example ${example}.`}
      />
    <//>
    <${Trials} kind=${kind} read=${read} />
  </div>`;
}
