/** The last hour of one client: its connections, what waits for it, and what it gets. */
import { now } from 'lib/api.js';
import { duration, percent, timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';
import { nodeName } from 'lib/nodes.js';
import { nodeColor } from 'ui/marks.js';
import { Chart, Timeline, axis, place, series, spanStyle } from 'ui/timeline.js';

const ABSENT_STEPS_MIN = 6;

/** Periods with a connection to a `node`, and periods without one, which have a `reason`. */
function periods(client, events) {
  const changes = events.filter(({ kind }) => kind === 'connected' || kind === 'closed').toReversed();
  const starts = changes.map(({ kind, time, node, reason }) => ({
    from: Date.parse(time),
    node: kind === 'connected' ? node : null,
    reason,
  }));
  // The events may have gaps. The session knows the last change.
  if (starts.at(-1)?.node !== client.node) starts.push({ from: Date.parse(client.since), node: client.node });
  return starts.map((start, at) => ({ ...start, to: starts[at + 1]?.from ?? now() }));
}

function Period({ from, to, node, reason }) {
  if (to < axis.value.from) return null;
  const share = place(to) - place(from);
  if (node) {
    return html`<span class="span named small" title=${nodeName(node)} style=${{ ...spanStyle(from, to), color: nodeColor(node) }}>
      ${share > 0.02 && html`<b>${share > 0.1 ? nodeName(node) : node}</b>`}
    </span>`;
  }
  const text = `offline for ${duration(to - from)}${reason ? `: ${reason}` : ''}`;
  const style = { top: '14px', left: percent(place(from)), maxWidth: `calc(${percent(share)} - 12px)` };
  return share > 0.08 && html`<span class="caption small cut" title=${text} style=${style}>${text}</span>`;
}

export function ClientCharts({ client, rates, events }) {
  const { steps: past = [], counted_since: since, behind, waiting, delivered_per_second: delivered } = rates ?? {};
  const steps = rates ? [...past, { time: new Date(now()).toISOString(), behind, waiting, delivered }] : [];
  // The node counts matching messages only while somebody looks. Without them the row shows all that lie behind the cursor.
  const isCounted = steps.filter((step) => step.waiting != null).length >= 0.9 * steps.length && !rates?.waiting_is_more;
  const from = Date.parse(since) > axis.value.from ? `, from ${timeOfDay(since)}` : '';
  const label = isCounted ? 'Waiting' : 'Backlog';
  const [backlog, deliveries] = [isCounted ? 'waiting' : 'behind', 'delivered'].map((field) => series(steps, field));
  // For an absent client a flat or short line says no more than the sentence above it.
  const isTelling = (points) => past.length >= ABSENT_STEPS_MIN && points.some(([, value]) => value);
  const shows = (points) => client.subscriptions > 0 && past.length > 0 && (client.state === 'connected' || isTelling(points));
  return html`<${Timeline}>
    <div class="track" style=${{ height: '44px' }}>
      <div><small>Connection</small></div>
      <div class="plot">${periods(client, events).map(Period)}</div>
    </div>
    ${shows(backlog) &&
    html`<${Chart} label="${label}${from}" unit="messages" color="warn" points=${backlog} />`}
    ${shows(deliveries) && html`<${Chart} label="Delivered${from}" unit="messages/s" height=${76} points=${deliveries} />`}
  <//>`;
}
