/** The numbers in the JSON payloads of one topic, read from the log and drawn. */
import { useMemo, useState } from 'preact/hooks';
import { get, now } from 'lib/api.js';
import { HOUR, short, timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';
import { getFirst } from 'lib/list.js';
import { useLoad } from 'lib/load.js';
import { fromBase64, numericFields } from 'lib/payload.js';
import { Choice } from 'ui/controls.js';
import { Plot, axis } from 'ui/timeline.js';

/** Pages with messages that are read in a row. A topic that needs more is sampled. */
const PAGES_MAX = 8;
/** Pages of the log that one update searches. The next update continues. */
const SEARCHED_PAGES_MAX = 50;
/** The same for the last ten seconds of a topic that is sampled. */
const RECENT_PAGES_MAX = 8;
/** A new search begins this long before the last one has ended, because clocks differ and commits take time. */
const OVERLAP_MS = 15_000;
const SAMPLES = 60;

/** The values of one topic in the last hour, at most one for each second. */
class Values {
  #seconds = new Map();
  #topic;
  #last;
  #isSampled = false;
  #search = { from: '-1h', cursor: null, pagesWithMessages: 0 };

  constructor(topic) {
    this.#topic = topic;
  }

  /** Reads what is new. Returns `{samples: {time, fields}[], last, isSampled, isSearching}`. */
  async update() {
    if (!this.#isSampled && !(await this.#searchOn())) await this.#sampleAxis();
    if (this.#isSampled) this.#add(await getFirst('messages', { filter: this.#topic, from: '-10s', limit: 1 }, RECENT_PAGES_MAX));
    this.#seconds.forEach(({ time }, second) => time < axis.value.to - HOUR && this.#seconds.delete(second));
    const isSearching = !this.#isSampled && Boolean(this.#search.cursor);
    return { samples: [...this.#seconds.values()], last: this.#last, isSampled: this.#isSampled, isSearching };
  }

  /** Reads towards the end of the log. Returns false if the topic has too many messages for that. */
  async #searchOn() {
    const search = this.#search;
    for (let pages = 0; pages < SEARCHED_PAGES_MAX; pages++) {
      const since = now() - OVERLAP_MS;
      const page = await this.#readPage({ from: search.from, cursor: search.cursor, limit: 1000 });
      search.cursor = page.next_cursor;
      if (!search.cursor) {
        const from = Date.parse(this.#last?.time) > since ? this.#last.position : new Date(since).toISOString();
        this.#search = { from, cursor: null, pagesWithMessages: 0 };
        break;
      }
      if (page.items.length && ++search.pagesWithMessages === PAGES_MAX) return false;
    }
    return true;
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
    return this.#add(await get('messages', { filter: this.#topic, ...query }));
  }

  #add(page) {
    for (const message of page.items) {
      const time = Date.parse(message.time);
      this.#seconds.set(Math.floor(time / 1000), { time, fields: numericFields(fromBase64(message.payload)) });
      this.#last = message;
    }
    return page;
  }
}

/** Keeps the values of a topic current. Returns the result of `useLoad`. */
export function useValues(topic) {
  const values = useMemo(() => new Values(topic), [topic]);
  return useLoad(() => values.update(), [values]);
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
    .map(({ time, fields }) => [time, Number(fields.get(name))]);
  const [low, high] = bounds([Number(last.fields.get(name)), ...points.map(([, value]) => value)]);
  // A pause of ten usual intervals is a gap.
  const intervals = points
    .slice(1)
    .map(([time], at) => time - points[at][0])
    .sort((a, b) => a - b);
  const bound = (value) => html`<div>${Math.abs(value) < 10_000 ? value : short(value)}</div>`;
  return html`<div class="value">
    <p>
      <b class="figure">${last.fields.get(name)}</b> <span class="soft">${name}</span>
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
