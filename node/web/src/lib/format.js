/** Numbers and times as text. An unknown value is empty. Times are local; they come as RFC 3339 or as ms since 1970. */
import { now } from './api.js';

export const MINUTE = 60_000;
export const HOUR = 60 * MINUTE;
export const DAY = 24 * HOUR;

/** 12,481; 8.4; 0.02 */
export function number(value) {
  if (value == null) return '';
  return Number(value.toFixed(value < 0.1 ? 2 : value < 10 ? 1 : 0)).toLocaleString('en-US');
}

/** 16k; 1.2M */
export const short = (value) => value.toLocaleString('en-US', { notation: 'compact' }).replace('K', 'k');

/** 1 client; 2 clients */
export const count = (value, one, many = `${one}s`) => `${number(value)} ${value === 1 ? one : many}`;

/** 59.8 KiB */
export function bytes(value) {
  if (value == null) return '';
  let unit = 0;
  for (; value >= 1000 && unit < 4; unit++) value /= 1024;
  return `${unit ? Number(value.toPrecision(3)) : number(value)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][unit]}`;
}

/** 7 h 51 min; 25 days. From ten minutes on, seconds are left out. */
export function duration(ms) {
  if (ms >= DAY) return count(Math.floor(ms / DAY), 'day');
  const parts = { h: ms / HOUR, min: (ms % HOUR) / MINUTE, s: ms < 10 * MINUTE && (ms % MINUTE) / 1000 };
  const shown = Object.entries(parts).filter(([, value]) => value >= 1);
  return shown.map(([unit, value]) => `${Math.floor(value)} ${unit}`).join(' ') || '0 s';
}

/** 17:23; with `length` 8 or 12 also seconds and milliseconds. */
export function timeOfDay(time, length = 5) {
  const date = new Date(time);
  return (date.toTimeString().slice(0, 8) + date.toISOString().slice(-5)).slice(0, length);
}

/** today; 3 Dec; 3 Dec 2024 */
export function day(time) {
  const text = new Date(time).toDateString();
  const near = [-DAY, 0, DAY].findIndex((ms) => new Date(now() + ms).toDateString() === text);
  const [, month, date, year] = text.split(' ');
  const suffix = Number(year) === new Date(now()).getFullYear() ? '' : ` ${year}`;
  return ['yesterday', 'today', 'tomorrow'][near] ?? `${Number(date)} ${month}${suffix}`;
}

/** today 16:59 */
export const moment = (time, length) => `${day(time)} ${timeOfDay(time, length)}`;

export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const percent = (share) => `${share * 100}%`;
