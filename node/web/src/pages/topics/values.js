/** The numbers in the JSON payloads of one topic, read from the log and drawn. */
import { useMemo, useState } from 'preact/hooks';
import { get } from 'lib/api.js';
import { HOUR, short, timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';
import { latest } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { fromBase64, numericFields } from 'lib/payload.js';
import { Choice } from 'ui/controls.js';
import { Age } from 'ui/details.js';
import { Plot, axis } from 'ui/timeline.js';

/** Pages of the log that are read at a time. A topic that needs more is sampled. */
const PAGES_MAX = 8;
const SAMPLES = 60;

/** The values of one topic in the last hour, at most one for each second. */
class Values {
  #seconds = new Map();
  #topic;
  #last;
  #isSampled = false;

  constructor(topic) {
    this.#topic = topic;
  }

  /** Reads what is new. Returns `{samples: {time, fields}[], last, isSampled}`. */
  async update() {
    if (!this.#isSampled && !(await this.#readAll())) await this.#sampleAxis();
    if (this.#isSampled) await this.#readPage({ from: '-10s', limit: 1 });
    this.#seconds.forEach(({ time }, second) => time < axis.value.to - HOUR && this.#seconds.delete(second));
    return { samples: [...this.#seconds.values()], last: this.#last, isSampled: this.#isSampled };
  }

  /** Returns whether it has reached the end of the log. */
  async #readAll() {
    const from = this.#last?.position ?? '-1h';
    for (let pages = 0, cursor; pages < PAGES_MAX; pages++) {
      cursor = await this.#readPage({ from, cursor, limit: 1000 });
      if (!cursor) return true;
    }
    return false;
  }

  async #sampleAxis() {
    const { from, length } = axis.value;
    this.#seconds.clear();
    for (let at = 0; at < SAMPLES; at++) {
      await this.#readPage({ from: new Date(from + (length * at) / SAMPLES).toISOString(), limit: 1 });
    }
    this.#isSampled = true;
  }

  async #readPage(query) {
    const page = await get('messages', { filter: this.#topic, ...query });
    for (const message of page.items) {
      const time = Date.parse(message.time);
      this.#seconds.set(Math.floor(time / 1000), { time, fields: numericFields(fromBase64(message.payload)) });
      this.#last = message;
    }
    return page.next_cursor;
  }
}

/** Keeps the values of a topic current. Returns the result of `useLoad`. */
export function useValues(topic) {
  const values = useMemo(() => new Values(topic), [topic]);
  return useLoad(() => values.update(), [values], latest.value);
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

export function ValueChart({ samples, isSampled }) {
  const last = samples.at(-1);
  const names = [...last.fields.keys()];
  const [chosen, setChosen] = useState(null);
  const name = names.includes(chosen) ? chosen : names[0];
  const { from, to } = axis.value;
  const points = samples
    .filter(({ time, fields }) => time >= from && fields.has(name))
    .map(({ time, fields }) => [time, fields.get(name)]);
  const [low, high] = bounds([last.fields.get(name), ...points.map(([, value]) => value)]);
  // A pause of ten usual intervals is a gap.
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
      <${Plot} label=${name} points=${points} low=${low} high=${high} gapMs=${10 * intervals[intervals.length >> 1]} />
      <div class="axis">${[high, low].map(bound)}</div>
    </div>
    <div class="axis row">${[from, (from + to) / 2, to].map((time) => html`<div>${timeOfDay(time)}</div>`)}</div>
    ${names.length > 1 &&
      html`<div class="entry">
        <span class="small soft fixed">Field</span>
        <${Choice} label="Field" options=${names} value=${name} onChange=${setChosen} />
      </div>`}
    ${isSampled && html`<small>This topic has too many messages to read, so the chart shows samples.</small>`}
  </div>`;
}
