// Shapes: lines with their numbers, ids and values blanked. A shape is a pattern of LogQL, so the
// server can select or hide its lines.

import { LEVEL_NAMES, MESSAGE_NAMES, stripColours } from './fields.js';

/** @import { Line } from './line.js' */

const BLANK = '<_>';
const MAX_LENGTH = 400;
const QUOTED = String.raw`"[^"\\]*(?:\\.[^"\\]*)*"`;
const VALUE = new RegExp(String.raw`("([\w.@-]+)": ?|\b([\w.]+)=)(${QUOTED}|[^\s"{}[\],]+)|${QUOTED}`, 'g');
const CAUSE_NAMES = /^(err|error|reason)$/;
const CALENDAR = /\b((Mon|Tue|Wed|Thu|Fri|Sat|Sun),? )?(Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)[ /]+(?=\d)/g;

/**
 * Words in angle brackets are blanked too, since LogQL reads them as captures.
 * @param {string} text
 */
const blankNumbers = (text) =>
  text
    .replace(CALENDAR, '')
    .replace(/(\x1b\[[\d;]*m|HTTP\/[\d.]+(?:" \d{3}\b)?|v\d(?=\/))|<\w+>|-?\w+(?:[.:+@-]+\w+)*/g, (word, kept) =>
      !kept && /[\d<@]|^[a-f]{8,}$/.test(word) ? BLANK : word,
    );

/** @param {string} text */
const blankValues = (text) =>
  text.replace(VALUE, (whole, prefix = '', jsonName, logfmtName, value = whole) => {
    const name = jsonName ?? logfmtName ?? '';
    if ([MESSAGE_NAMES, LEVEL_NAMES, CAUSE_NAMES].some((names) => names.test(name)) || /^"("|[A-Z]+ \/)/.test(value))
      return whole;
    return prefix + (value[0] === '"' ? `"${BLANK}"` : BLANK);
  });

/** @param {string} pattern */
const joinBlanks = (pattern) => pattern.replace(/<_>(?:[/,]? *<_>)+/g, BLANK);

/**
 * The longest start of a pattern that matches the text. As in LogQL, the first occurrence of each
 * literal counts, and a blank is never empty.
 * @param {string} pattern
 * @param {string} text
 */
function fit(pattern, text) {
  const literals = pattern.split(BLANK);
  let end = 0;
  for (const [index, literal] of literals.entries()) {
    if (!literal) continue;
    const at = text.indexOf(literal, end);
    if (at < 0 || (index > 0 && at === end)) return literals.slice(0, index).join(BLANK) + BLANK;
    end = at + literal.length;
    if (end === text.length) return literals.slice(0, index + 1).join(BLANK);
  }
  return pattern.endsWith(BLANK) ? pattern : pattern + BLANK;
}

/**
 * The shape of the first line of a text. It always matches the text.
 * @param {string} text
 */
export function shapeOf(text) {
  if (!text) return '';
  // U+FFFD may stand for other bytes on the server, and a cut must not split a surrogate pair.
  const head = (/^\s*[^\r\n]*/.exec(text.slice(0, MAX_LENGTH))?.[0] ?? '').replace(/\ufffd+|[\ud800-\udbff]$/g, BLANK);
  const blanked = blankNumbers(blankValues(head));
  const isCut = head.length >= MAX_LENGTH;
  const shape = fit(joinBlanks(isCut ? blanked.split(BLANK).slice(0, 8).join(BLANK) : blanked), text);
  // A shape without a word would match nearly every line.
  return /\p{L}{2}/u.test(shape) ? shape : fit(joinBlanks(head.replace(/<\w+>/g, BLANK)), text);
}

/**
 * A shape for people: its message, with an ellipsis for each blank.
 * @param {string} shape
 */
export function shapeTitle(shape) {
  /** @param {string} names */
  const field = (names) =>
    new RegExp(String.raw`\b(?:${names})(?:": ?|=)(?:"((?:[^"\\]|\\.)+)|([^\s"{},]+))`).exec(shape)?.slice(1).join('');
  const [message, cause] = [field('msg|message'), field('err|error|reason')];
  const title = message && cause && cause !== 'null' ? `${message}: ${cause}` : (message ?? shape);
  return (
    stripColours(title)
      .replace(/<_>( *<_>)*/g, '…')
      .trim() || 'empty line'
  );
}

/**
 * The shapes of lines, most frequent first, each with its lines.
 * @param {Line[]} lines
 */
export function groupByShape(lines) {
  /** @type {Map<string, Line[]>} */
  const groups = new Map();
  for (const line of lines) {
    const shape = shapeOf(line.text);
    const group = groups.get(shape);
    if (group) group.push(line);
    else groups.set(shape, [line]);
  }
  return [...groups].sort((a, b) => b[1].length - a[1].length);
}
