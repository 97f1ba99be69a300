/** Rows above one time axis. Pointing at a moment shows it in every row. A point is `[ms since 1970, value, isPartial]`. */
import { computed, signal } from '@preact/signals';
import { useEffect, useRef, useState } from 'preact/hooks';
import { get } from 'lib/api.js';
import { DAY, HOUR, MINUTE, day, duration, number, percent, short, timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';
import { clock, latest, rates } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { lacksActivity } from 'lib/nodes.js';
import { linkHere, route } from 'lib/router.js';

const STEP_MS = 10_000;
const RANGES = { '-1h': HOUR, '-6h': 6 * HOUR, '-1d': DAY, '-7d': 7 * DAY };
/** Steps after which the last point of a chart is no longer its present figure. */
const CURRENT_STEPS = 3;
const TICKS = [1, 2, 5, 10, 15, 30, 60, 120, 240, 360, 720, 1440].map((minutes) => minutes * MINUTE);
const pointed = signal(null);

/** The last hour. A node that has just started shows less, so that its few points are readable. */
export const axis = computed(() => {
  const { since, until } = route.value.query;
  const to = Date.parse(until) || Math.max(Date.parse(latest.value?.time) || 0, clock.value - 3 * STEP_MS);
  const known = to - Date.parse(rates.value[0]?.time) || 0;
  const recent = [6 * MINUTE, 12 * MINUTE, 30 * MINUTE].find((ms) => ms * 1.5 >= known) ?? HOUR;
  const length = Math.min(7 * DAY, Math.max(MINUTE, Number(RANGES[since]) || to - Date.parse(since) || recent));
  const step = clock.peek() - to + length < 61 * MINUTE ? STEP_MS : Math.ceil(length / MINUTE / 360) * MINUTE;
  return { from: to - length, to, length, step };
});

/** The range of the address, as parameters of the API. */
export const range = () => ({ since: route.value.query.since ?? '-1h', until: route.value.query.until });

/** The steps in that range, with the series whose names begin with `names`. */
export function useSteps(names) {
  const { since, until } = route.value.query;
  const tick = Math.floor(axis.value.to / Math.min(axis.value.step, MINUTE));
  const { data } = useLoad(() => (since || names) && get('rates/history', { ...range(), series: names }), [since, until], tick);
  return since || names ? (data?.steps ?? []) : rates.value;
}

export function Ranges({ hint = 'Drag over a chart to zoom' }) {
  const own = route.value.query.since ?? '';
  const choice = (since) =>
    html`<a href=${linkHere({ since, until: '' })} aria-current=${since === own}>${since ? duration(RANGES[since]) : 'Now'}</a>`;
  return html`<nav class="ranges small" aria-label="Time range">
    ${['', ...Object.keys(RANGES)].map(choice)}<small class="end">${hint}</small>
  </nav>`;
}

/** The place of a time on the axis, from 0 to 1. */
export const place = (time) => Math.max(0, Math.min(1, (time - axis.value.from) / axis.value.length));

/** The points of one field of steps. */
export const series = (steps, field) =>
  steps.map((step) => [Date.parse(step.time), step.series?.[field] ?? step[field], lacksActivity(step.missing_nodes)]);

/** The style of a bar between two times. */
export const spanStyle = (from, to) => ({ left: percent(place(from)), width: percent(place(to) - place(from)) });

export function Timeline({ children, kind = '', zooms }) {
  const { from, to, length, step } = axis.value;
  const [grabbed, setGrabbed] = useState(null);
  const area = useRef();
  const point = (time) => (pointed.value = time >= from && time <= to ? time : null);
  const leave = () => setGrabbed(point(null));
  useEffect(() => leave, []);

  function onMove({ clientX }) {
    const { right, width } = area.current.getBoundingClientRect();
    point(Math.round((to - ((right - clientX) / width) * length) / step) * step);
  }
  const selected = grabbed && pointed.value && [grabbed, pointed.value].sort();
  const grab = () => zooms && setGrabbed(pointed.value);
  function zoom() {
    const [since, until] = (selected || []).map((time) => new Date(time).toISOString());
    if (since !== until) location.assign(linkHere({ since, until }));
    setGrabbed(null);
  }
  function onKey({ key }) {
    const by = { ArrowLeft: -step, ArrowRight: step }[key];
    if (by) point((pointed.value ?? to - (to % step)) + by);
    if (key === 'Enter') (grabbed ? zoom : grab)();
  }
  // Ticks are on round times of the local day.
  const apart = TICKS.find((ms) => length / ms <= 7);
  const first = from + apart - ((from - new Date(from).getTimezoneOffset() * MINUTE) % apart);
  function tick(_, index) {
    const time = first + index * apart;
    const isCovered = pointed.value && Math.abs(place(pointed.value) - place(time)) < 0.07;
    return html`<span style=${{ left: percent(place(time)) }}>${!isCovered && (apart < DAY ? timeOfDay : day)(time)}</span>`;
  }
  return html`<div
    class="timeline ${kind}"
    style=${{ '--first': percent(place(first)), '--apart': percent(apart / length) }}
    onPointerDown=${grab}
    onPointerUp=${zoom}
    tabindex="0"
    role="group"
    aria-label="Time axis. Arrow keys choose a moment.${zooms ? ' Enter at two moments zooms.' : ''}"
    onPointerMove=${onMove}
    onPointerLeave=${leave}
    onBlur=${leave}
    onKeyDown=${onKey}
  >
    ${children}
    <div class="track axis">
      <div>${route.value.query.until ? `${day(from)}, ` : 'Last '}${duration(length)}</div>
      <div>${Array.from({ length: Math.floor((to - first) / apart) + 1 }, tick)}</div>
    </div>
    <div class="pointer" ref=${area}>
      ${selected && html`<i style=${spanStyle(...selected)} />`}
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
export function Plot({ label, points, low, high, color = 'node-1', gapMs = 2.5 * axis.value.step }) {
  const runs = [];
  points.forEach(([time, value], index) => {
    if (!index || time - points[index - 1][0] > gapMs) runs.push([]);
    runs.at(-1).push([place(time) * 1000, Math.max(0, (high - value) / (high - (low ?? 0))) * 100]);
  });
  const values = points.map(([, value]) => value);
  const [last, lowest, highest] = [values.at(-1), Math.min(...values), Math.max(...values)].map(number);
  const words = last ? `last ${last}, lowest ${lowest}, highest ${highest}` : 'no data';
  return html`<div class="plot" style=${{ color: `var(--${color})` }}>
    <svg viewBox="0 0 1000 100" preserveAspectRatio="none" role="img" aria-label="${label}: ${words}">
      ${low == null && html`<path class="area" d=${runs.map((run) => `M${run}V100H${run[0][0]}Z`).join('')} />`}
      <path d=${runs.map((run) => `M${run}h0`).join('')} />
    </svg>
  </div>`;
}

/** The figure of a chart at the moment that is pointed at, or else now. An old value is never shown as the present one. */
function Figure({ points, unit }) {
  const { to, step } = axis.value;
  const index = points.findLastIndex(([time]) =>
    pointed.value ? Math.abs(time - pointed.value) <= step / 2 : to - time <= CURRENT_STEPS * step,
  );
  const [, value, isPartial] = points[index] ?? [];
  const isTooLow = isPartial && !pointed.value;
  const unitAt = (at) => (unit.call ? unit(at) : unit);
  if (isTooLow && !value) return html`<p class="no-figure">unknown</p>`;
  if (value != null) return html`<p>${isTooLow && html`<small>at least </small>`}<b class="figure">${number(value)}</b> <small>${unitAt(index)}</small></p>`;
  const last = pointed.value ? -1 : points.findLastIndex(([, known]) => known != null);
  return html`<p class="no-figure">no data</p>
    ${last >= 0 && html`<small>${number(points[last][1])} ${unitAt(last)}, ${duration(clock.value - points[last][0])} ago</small>`}`;
}

/** One row: the present figure, a plot, and its scale. `unit` may be a function of the index of the point. */
export function Chart({ label, unit, points, color, scale = short, height = 92 }) {
  const shown = points.filter(([time, value]) => value != null && time >= axis.value.from);
  const high = useScale(Math.max(0, ...shown.map(([, value]) => value)));
  return html`<div class="track" style=${{ minHeight: `${height}px` }}>
    <div>
      <small>${label}</small>
      <${Figure} points=${points} unit=${unit} />
    </div>
    <${Plot} label=${label} points=${shown} high=${high} color=${color} />
    <div>${scale(high)}</div>
  </div>`;
}
