/** The form that gives the cluster more groups or other routing rules. It shows the effects before it begins. */
import { useState } from 'preact/hooks';
import { duration } from 'lib/format.js';
import { html } from 'lib/html.js';
import { parseList } from 'lib/parse.js';
import { send } from 'lib/send.js';
import { Confirm, Field, Form } from 'ui/forms.js';
import { Notice } from 'ui/states.js';

/**
 * @typedef {{partitions: number, session_groups: number, routing_rules: string[]}} Shape
 * @typedef {{from: Shape, to: Shape, pause_seconds: number, effects: string[], warnings: string[], obstacles: string[]}} Plan
 */

/**
 * @param {Record<string, string>} values The fields of the form.
 * @param {string[]} rules The present routing rules.
 * @returns {Shape}
 */
const shapeOf = (values, rules) => ({
  partitions: Number(values.partitions),
  session_groups: Number(values.session_groups),
  routing_rules: parseList(values.routing_rules, rules),
});

/** @param {{plan: Plan, onClose: () => void}} props */
function Effects({ plan, onClose }) {
  if (JSON.stringify(plan.from) === JSON.stringify(plan.to)) {
    return html`<${Notice} level="plain" role="status" title="Nothing to do.">The cluster has this shape already.<//>`;
  }
  if (plan.obstacles.length > 0) {
    return html`<${Notice} level="warn" role="alert" title="It cannot begin now.">${plan.obstacles.join(' ')}<//>`;
  }
  const { partitions, session_groups: groups, routing_rules: rules } = plan.to;
  const request = { method: 'POST', path: 'cluster/reshape', body: { partitions, session_groups: groups, routing_rules: rules } };
  const begin = () => send('POST', request.path, request.body);
  return html`
    ${plan.warnings.map((warning) => html`<${Notice} level="warn" title="Warning.">${warning}<//>`)}
    <ul class="lines">${plan.effects.map((effect) => html`<li>${effect}</li>`)}</ul>
    <${Confirm} action="Reshape the cluster" request=${request} onConfirm=${begin} onClose=${onClose}>
      The cluster pauses for about ${duration(plan.pause_seconds * 1000)}. A reshape cannot be undone.
    <//>
  `;
}

/**
 * @param {object} props
 * @param {{partitions: object[], sealed_partitions: number, session_groups: object[], routing_rules: string[]}} props.view
 * @param {() => void} props.onClose
 */
export function Reshape({ view, onClose }) {
  const [plan, setPlan] = useState(/** @type {Plan | null} */ (null));
  const partitions = view.partitions.length - view.sealed_partitions;
  const groups = view.session_groups.length;
  /** @param {Record<string, string>} values */
  const check = async (values) => setPlan(await send('POST', 'cluster/reshape', { ...shapeOf(values, view.routing_rules), dry_run: true }));
  return html`<div class="panel stack spaced" onInput=${() => setPlan(null)}>
    <${Form} action="Show the effects" onSubmit=${check} onCancel=${onClose}>
      <div class="fields">
        <${Field} label="Partitions" name="partitions" type="number" required min=${partitions} initial=${partitions}
          hint="Two for each node are enough." />
        <${Field} label="Session groups" name="session_groups" type="number" required min=${groups} step=${groups} initial=${groups}
          hint="One for each node, as a multiple of ${groups}." />
        <${Field} label="Routing rules" name="routing_rules" initial=${view.routing_rules.join(', ')}
          hint="Such as device/+, with commas between them." />
      </div>
    <//>
    ${plan && html`<${Effects} plan=${plan} onClose=${onClose} />`}
  </div>`;
}
