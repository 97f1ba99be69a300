/** The subscriptions of one client. An operator can add and remove them. */
import { useState } from 'preact/hooks';
import { may, path } from 'lib/api.js';
import { number } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { lacksActivity } from 'lib/nodes.js';
import { send } from 'lib/send.js';
import { fullFilter } from 'lib/topic.js';
import { Amount } from 'ui/amount.js';
import { needs } from 'ui/controls.js';
import { Confirm, Field, Form, sendConfirmed } from 'ui/forms.js';
import { List } from 'ui/table.js';

export function Subscriptions({ id, rates, tick }) {
  const target = path`clients/${id}/subscriptions`;
  const list = useList(target, {}, tick);
  const [isAdding, setAdding] = useState(false);
  const [removed, setRemoved] = useState(null);
  const figures = (one) => rates?.subscriptions.find(({ filter }) => filter === fullFilter(one)) ?? {};
  const arrives = ({ arriving_per_second: rate }) =>
    rate != null && (lacksActivity(rates.missing_nodes) ? html`<${Amount} value=${rate} isMore />` : `${number(rate)}/s`);
  const columns = [
    { title: 'Topic filter', kind: 'mono', cell: fullFilter },
    { title: 'QoS', width: 80, cell: (one) => one.qos },
    { title: 'Incoming', width: 100, kind: 'right', cell: (one) => arrives(figures(one)) },
    {
      title: 'Waiting',
      width: 120,
      kind: 'right',
      cell: (one) => html`<${Amount} value=${figures(one).waiting} isMore=${rates?.waiting_is_more && !one.share} />`,
    },
    may('operator') && {
      width: 96,
      kind: 'right',
      cell: (one) => html`<button class="link" onClick=${() => setRemoved(fullFilter(one))}>Remove</button>`,
    },
  ];
  async function add({ filter, qos }) {
    await sendConfirmed('POST', target, { filter, qos: Number(qos) });
    setAdding(false);
    list.reload();
  }
  const removal = { method: 'DELETE', path: target + path`?filter=${removed}` };
  const remove = () => send('DELETE', removal.path).then(list.reload);
  const question = (one) =>
    fullFilter(one) === removed &&
    html`<${Confirm} action="Unsubscribe" request=${removal} onConfirm=${remove} onClose=${setRemoved}>
      The client stops receiving messages for this filter. It is not notified.
    <//>`;
  return html`<section>
    <div class="row">
      <h2>Subscriptions</h2>
      <button class="small end" ...${needs('operator')} onClick=${() => setAdding(true)}>Add a subscription</button>
    </div>
    ${isAdding &&
      html`<${Form} kind="panel" action="Subscribe" onSubmit=${add} onCancel=${() => setAdding(false)}>
        <div class="fields">
          <${Field} label="Topic filter" name="filter" class="mono" required />
          <${Field} label="QoS" name="qos" options=${[0, 1, 2]} initial=${1} />
        </div>
      <//>`}
    <${List}
      label="Subscriptions"
      list=${list}
      columns=${columns}
      keyOf=${fullFilter}
      detail=${question}
      empty=${html`<p class="soft">This client has no subscriptions.</p>`}
    />
  </section>`;
}
