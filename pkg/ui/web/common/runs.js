// The displayed text of a line as runs: pieces of text with one style each.

import { originOf } from './attributes.js';
import { CONTROL, escapeControls } from './controls.js';
import { jsonFields, LEVEL_NAMES, logfmtFields } from './fields.js';
import { idsOf } from './ids.js';
import { levelWord } from './levels.js';
import { errorOfMetadata, readFields, TRACEBACK } from './reading.js';

/** @import { Field } from './fields.js' */
/** @import { Line } from './line.js' */

/** @typedef {{ text: string, style: string, url?: string, id?: string, found?: boolean, redacted?: boolean }} Run */
/** @typedef {[start: number, end: number]} Span */

/** Each run is an element, so a line has a limited number of each kind. */
const MAX_STYLED_RUNS = 16;
const MAX_LINKS = 4;
const MAX_REDACTED = 8;
const MAX_ATTRIBUTE_LENGTH = 200;

const SPECIAL = new RegExp(String.raw`\x1b\[([\d;:]*)m|${CONTROL.source}`, 'g');
const URL_PATTERN = /\bhttps?:\/\/[^\s"'<>\\]*[^\s"'<>\\.,;:!?)\]}]/g;
const REDACTED = /\[REDACTED:[\w-]+\]/g;
const TIME_NAMES = /^(@?t|ts|@?time(stamp|_?millis)?|asctime|datetime|t\.\$date)$/i;
/** A date or a Unix time, and no duration. */
const TIME_VALUE = /^(\d{4}[-/]\d\d|\d{10})/;
const LEADING_LEVEL = /^(?:\x1b\[[\d;]*m ?([A-Z]+) ?\x1b\[(?:0|39)?m|\[(\w+)\]|([A-Z]+):? ) */;
const COLOURS = ['dim', 'red', 'green', 'yellow', 'blue', 'magenta', 'cyan', ''];

/**
 * The nearest of the eight basic colours.
 * @param {number[]} rgb
 */
function nearestColour(rgb) {
  const middle = Math.max(...rgb) * 0.6;
  return COLOURS[rgb.reduce((index, part, bit) => index + (part > middle ? 1 << bit : 0), 0)];
}

/**
 * Takes the arguments of code 38 or 48 from `codes`.
 * @param {number[]} codes
 */
function extendedColour(codes) {
  if (codes.shift() === 2) return nearestColour(codes.splice(0, 3));
  const index = codes.shift() ?? 0;
  if (index < 16) return COLOURS[index % 8];
  return index > 231 ? 'dim' : nearestColour([36, 6, 1].map((weight) => Math.floor((index - 16) / weight) % 6));
}

/**
 * Backgrounds and concealing are ignored, so all text stays legible.
 * @param {{ colour: string, weight: string }} pen
 * @param {string} sequence
 */
function applyColourCodes(pen, sequence) {
  const codes = sequence.split(/;|:+/, 32).map(Number);
  for (let code = codes.shift(); code !== undefined; code = codes.shift()) {
    if (code === 0 || code === 22) pen.weight = '';
    if (code === 0 || code === 39) pen.colour = '';
    else if (code === 1 || code === 2) pen.weight = code === 1 ? 'bold' : 'dim';
    else if (code === 38) pen.colour = extendedColour(codes);
    else if (code === 48) extendedColour(codes);
    else if ((code >= 30 && code < 38) || (code >= 90 && code < 98)) pen.colour = COLOURS[code % 10];
  }
}

/**
 * @param {Run[]} runs
 * @param {string} source
 * @param {string} baseStyle
 */
function appendStyled(runs, source, baseStyle) {
  const pen = { colour: '', weight: '' };
  let [end, current] = [0, baseStyle];
  /**
   * @param {string} text
   * @param {string} wanted
   */
  const append = (text, wanted) => {
    const style = runs.length < MAX_STYLED_RUNS ? wanted : baseStyle;
    const last = runs.at(-1);
    if (last?.style === style) last.text += text;
    else if (text) runs.push({ text, style });
  };
  for (const match of source.matchAll(SPECIAL)) {
    append(source.slice(end, match.index), current);
    end = match.index + match[0].length;
    if (match[1] === undefined) append(escapeControls(match[0]), 'code');
    else applyColourCodes(pen, match[1]);
    current = [pen.weight, pen.colour].flatMap((name) => (name ? `ansi-${name}` : [])).join(' ') || baseStyle;
  }
  append(source.slice(end), current);
}

/** @param {Run[]} runs */
export const textOf = (runs) => runs.map((run) => run.text).join('');

/**
 * Sets properties on a span of the text.
 * @param {Run[]} runs
 * @param {Span} span
 * @param {Partial<Run>} properties
 */
export function overlay(runs, [start, end], properties) {
  let offset = 0;
  return runs.flatMap((run) => {
    const [from, to] = [Math.max(0, start - offset), end - offset];
    offset += run.text.length;
    if (to <= 0 || from >= run.text.length) return run;
    return [
      { ...run, text: run.text.slice(0, from) },
      { ...run, ...properties, text: run.text.slice(from, to) },
      { ...run, text: run.text.slice(to) },
    ].filter((piece) => piece.text);
  });
}

/** @param {Field | [name: string, value: string]} field */
export const writeField = ([name, value]) => `${name}=${/^$|^[^[{].*\s/.test(value) ? JSON.stringify(value) : value}`;

/**
 * @param {string} message
 * @param {string} error
 */
export function withError(message, error) {
  if (!error || message.includes(error)) return message;
  return message.trim() ? `${message.trimEnd().replace(/:$/, '')}: ${error}` : error;
}

/**
 * Puts the message first, then the error, the other fields after them and stack traces below. Level
 * and time have their columns.
 * @param {Line} line
 * @param {string} text
 * @param {boolean} [isBrief] a record without a message does not take its fields for one
 * @returns {[message: string, rest: string]}
 */
function layOut(line, text, isBrief) {
  const word = levelWord(line.level);
  let fields = jsonFields(text);
  let below = '';
  if (!fields) {
    const [first] = text.split('\n', 1);
    const pairs = logfmtFields(first);
    if (pairs.start > 0) {
      const [lead = '', ...names] = LEADING_LEVEL.exec(text) ?? [];
      const repeatsLevel = word && [word, `${word}ING`].includes(names.join('').toUpperCase());
      const message = text.slice(repeatsLevel ? lead.length : 0, pairs.start);
      const error = errorOfMetadata(line.metadata);
      if (!error || text.includes(error)) return [message, text.slice(pairs.start)];
      return [withError(message, error), text.slice(message.trimEnd().length + pairs.start - message.length)];
    }
    [fields, below] = [pairs.fields, text.slice(first.length)];
  }
  const { message, error, said } = readFields(fields, line.metadata);
  const time = fields.find(([name, value]) => TIME_NAMES.test(name) && TIME_VALUE.test(value));
  const others = fields.filter((field) => !said.has(field) && field !== time && !(word && LEVEL_NAMES.test(field[0])));
  const inline = others
    .filter(([, value]) => !value.includes('\n'))
    .map(writeField)
    .join(' ');
  const blocks =
    others.map(([name, value]) => (value.includes('\n') ? `\n${name}: ${value.trimEnd()}` : '')).join('') + below;
  if (!message && isBrief) return ['', ''];
  if (!message) return inline ? [inline, blocks] : [text, ''];
  const [title] = message.split(/\r?\n/, 1);
  return [withError(title, error), (inline && ` ${inline}`) + message.slice(title.length).trimEnd() + blocks];
}

/**
 * Adds the attributes of the record to the first line of its row. Those that the message has told
 * and stack traces are left to the opened line.
 * @param {Line} line
 * @param {[message: string, rest: string]} parts
 * @returns {[message: string, rest: string]}
 */
function withAttributes({ metadata }, [message, rest]) {
  if (!metadata) return [message, rest];
  const error = errorOfMetadata(metadata);
  const attributes = Object.entries(metadata)
    .filter(([name, value]) => originOf(name) === 'line' && !value.trim().includes('\n') && value.trim() !== error)
    .filter(([name]) => !(error && /^exception_(type|escaped)$/.test(name)) && !LEVEL_NAMES.test(name))
    .map(([name, value]) => [name, value.trim()])
    .map(([name, value]) => [
      name,
      value.length > MAX_ATTRIBUTE_LENGTH ? `${value.slice(0, MAX_ATTRIBUTE_LENGTH)}…` : value,
    ])
    .map(([name, value]) => ` ${writeField([name, value])}`);
  if (!attributes.length) return [message, rest];

  const whole = message + rest;
  const [first] = whole.split(/\r?\n/, 1);
  const end = Math.min(message.length, first.length);
  return [message.slice(0, end), first.slice(end) + attributes.join('') + whole.slice(first.length)];
}

/**
 * The lines that a row shows. Python names the exception after the frames, so it takes the last
 * place.
 * @param {string[]} lines
 * @param {number} count
 */
function fold(lines, count) {
  const shown = lines.slice(0, count);
  const last = lines[lines.length - 1];
  const isTraceback = shown.some((line) => line.trimEnd().endsWith(TRACEBACK));

  return isTraceback && count > 1 && /^\S/.test(last) ? [...shown.slice(0, -1), last] : shown;
}

/**
 * The runs of an entry, and how much of it they leave out.
 * @param {Line[]} entry a line and those that continue it
 * @param {{ layout: boolean, isBrief?: boolean, maxLines: number, maxLength: number }} options
 *   a brief row has only the message and the error
 */
export function present([line, ...following], { layout, isBrief, maxLines, maxLength }) {
  const source = line.text.replace(/\r?\n$|\r$/, '');
  const parts = layout ? layOut(line, source, isBrief) : null;
  const [message, rest] = !parts ? [source, ''] : isBrief ? [parts[0], ''] : withAttributes(line, parts);
  const lines = [message + rest, ...following.map((next) => next.text.trimEnd())].join('\n').split(/\r?\n/);
  // The button that unfolds takes a row, so a single further line is shown instead.
  const hiddenLines = lines.length > maxLines + 1 ? lines.length - maxLines : 0;
  const whole = fold(lines, lines.length - hiddenLines).join('\n');
  const shown = whole.slice(0, maxLength);

  /** @type {Run[]} */
  let runs = [];
  appendStyled(runs, shown.slice(0, message.length), '');
  appendStyled(runs, shown.slice(message.length), 'rest');
  const text = textOf(runs);
  for (const { 0: url, index } of [...text.matchAll(URL_PATTERN)].slice(0, MAX_LINKS)) {
    runs = overlay(runs, [index, index + url.length], { url });
  }
  const ids = [line, ...following.slice(0, MAX_LINKS)].flatMap(idsOf);
  for (const id of ids.slice(0, MAX_LINKS).reverse()) {
    const at = text.indexOf(id);
    if (at >= 0) runs = overlay(runs, [at, at + id.length], { id });
  }
  for (const { 0: mark, index } of [...text.matchAll(REDACTED)].slice(0, MAX_REDACTED)) {
    runs = overlay(runs, [index, index + mark.length], { redacted: true });
  }
  return { runs, hiddenLines, hiddenLength: whole.length - shown.length };
}
