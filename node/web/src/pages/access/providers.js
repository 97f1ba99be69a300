/** Authentication providers: who says whether a client is known? */
import { useState } from 'preact/hooks';
import { html } from 'lib/html.js';
import { parseList } from 'lib/parse.js';
import { DocumentEditor, Documents } from 'ui/documents.js';
import { Check, Field } from 'ui/forms.js';
import { Dot } from 'ui/marks.js';
import { SettingFields, withoutHidden } from 'ui/setting-fields.js';
import { Notice, State } from 'ui/states.js';
import { PermissionTest } from './permission.js';
import { KINDS } from './provider-kinds.js';
import { ProviderTest } from './provider-test.js';

const ON_ERROR = { refuse: 'refuse the client', skip: 'try the next provider' };
const IDENTITIES = { '': 'the user', client_id: 'the client id' };

const kindOf = (provider) => Object.keys(KINDS).find((kind) => provider[kind]) ?? 'basic';

const COLUMNS = [
  { title: 'Position', width: 76, cell: (one) => one.position ?? 0 },
  { title: 'Kind', width: 140, cell: (one) => KINDS[kindOf(one)].label },
  { title: 'If unavailable', kind: 'soft', cell: (one) => ON_ERROR[one.on_error ?? 'refuse'] },
  {
    title: 'State',
    width: 70,
    cell: ({ enabled = true }) => html`<${Dot} level=${enabled ? 'good' : 'off'} />${enabled ? 'on' : 'off'}`,
  },
];

export const Providers = () =>
  html`<${Documents}
    target="access/providers"
    noun="provider"
    columns=${COLUMNS}
    Editor=${ProviderEditor}
    sentence="Providers are tried in order of position. The first one that knows the client decides."
    empty=${html`<${State} title="There are no providers yet" text="Without a provider, clients are checked against the passwords of stored users." />`}
  >
    <${PermissionTest} />
  <//>`;

function ProviderEditor(props) {
  const { stored } = props;
  const [kind, setKind] = useState(kindOf(stored));
  const [settings, setSettings] = useState(stored[kind] ?? {});
  const [identity, setIdentity] = useState(stored.identity === 'client_id' ? 'client_id' : '');
  const { fields, note, hasRoles } = KINDS[kind];
  const method = { [kind]: withoutHidden(fields, settings), identity: (kind === 'http' && identity) || undefined };
  function choose(chosen) {
    if (chosen === kind) return;
    setKind(chosen);
    setSettings(stored[chosen] ?? {});
  }
  const read = (values) => ({
    position: Number(values.position),
    enabled: Boolean(values.enabled),
    on_error: values.on_error,
    roles: parseList(values.roles ?? '', stored.roles),
    // It has no field, and says which parts of this kind's settings an export may show.
    public: stored[kind] && stored.public,
    ...method,
  });
  return html`<${DocumentEditor} ...${props} read=${read} removal="The clients that this provider authenticated are disconnected.">
    <div class="fields">
      <${Field}
        label="Kind"
        options=${Object.entries(KINDS).map(([name, { label }]) => [name, label])}
        value=${kind}
        onInput=${({ target }) => choose(target.value)}
      />
      <${Field} label="Position" name="position" type="number" initial=${stored.position ?? 0} />
      <${Field} label="If unavailable" name="on_error" options=${Object.entries(ON_ERROR)} initial=${stored.on_error} />
    </div>
    <p class="small soft">${note}</p>
    <${SettingFields} key=${kind} fields=${fields} settings=${settings} onChange=${setSettings} />
    ${kind === 'http' &&
      html`<${Field}
        label="A session belongs to"
        data-path="identity"
        options=${Object.entries(IDENTITIES)}
        value=${identity}
        onInput=${({ target }) => setIdentity(target.value)}
        hint="Choose the client id if the user name changes with each login. Your service must then verify the client id."
      />`}
    ${hasRoles &&
      html`<${Field}
        label="Roles for authenticated clients"
        name="roles"
        initial=${stored.roles?.join(', ')}
        hint="Separate roles with commas."
      />`}
    <${Check} label="Enabled" name="enabled" initial=${stored.enabled ?? true} />
    <${Notice} level="warn" title="Saving can disconnect clients.">
      ${stored.name
        ? 'A change disconnects the clients that this provider authenticated.'
        : 'Once any provider exists, stored users can connect only through a provider for stored passwords or SCRAM.'}
    <//>
  <//>
  <${ProviderTest} key=${kind} name=${stored.name ?? 'new'} provider=${method} />`;
}
