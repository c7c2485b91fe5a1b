// Fields of JSON and logfmt lines, and the ids in lines.

/** @import { Line } from './line.js' */

/** @typedef {[name: string, value: string]} Field */

export const MESSAGE_NAMES = /^(msg|message|event|log|body|@m|@message)$/i;
export const LEVEL_NAMES = /^(level|lvl|severity|levelname|log\.level)$/i;

/** Names of ids, in the order of their precedence. */
export const ID_NAMES = [
  'request_id',
  'requestId',
  'req_id',
  'rid',
  'correlation_id',
  'correlationId',
  'trace_id',
  'traceId',
  'traceID',
  'x-request-id',
];

/** Longer lines are plain text. */
const MAX_PARSED_LENGTH = 65_536;

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]|[^\s,:{}[\]"]+/g;
const PAIR = /(?<!\S)([A-Za-z_@][\w.@-]*)=("[^"\\]*(?:\\.[^"\\]*)*"|\S*)/g;
const ID = String.raw`(?=[\w.-]{0,127}\d)[\w.-]{5,127}\w(?!\w)`;
const WHOLE_ID = new RegExp(`^${ID}$`);
const ID_PATTERNS = [
  new RegExp(String.raw`\b(?:${ID_NAMES.join('|')})"?[=: ] ?"?(${ID})`, 'gi'),
  /\b[\da-f]{2}-([\da-f]{32})(?=-[\da-f]{16}-)/g,
  // Dates and numbers in brackets are no ids.
  new RegExp(String.raw`^\[(?![\d.-]+\])(${ID})(?=\])`, 'g'),
  /\b([\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12})\b/gi,
];

/**
 * The text of a quoted value. With an invalid escape it stays as written.
 * @param {string} token
 * @returns {string}
 */
export function unquote(token) {
  if (token.length < 2 || token[0] !== '"' || !token.endsWith('"')) return token;
  try {
    return JSON.parse(token);
  } catch {
    return token.slice(1, -1);
  }
}

/**
 * Fields of a JSON object, nested ones as `a.b`. Values are cut from the text, because `JSON.parse`
 * rounds long numbers and drops repeated keys.
 * @param {string} text
 */
export function jsonFields(text) {
  if (text[0] !== '{' || text.length > MAX_PARSED_LENGTH) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  /** @type {Field[]} */
  const fields = [];
  const prefixes = [''];
  /** @type {string | null} */
  let name = null;
  let [rawStart, rawDepth] = [0, 0];
  for (const { 0: token, index } of text.matchAll(JSON_TOKEN)) {
    if (index === 0) continue;
    if (name === null) {
      if (token === '}') prefixes.pop();
      else name = prefixes.at(-1) + unquote(token);
    } else if (token === '{' && !rawDepth && name.length < 100 && text[index + 1] !== '}') {
      prefixes.push(`${name}.`);
      name = null;
    } else {
      if (!rawDepth) rawStart = index;
      if (token === '[' || token === '{') rawDepth++;
      else if (token === ']' || token === '}') rawDepth--;
      if (rawDepth) continue;
      fields.push([name, unquote(text.slice(rawStart, index + token.length))]);
      name = null;
    }
  }
  return fields;
}

/**
 * The pairs `name=value` of a text. From `start` on, it consists of pairs alone.
 * @param {string} text
 */
export function logfmtFields(text) {
  /** @type {Field[]} */
  const fields = [];
  let [start, end] = [0, 0];
  for (const match of text.length > MAX_PARSED_LENGTH ? [] : text.matchAll(PAIR)) {
    if (text.slice(end, match.index).trim()) start = match.index;
    end = match.index + match[0].length;
    fields.push([match[1], unquote(match[2])]);
  }
  return { fields, start: text.slice(end).trim() ? text.length : start };
}

/**
 * The name of a field in LogQL.
 * @param {string} name
 */
export const labelName = (name) => name.replace(/\W/g, '_').replace(/^(?=\d|$)/, '_');

/**
 * Labels, metadata and fields of a line, by their names in LogQL.
 * @param {Line} line
 */
export function fieldsOf({ stream, metadata, text }) {
  const labels = new Map(Object.entries({ ...stream.labels, ...metadata }));
  const all = new Map(labels);
  for (const [field, value] of jsonFields(text) ?? logfmtFields(text).fields) {
    let name = labelName(field);
    if (labels.has(name) && labels.get(name) !== value) name += '_extracted';
    if (!all.has(name)) all.set(name, value);
  }
  return all;
}

/**
 * Start and end of each id in a text, most reliable first.
 * @param {string} text
 * @returns {[number, number][]}
 */
export function findIds(text) {
  return ID_PATTERNS.flatMap((pattern) =>
    [...text.matchAll(pattern)].map(({ 0: whole, 1: id, index }) => {
      const end = index + whole.length;
      return /** @type {[number, number]} */ ([end - id.length, end]);
    }),
  );
}

/**
 * The id of the request that a line belongs to, or ''.
 * @param {Line} line
 */
export function correlationId(line) {
  const fields = fieldsOf(line);
  const named = [line.metadata?.correlation_id, ...ID_NAMES.map((name) => fields.get(labelName(name)))];
  const text = stripColours(line.text.slice(0, MAX_PARSED_LENGTH));
  return named.find((id) => id && WHOLE_ID.test(id)) ?? text.slice(...(findIds(text)[0] ?? [0, 0]));
}

/** @param {string} text */
export const stripColours = (text) => (text.includes('\x1b') ? text.replace(/\x1b\[[\d;:]*m/g, '') : text);
