/** Charts of the stored series whose names begin with a prefix. */
import { html } from 'lib/html.js';
import { Chart, Ranges, Timeline, useSteps } from './timeline.js';

/** @typedef {{name: string, label: string, unit: string, color?: string, factor?: number}} SeriesChart */

/** @param {{prefix: string, charts: (names: string[]) => SeriesChart[]}} props The names are those behind the prefix. */
export function SeriesCharts({ prefix, charts }) {
  /** @type {{time: string, series?: Record<string, number>}[]} */
  const steps = useSteps(prefix);
  const names = new Set(steps.flatMap((step) => Object.keys(step.series ?? {}).map((name) => name.slice(prefix.length))));
  /** @param {SeriesChart} chart */
  function row({ name, factor = 1, ...rest }) {
    const scaled = (/** @type {number | undefined} */ value) => value && value * factor;
    const points = steps.map(({ time, series }) => [Date.parse(time), scaled(series?.[prefix + name])]);
    return html`<${Chart} key=${name} points=${points} ...${rest} />`;
  }
  const rows = charts([...names].sort((one, other) => one.localeCompare(other, 'en', { numeric: true }))).map(row);
  return html`<div class="spaced">
    <${Ranges} />
    ${names.size ? html`<${Timeline} zooms>${rows}<//>` : html`<p class="soft">There is no data for this time range yet.</p>`}
  </div>`;
}
