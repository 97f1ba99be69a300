/** The time slider. It covers what the log keeps, and its right end is live. The bars count all topics. */
import { useMemo, useState } from 'preact/hooks';
import { now } from 'lib/api.js';
import { DAY, HOUR, MINUTE, day, moment, percent, timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';

const TICKS_MAX = 9;
const TICK_STEPS = [1, 2, 5, 10, 30, 60, 180, 360, 720].map((minutes) => minutes * MINUTE);
/** Presses of an arrow key from one end to the other. */
const KEY_STEPS = 100;

/** Round local times between two times, as `[time, label]`. */
function ticks(from, to) {
  const least = (to - from) / TICKS_MAX;
  const step = TICK_STEPS.find((ms) => ms >= least) ?? Math.ceil(least / DAY) * DAY;
  const found = [];
  for (let time = new Date(from).setHours(0, 0, 0, 0); time < to - least / 2; time += step) {
    // A day of 23 or 25 hours must not move the midnights after it.
    const date = new Date(step < DAY ? time : new Date(time + 2 * HOUR).setHours(0));
    const name = day(date) === 'today' ? 'Today' : `${date.toDateString().slice(0, 3)} ${date.getDate()}`;
    if (time >= from) found.push([date.getTime(), timeOfDay(date) === '00:00' ? name : timeOfDay(date)]);
  }
  return found;
}

/** `value` is a time in ms since 1970, or `null` for live. */
export function Slider({ density, value, onChange }) {
  const { items, step_seconds: step } = density;
  const to = useMemo(now, [density]);
  const from = Math.min(Date.parse(items[0]?.time) || to, to - MINUTE);
  const [dragged, setDragged] = useState();
  const shown = dragged === undefined ? value : dragged;
  const place = (time) => Math.max(0, Math.min(1, (time - from) / (to - from)));
  const timeAt = (share) => (share > 0.995 ? null : Math.round(from + Math.max(share, 0) * (to - from)));
  const share = place(shown ?? to);
  const label = shown === null ? 'live' : moment(Math.max(shown, from), 8);

  function pointed({ clientX, currentTarget }) {
    const { left, width } = currentTarget.getBoundingClientRect();
    return timeAt((clientX - left) / width);
  }
  function onDown(event) {
    event.currentTarget.setPointerCapture(event.pointerId);
    setDragged(pointed(event));
  }
  function onKey(event) {
    const steps = { ArrowLeft: -1, ArrowRight: 1, PageDown: -10, PageUp: 10, Home: -KEY_STEPS, End: KEY_STEPS }[event.key];
    if (!steps) return;
    event.preventDefault();
    onChange(timeAt(share + steps / KEY_STEPS));
  }
  const whileDragged = (action) => (event) => event.currentTarget.hasPointerCapture(event.pointerId) && action(pointed(event));

  const bars = useMemo(() => {
    const highest = Math.max(1, ...items.map(({ messages }) => messages));
    return items.map(({ time, messages }) => {
      const [start, height] = [Date.parse(time), messages && Math.max(messages / highest, 0.03)];
      return html`<rect
        class=${shown !== null && start + step * 1000 > shown ? 'after' : ''}
        x=${place(start)}
        y=${1 - height}
        width=${(step * 760) / (to - from)}
        height=${height}
      />`;
    });
  }, [density, shown]);
  const shift = share > 0.9 ? -1 : share < 0.1 ? 0 : -0.5;

  return html`<div
    class="slider"
    role="slider"
    tabindex="0"
    aria-label="Time"
    aria-valuenow=${Math.round(share * 100)}
    aria-valuetext=${label}
    onKeyDown=${onKey}
    onPointerDown=${onDown}
    onPointerMove=${whileDragged(setDragged)}
    onPointerUp=${whileDragged(onChange)}
    onLostPointerCapture=${() => setDragged(undefined)}
  >
    <svg viewBox="0 0 1 1" preserveAspectRatio="none" aria-hidden="true">${bars}</svg>
    ${ticks(from, to).map(([time, text]) => html`<span class="tick" style=${{ left: percent(place(time)) }}>${text}</span>`)}
    <i class="thumb" style=${{ left: percent(share) }} />
    <b class="small ${shown === null ? 'good' : ''}" style=${{ left: percent(share), translate: percent(shift) }}>${label}</b>
  </div>`;
}
