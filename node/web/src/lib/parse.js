/** Text that the user types, as values. A function throws an error that says what it expects. */
import { now } from './api.js';
import { DAY, HOUR, MINUTE } from './format.js';

const UNITS = { s: 1000, m: MINUTE, min: MINUTE, h: HOUR, d: DAY, day: DAY, days: DAY };
const MONTHS = ['jan', 'feb', 'mar', 'apr', 'may', 'jun', 'jul', 'aug', 'sep', 'oct', 'nov', 'dec'];
const NEAR_DAYS = { yesterday: -1, today: 0, tomorrow: 1 };
const MOMENT =
  /^(?:(yesterday|today|tomorrow)|(\d\d?) ([a-z]{3})(?: (\d{4}))?)? ?(?:([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?)?$/;

/** Milliseconds of `90 s`, `10 min`, `1h` or `7 days`. A bare number is seconds. */
export function parseDuration(text) {
  const [, value, unit = 's'] = /^(\d{1,10}) ?(s|m|min|h|d|days?)?$/.exec(text.trim()) ?? [];
  if (!value) throw new Error(`"${text}" is not a duration. Use a form such as 90 s, 10 min, 1 h or 7 days`);
  return value * UNITS[unit];
}

/** RFC 3339 of `17:13`, `yesterday 17:13:42`, `16 Dec 03:12`, `-10 min` or `2026-12-31T12:00:00Z`. */
export function parseTime(typed) {
  const text = typed.trim().toLowerCase();
  let time;
  if (text.startsWith('-')) time = now() - parseDuration(text.slice(1));
  else time = /^\d{4}-/.test(text) ? Date.parse(text.toUpperCase()) : parseMoment(text);
  if (time >= 0) return new Date(time).toISOString();
  throw new Error(`"${typed}" is not a time. Use a form such as 17:13, yesterday 17:13, 16 Dec 03:12:04 or -10 min`);
}

function parseMoment(text) {
  const [whole, near, day, month, year, hours = 0, minutes = 0, seconds = 0] = MOMENT.exec(text) ?? [];
  if (!whole) return NaN;
  const date = new Date(now());
  if (near) date.setDate(date.getDate() + NEAR_DAYS[near]);
  if (month) date.setFullYear(year ?? date.getFullYear(), MONTHS.indexOf(month), day);
  return month && MONTHS[date.getMonth()] !== month ? NaN : date.setHours(hours, minutes, seconds, 0);
}

/** The lines that are not empty. */
export const parseLines = (text) => text.split('\n').map((line) => line.trim()).filter(Boolean);

/** The words between commas. A word may contain a comma, so the untouched text of a `stored` list is not split again. */
export function parseList(text, stored) {
  if (text === stored?.join(', ')) return stored;
  const words = text.split(',').map((word) => word.trim());
  return words.filter(Boolean);
}

const isObject = (value) => typeof value === 'object' && value !== null && !Array.isArray(value);

/** A JSON object. Empty text is an empty object. */
export function parseObject(text, label) {
  let value;
  try {
    value = JSON.parse(text.trim() || '{}');
  } catch (error) {
    throw new Error(`${label}: ${error.message}`);
  }
  if (!isObject(value)) throw new Error(`${label}: expected a JSON object`);
  return value;
}

/**
 * The values of a form's fields, together with the further ones of its JSON field.
 * A name that is set in both is an error, because one of the two would be shown and not saved.
 */
export function withFurther(fields, further, label, above = '') {
  const merged = { ...fields };
  for (const [name, value] of Object.entries(further)) {
    if (fields[name] === undefined) merged[name] = value;
    else if (isObject(fields[name]) && isObject(value)) merged[name] = withFurther(fields[name], value, label, `${above}${name}.`);
    else throw new Error(`${label}: \`${above}${name}\` is set in the form above. Remove it here`);
  }
  return merged;
}
