/** The numbers in the JSON payloads of one topic, read from the log and drawn. */
import { useRef, useState } from 'preact/hooks';
import { get } from 'lib/api.js';
import { HOUR, short, timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';
import { latest } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { fromBase64, numericFields } from 'lib/payload.js';
import { Choice } from 'ui/controls.js';
import { Age } from 'ui/details.js';
import { Plot, axis } from 'ui/timeline.js';

/** Pages of the log that are read in ten seconds. */
const PAGES_MAX = 4;
const FIELDS_MAX = 8;

/**
 * Reads the last hour of a topic, and then what is new. Of each second it keeps the last message.
 * @returns The result of `useLoad`, with the data `{samples: {time, fields}[], last, isComplete}`.
 */
export function useValues(topic) {
  const state = useRef({ seconds: new Map() }).current;
  async function read() {
    for (let pages = 0; pages < PAGES_MAX; pages++) {
      const from = state.last?.position ?? '-1h';
      const page = await get('messages', { filter: topic, from, cursor: state.cursor, limit: 1000 });
      for (const message of page.items) {
        const time = Date.parse(message.time);
        state.seconds.set(Math.floor(time / 1000), { time, fields: numericFields(fromBase64(message.payload)) });
        state.last = message;
      }
      state.cursor = page.next_cursor;
      if (!state.cursor) break;
    }
    state.seconds.forEach(({ time }, second) => time < axis.value.to - HOUR && state.seconds.delete(second));
    return { samples: [...state.seconds.values()], last: state.last, isComplete: !state.cursor };
  }
  return useLoad(read, [], latest.value);
}

/** Round numbers below and above all values. */
function bounds(values) {
  const [lowest, highest] = [Math.min(...values), Math.max(...values)];
  const step = 10 ** Math.floor(Math.log10(highest - lowest || Math.abs(highest) || 1));
  const margin = lowest === highest ? 1 : 0;
  return [Math.floor(lowest / step) - margin, Math.ceil(highest / step) + margin].map((steps) =>
    Number((steps * step).toPrecision(12)),
  );
}

export function ValueChart({ samples, isComplete }) {
  const last = samples.at(-1);
  const names = [...last.fields.keys()].slice(0, FIELDS_MAX);
  const [chosen, setChosen] = useState(null);
  const name = names.includes(chosen) ? chosen : names[0];
  const { from, to } = axis.value;
  const points = samples
    .filter(({ time, fields }) => time >= from && fields.has(name))
    .map(({ time, fields }) => [time, fields.get(name)]);
  const [low, high] = bounds([last.fields.get(name), ...points.map(([, value]) => value)]);
  // A pause of five usual intervals is a gap.
  const intervals = points
    .slice(1)
    .map(([time], at) => time - points[at][0])
    .sort((a, b) => a - b);
  const bound = (value) => html`<div>${Math.abs(value) < 10_000 ? value : short(value)}</div>`;
  return html`<div class="value">
    <p>
      <b class="figure">${last.fields.get(name)}</b> <span class="soft">${name}, <${Age} at=${last.time} suffix=" ago" /></span>
    </p>
    <div class="chart">
      <${Plot} label=${name} points=${points} low=${low} high=${high} gapMs=${5 * intervals[intervals.length >> 1]} />
      <div class="axis">${[high, low].map(bound)}</div>
    </div>
    <div class="axis row">${[from, (from + to) / 2, to].map((time) => html`<div>${timeOfDay(time)}</div>`)}</div>
    ${names.length > 1 &&
      html`<div class="entry">
        <span class="small soft fixed">Field</span>
        <${Choice} label="Field" options=${names} value=${name} onChange=${setChosen} />
      </div>`}
    ${!isComplete && html`<small>Newer messages are still being read.</small>`}
  </div>`;
}
