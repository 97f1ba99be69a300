/** Payloads as bytes, text, JSON and hexadecimal digits. */

const TOKENS = /"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g;
/** Tokens of JSON that are laid out. A larger payload is shown as text. */
const TOKENS_MAX = 20_000;
/** Levels of JSON that are indented. */
const DEPTH_MAX = 16;
/** Numeric fields of one payload that can be drawn. */
const FIELDS_MAX = 16;
const HEX_LINE_BYTES = 8;

/** The bytes of base64. */
export const fromBase64 = (text) => Uint8Array.from(atob(text), (character) => character.charCodeAt(0));

/** The number of bytes that base64 stands for. */
export const base64Size = (text) => (text.length / 4) * 3 - text.slice(-2).replace(/[^=]/g, '').length;

/** Bytes as UTF-8. Invalid bytes become U+FFFD; a character that is cut at the end is left out. */
export const toText = (bytes) => new TextDecoder().decode(bytes, { stream: true });

/** Whether a person can read the bytes as text. */
export const isText = (bytes) => !/[\0-\x08\x0e-\x1f\ufffd]/.test(toText(bytes));

const digits = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join(' ');

/** The beginning of a payload, for a list. */
export function preview(bytes, length = 256) {
  const start = bytes.subarray(0, length);
  return isText(start) ? toText(start) : digits(start);
}

/** Lines of offset, digits and characters. */
export function toHex(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += HEX_LINE_BYTES) {
    const line = bytes.subarray(at, at + HEX_LINE_BYTES);
    const characters = String.fromCharCode(...line).replace(/[^ -~]/g, '.');
    lines.push(`${at.toString(16).padStart(4, '0')}  ${digits(line).padEnd(3 * HEX_LINE_BYTES)} ${characters}`);
  }
  return lines.join('\n');
}

function parse(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/**
 * Indents JSON. It works on the text, because a parser would round large numbers.
 * @returns {?{text: string, kind?: 'key' | 'string' | 'literal'}[]} `null` if the text is no JSON.
 */
export function layOutJson(source) {
  const tokens = parse(source) !== undefined && source.match(TOKENS);
  if (!tokens || tokens.length > TOKENS_MAX) return null;
  // For each open bracket, whether its content stays on one line: an empty object, or a short list of plain values.
  const open = [];
  const lineBreak = () => `\n${'  '.repeat(Math.min(open.length, DEPTH_MAX))}`;
  return tokens.map((text, at) => {
    if ('{['.includes(text)) {
      const next = tokens.slice(at + 1, at + 12).find((token) => '{}[]:'.includes(token));
      open.push(next === ']' || next === '}');
      return { text: open.at(-1) ? text : text + lineBreak() };
    }
    if ('}]'.includes(text)) return { text: open.pop() ? text : lineBreak() + text };
    if (text === ',') return { text: open.at(-1) ? ', ' : `,${lineBreak()}` };
    if (text === ':') return { text: ': ' };
    return { text, kind: tokens[at + 1] === ':' ? 'key' : text[0] === '"' ? 'string' : 'literal' };
  });
}

/**
 * The numbers of a JSON payload by the names of their fields, three levels deep. A bare number is named `value`.
 * They are texts as they were published, because a parser rounds large ones.
 */
export function numericFields(bytes) {
  function collect(value, quoted, names) {
    if (Number.isFinite(value)) return [[names.join('.') || 'value', quoted]];
    if (typeof value !== 'object' || !value || names.length === 3) return [];
    return Object.entries(value).flatMap(([name, inner]) => collect(inner, quoted[name], [...names, name]));
  }
  const text = toText(bytes);
  const value = parse(text);
  const quoted = value !== undefined && parse(text.replace(TOKENS, (token) => (/^[-\d]/.test(token) ? `"${token}"` : token)));
  return new Map(collect(value, quoted, []).slice(0, FIELDS_MAX));
}
