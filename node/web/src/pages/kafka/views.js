/** Views: Topic Filters that Kafka consumers read as one topic. */
import { shellWord } from 'lib/addresses.js';
import { get } from 'lib/api.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { parseLines } from 'lib/parse.js';
import { Copy } from 'ui/controls.js';
import { DocumentEditor, Documents } from 'ui/documents.js';
import { Check, Field } from 'ui/forms.js';
import { Notice, State } from 'ui/states.js';

/**
 * @typedef {{name: string, topics: string[], readers: string[], qos0: string, headers: boolean, backlog_max: string,
 *   backlog_age: string, markers?: boolean}} View
 */

/** @type {import('ui/table.js').Column[]} */
const COLUMNS = [
  { title: 'Topic filters', kind: 'mono', cell: ({ topics }) => topics.join(', ') },
  { title: 'Readers', kind: 'soft', cell: ({ readers }) => (readers ? readers.join(', ') || 'nobody' : 'not set') },
];

export const Views = () =>
  html`<${Documents}
    target="kafka/views"
    noun="view"
    sentence="A view is a Kafka topic. The key of each record is its MQTT topic."
    columns=${COLUMNS}
    Editor=${Editor}
    empty=${html`<${State} title="There are no views yet" text="Kafka consumers read a view directly from the log, so nothing is copied." />`}
  >
    <${Command} />
  <//>`;

/** @param {{stored: Partial<View>}} props */
function Editor(props) {
  const { name, topics, readers, qos0, headers = true, markers = true, backlog_max: size = '10GiB', backlog_age: age = '7d' } = props.stored;
  /** @param {Record<string, string>} values */
  const read = (values) => ({
    topics: topics ?? parseLines(values.topics),
    readers: values.readers.trim() || readers ? parseLines(values.readers) : undefined,
    qos0: qos0 ?? (values.qos0 ? 'forward' : 'skip'),
    headers: Boolean(values.headers),
    markers: values.markers ? undefined : false,
    backlog_max: values.size,
    backlog_age: values.age,
  });
  return html`
    <${DocumentEditor} ...${props} read=${read} removal="Consumers of this view stop, and all groups lose their offsets in it.">
      <${Field}
        label="Topic filters"
        name="topics"
        rows="2"
        required
        readonly=${Boolean(name)}
        initial=${topics?.join('\n')}
        hint=${name ? 'Topic filters cannot be changed.' : 'One per line. You cannot change them later.'}
      />
      <${Field}
        label="Readers"
        name="readers"
        rows="2"
        initial=${readers?.join('\n')}
        hint="One per line: user:NAME, role:NAME or *. Not needed on loopback without access control."
      />
      <div class="fields">
        <${Field} label="Maximum backlog size per group" name="size" data-path="backlog_max" initial=${size} required />
        <${Field} label="Maximum backlog age" name="age" data-path="backlog_age" initial=${age} required />
      </div>
      <${Check} label="Store QoS 0 messages for this view" name="qos0" initial=${qos0 !== 'skip'} disabled=${Boolean(name)} />
      <${Check} label="Add MQTT properties as record headers" name="headers" initial=${headers} />
      <${Check} label="Send markers (turn off if a client shows them as messages)" name="markers" initial=${markers} />
    <//>
    ${name && html`<section><${Command} name=${name} readers=${readers} /></section>`}
  `;
}

/**
 * A command that reads a view, or without one lists all.
 * @param {Partial<View>} props
 */
function Command({ name, readers }) {
  const { data } = useLoad(() => get('kafka/listeners'), []);
  if (!data) return null;
  if (!data.items.length) {
    return html`<${Notice} level="warn" title="No node has a Kafka listener.">Set <code>listeners.kafka</code> and restart the node.<//>`;
  }
  const [{ host, port, tls }] = data.items;
  const logsIn = readers && !readers.includes('*');
  const protocol = `security.protocol=${logsIn ? 'sasl_' : ''}${tls ? 'ssl' : 'plaintext'}`;
  const mechanism = tls || ['127.0.0.1', '::1', 'localhost'].includes(host) ? 'PLAIN' : 'SCRAM-SHA-256';
  const command = [
    `kcat -b ${shellWord(`${host.includes(':') ? `[${host}]` : host}:${port}`)} ${name ? `-C -t ${name} -K ' '` : '-L'}`,
    (logsIn || tls) && `-X ${protocol}`,
    logsIn && `-X sasl.mechanism=${mechanism}`,
    logsIn && '-X sasl.username=NAME -X sasl.password=PASSWORD',
  ];
  const text = command.filter(Boolean).join(' \\\n  ');
  return html`<div class="stack">
    <div class="row"><h2>${name ? 'Read this view' : 'List the views'} from a shell</h2><${Copy} text=${text} /></div>
    <pre tabindex="0">${text}</pre>
  </div>`;
}
