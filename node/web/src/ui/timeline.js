/** Rows above one time axis. Pointing at a moment shows it in every row. A point is `[ms since 1970, value]`. */
import { computed, signal } from '@preact/signals';
import { useEffect, useRef } from 'preact/hooks';
import { HOUR, MINUTE, duration, number, percent, short, timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';
import { clock, latest, rates } from 'lib/live.js';

const STEP_MS = 10_000;
const pointed = signal(null);

/** The last hour. A node that has just started shows less, so that its few points are readable. */
export const axis = computed(() => {
  const to = Date.parse(latest.value?.time) || clock.value;
  const known = to - Date.parse(rates.value[0]?.time) || 0;
  const length = [6 * MINUTE, 12 * MINUTE, 30 * MINUTE].find((ms) => ms * 1.5 >= known) ?? HOUR;
  return { from: to - length, to, length };
});

/** The place of a time on the axis, from 0 to 1. */
export const place = (time) => Math.max(0, Math.min(1, (time - axis.value.from) / axis.value.length));

/** The points of one field of steps. */
export const series = (steps, field) => steps.map((step) => [Date.parse(step.time), step[field]]);

/** The style of a bar between two times. */
export const spanStyle = (from, to) => ({ left: percent(place(from)), width: percent(place(to) - place(from)) });

export function Timeline({ children, kind = '' }) {
  const { from, to, length } = axis.value;
  const area = useRef();
  const point = (time) => (pointed.value = time >= from && time <= to ? time : null);
  const leave = () => point(null);
  useEffect(() => leave, []);

  function onMove({ clientX }) {
    const { right, width } = area.current.getBoundingClientRect();
    point(to - Math.round((((right - clientX) / width) * length) / STEP_MS) * STEP_MS);
  }
  function onKey({ key }) {
    const step = { ArrowLeft: -STEP_MS, ArrowRight: STEP_MS }[key];
    if (step) point((pointed.value ?? to) + step);
  }
  function tick(_, index) {
    const isCovered = pointed.value && Math.abs(place(pointed.value) - index / 6) < 0.07;
    return html`<span style=${{ left: percent(index / 6) }}>${!isCovered && timeOfDay(from + (length * index) / 6)}</span>`;
  }

  return html`<div
    class="timeline ${kind}"
    tabindex="0"
    role="group"
    aria-label="Time axis. Arrow keys choose a moment."
    onPointerMove=${onMove}
    onPointerLeave=${leave}
    onBlur=${leave}
    onKeyDown=${onKey}
  >
    ${children}
    <div class="track axis">
      <div>Last ${length < HOUR ? duration(length) : 'hour'}</div>
      <div>${Array.from({ length: 7 }, tick)}</div>
    </div>
    <div class="pointer" ref=${area}>
      ${pointed.value && html`<div style=${{ left: percent(place(pointed.value)) }}><b>${timeOfDay(pointed.value, 8)}</b></div>`}
    </div>
  </div>`;
}

/** A round scale. It changes only when it is 20 % too small, or three times too large. */
function useScale(highest) {
  const scale = useRef(0);
  if (highest >= scale.current * 1.2 || highest < scale.current / 3) {
    const power = 10 ** Math.floor(Math.log10(Math.max(highest, 1)));
    scale.current = power * [1, 1.2, 1.5, 2, 3, 5, 8, 10, 12].find((step) => step * power >= highest * 1.05);
  }
  return scale.current;
}

/** A line between `low` and `high`. Without `low` it is filled from zero. Points further apart than `gapMs` are not joined. */
export function Plot({ label, points, low, high, color = 'node-1', gapMs = 2.5 * STEP_MS }) {
  const runs = [];
  points.forEach(([time, value], index) => {
    if (!index || time - points[index - 1][0] > gapMs) runs.push([]);
    runs.at(-1).push([place(time) * 1000, Math.max(0, (high - value) / (high - (low ?? 0))) * 100]);
  });
  const values = points.map(([, value]) => value);
  const [last, lowest, highest] = [values.at(-1), Math.min(...values), Math.max(...values)].map(number);
  const words = last ? `now ${last}, lowest ${lowest}, highest ${highest}` : 'no data';
  return html`<div class="plot" style=${{ color: `var(--${color})` }}>
    <svg viewBox="0 0 1000 100" preserveAspectRatio="none" role="img" aria-label="${label}: ${words}">
      ${low == null && html`<path class="area" d=${runs.map((run) => `M${run}V100H${run[0][0]}Z`).join('')} />`}
      <path d=${runs.map((run) => `M${run}h0`).join('')} />
    </svg>
  </div>`;
}

/** One row: the present figure, a plot, and its scale. `unit` may be a function of the index of the point. */
export function Chart({ label, unit, points, color, scale = short, height = 92 }) {
  const shown = points.filter(([time, value]) => value != null && time >= axis.value.from);
  const high = useScale(Math.max(0, ...shown.map(([, value]) => value)));
  const index = points.findLastIndex(([time]) => !pointed.value || Math.abs(time - pointed.value) <= STEP_MS / 2);
  const value = points[index]?.[1];
  return html`<div class="track" style=${{ minHeight: `${height}px` }}>
    <div>
      <small>${label}</small>
      ${value != null && html`<p><b class="figure">${number(value)}</b> <small>${unit.call ? unit(index) : unit}</small></p>`}
    </div>
    <${Plot} label=${label} points=${shown} high=${high} color=${color} />
    <div>${scale(high)}</div>
  </div>`;
}
