// The displayed text of a line as runs: pieces of text with one style each.

import { CONTROL, escapeControls } from './controls.js';
import { idsOf } from './ids.js';
import { rowText } from './row-text.js';

/** @import { Line } from './line.js' */

/** @typedef {{ text: string, style: string, url?: string, id?: string, found?: boolean, redacted?: boolean }} Run */
/** @typedef {[start: number, end: number]} Span */

/** Each run is an element, so a line has a limited number of each kind. */
const MAX_STYLED_RUNS = 16;
const MAX_LINKS = 4;
const MAX_REDACTED = 8;

const SPECIAL = new RegExp(String.raw`\x1b\[([\d;:]*)m|${CONTROL.source}`, 'g');
const URL_PATTERN = /\bhttps?:\/\/[^\s"'<>\\]*[^\s"'<>\\.,;:!?)\]}]/g;
const REDACTED = /\[REDACTED:[\w-]+\]/g;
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

/**
 * The runs of an entry, and how much of it they leave out.
 * @param {Line[]} entry a line and those that continue it
 * @param {{ layout: boolean, isBrief?: boolean, maxLines: number, maxLength: number }} options
 *   a brief row has only what it begins with
 */
export function present([line, ...following], { layout, isBrief, maxLines, maxLength }) {
  const source = line.text.replace(/\r?\n$|\r$/, '');
  const texts = [source, ...following.map((next) => next.text.trimEnd())].join('\n').split(/\r?\n/);
  const ids = [line, ...following.slice(0, MAX_LINKS)].flatMap(idsOf);
  const { statement, details, below } = layout
    ? rowText(line, texts, ids[0])
    : { statement: texts[0], details: [], below: texts.slice(1) };
  const first = isBrief ? statement : [statement, ...details].filter(Boolean).join(' ') || texts[0];
  const message = layout ? statement || first : source;

  // The button that unfolds takes room too, so a single further line is shown instead.
  const hiddenLines = below.length > maxLines ? below.length + 1 - maxLines : 0;
  const whole = [first, ...below.slice(0, below.length - hiddenLines)].join('\n');
  const shown = whole.slice(0, maxLength);

  /** @type {Run[]} */
  let runs = [];
  appendStyled(runs, shown.slice(0, message.length), '');
  appendStyled(runs, shown.slice(message.length), 'rest');
  const text = textOf(runs);
  for (const { 0: url, index } of [...text.matchAll(URL_PATTERN)].slice(0, MAX_LINKS)) {
    runs = overlay(runs, [index, index + url.length], { url });
  }
  for (const id of ids.slice(0, MAX_LINKS).reverse()) {
    const at = text.indexOf(id);
    if (at >= 0) runs = overlay(runs, [at, at + id.length], { id });
  }
  for (const { 0: mark, index } of [...text.matchAll(REDACTED)].slice(0, MAX_REDACTED)) {
    runs = overlay(runs, [index, index + mark.length], { redacted: true });
  }
  return { runs, hiddenLines, hiddenLength: whole.length - shown.length };
}
