// Regular expressions for a value that was selected in one line.
//
// Invariants:
// * Each proposal yields exactly the selected value from its line, in LogQL and in JavaScript.
// * Only proposals run in the browser. A typed or linked expression runs on the server, whose time
//   is linear.

import { labelName, stripColours } from '../common/fields.js';
import { escapeRegex } from '../common/terms.js';

/** @typedef {{ start: number, end: number }} Part A part of a text. */
/**
 * The expression is `before`, then `value` as a named group, then `after`.
 * @typedef {{ way: keyof typeof WAYS, before: string, value: string, after: string }} Proposal
 */

export const WAYS = {
  before: 'the text before it',
  after: 'the text after it',
  around: 'both sides',
  position: 'its position in the line',
};

const MAX_KEY_LENGTH = 100;
/** A whole word counts as much as this many equal letters before it. */
const WHOLE_WORD_SCORE = 2;
const MAX_CONTEXT_TOKENS = 16;
const MAX_EXPRESSION_LENGTH = 600;
/** Of equal texts in a line, this many are compared with a selection. */
const MAX_OCCURRENCES = 1000;

const COLOUR = String.raw`\x1b\[[\d;]*m`;
const NUMBER = String.raw`-?\d+(?:\.\d+)?`;
const TIME_UNITS = '[nuµμm]?s|m?secs?|(?:milli|micro)?seconds?';
const SIZE_UNITS = 'bytes?|[kKMGT]i?[Bb]|B';
const UNITS = `${TIME_UNITS}|${SIZE_UNITS}`;
const WITH_UNIT = `${NUMBER} ?(?:${UNITS})|(?:${NUMBER}(?:[nuµμm]?s|m|h))+`;
const UNIT_AFTER = new RegExp(String.raw`^ ?(${UNITS})\b`);
const TOKEN = new RegExp(
  String.raw`${COLOUR}|\p{L}[\p{L}_]*\d{0,2}(?![\p{L}\d_])|[\p{L}\d_]+(?:\.\d+)*|[ \t]+|[^]`,
  'gu',
);
const WORD = /^\p{L}[\p{L}_]*\d{0,2}$/u;
const VALUE = new RegExp(String.raw`(${COLOUR})|[-/]?[\p{L}\d_](?:[\p{L}\d_./@%+-]*[\p{L}\d_/])?`, 'gu');
const ENCLOSED = /"[^"\n]*"|'[^'\n]*'|\[[^[\]\n\x1b]*\]|\([^()\n]*\)/g;
const CELL = /"[^"]*"(?=\s)|\[[^\]]*\](?=\s)|\s+|\S+(?=\s)|(\S+)/g;
/** A key with its sign, or a word of a sentence. Others, such as `GET`, are values too. */
const NAMING = /(?:(\p{L}[\p{L}\d_]*)\\?["']? ?[:=]\s*|(?:^|\s)(\p{L}\p{Ll}+)\s+)\\?["'[(<#$]?$/u;
const WORD_AFTER = /^["'\])>]? ?(\p{Ll}{2,})(?![\p{L}\d_=:./])/u;

/** @param {RegExpExecArray} match */
const partOf = ({ 0: text, index }) => ({ start: index, end: index + text.length });

/**
 * The words and numbers of a line.
 * @param {string} text
 * @returns {Part[]}
 */
export const wordsIn = (text) => [...text.matchAll(VALUE)].filter((match) => !match[1]).map(partOf);

/**
 * The parts that can be chosen without a pointer: words, and what quotes or brackets enclose.
 * @param {string} text
 */
export function valuesIn(text) {
  const enclosed = [...text.matchAll(ENCLOSED)]
    .map(partOf)
    .map(({ start, end }) => ({ start: start + 1, end: end - 1 }));
  const distinct = new Map([...wordsIn(text), ...enclosed].map((part) => [`${part.start} ${part.end}`, part]));
  return [...distinct.values()].filter(({ start, end }) => start < end).sort((a, b) => a.start - b.start);
}

/**
 * Removes the spaces around a selection, and completes a number that it cuts.
 * @param {string} text
 * @param {Part} part
 * @returns {Part | null}
 */
export function tidied(text, part) {
  const selected = text.slice(part.start, part.end);
  let start = part.end - selected.trimStart().length;
  let end = part.start + selected.trimEnd().length;
  if (start >= end) return null;

  for (const digits of [...text.matchAll(/\d+(?:\.\d+)*/g)].map(partOf)) {
    if (digits.start < start && start < digits.end) start = digits.start;
    if (digits.start < end && end < digits.end) end = digits.end;
  }
  return { start, end };
}

/** @param {string} text */
const lettersOf = (text) => stripColours(text).replace(/[^\p{L}\d]/gu, '');

/**
 * Finds a selection in the raw text. A row reorders fields and leaves out quotes, so of equal texts
 * the whole word with the most similar text before it counts.
 * @param {string} text
 * @param {{ text: string, before: string }} selection
 */
export function locate(text, selection) {
  const wanted = selection.text.trim();
  const shown = lettersOf(selection.before);
  let best = null;
  let bestScore = -1;
  let start = wanted ? text.indexOf(wanted) : -1;
  for (let count = 0; start >= 0 && count < MAX_OCCURRENCES; count++) {
    const end = start + wanted.length;
    const raw = lettersOf(text.slice(Math.max(0, start - selection.before.length), start));
    let score = 0;
    while (score < raw.length && raw.at(-1 - score) === shown.at(-1 - score)) score++;
    if (!/[\w.]/.test(text.charAt(start - 1) + text.charAt(end))) score += WHOLE_WORD_SCORE;
    if (score > bestScore) {
      best = { start, end };
      bestScore = score;
    }
    start = text.indexOf(wanted, start + 1);
  }
  return best && tidied(text, best);
}

/** @param {string} text */
const literal = (text) =>
  escapeRegex(text).replace(/[\0-\x1f\x7f]/g, (control) => `\\x${control.charCodeAt(0).toString(16).padStart(2, '0')}`);

/**
 * Words and signs stay, and what has digits may vary. Programs pad with spaces.
 * @param {string} token
 */
function tokenPattern(token) {
  if (/^[ \t]/.test(token)) return String.raw`\s+`;
  if (token.startsWith('\x1b[')) return COLOUR;
  return /^[\w.]*\d[\w.]*$/.test(token) && !WORD.test(token) ? String.raw`[\w.]+` : literal(token);
}

/**
 * The pattern of values of the same kind, and the pattern that must follow it.
 * @param {string} before
 * @param {string} value
 * @param {string} after
 * @returns {{ value: string, after: string }}
 */
function valuePattern(before, value, after) {
  if (new RegExp(`^${NUMBER}$`).test(value)) {
    // Numbers of different units must not become one field.
    const unit = UNIT_AFTER.exec(after)?.[0];
    return { value: NUMBER, after: unit ? String.raw`${unit.replace(' ', '\\s+')}\b` : '' };
  }
  if (new RegExp(`^(?:${WITH_UNIT})$`).test(value))
    return { value: value.includes(' ') ? String.raw`${NUMBER} \p{L}+` : String.raw`(?:${NUMBER}\p{L}+)+`, after: '' };

  const [next = '\n'] = after;
  const hasSpaces = /\s/.test(value);
  const isEnclosed = ['""', "''", '[]', '()', '<>'].includes(before.slice(-1) + next);
  if (/\s/.test(next) && !hasSpaces) return { value: String.raw`\S+`, after: '' };
  if (/[\r\n]/.test(next)) return { value: String.raw`[^\r\n]+`, after: '' };
  if (/[\s\p{L}\d]/u.test(next) || value.includes(next)) {
    const end = after.match(TOKEN)?.slice(0, 2) ?? [];
    return { value: hasSpaces ? '.+?' : String.raw`\S+`, after: end.map(tokenPattern).join('') };
  }
  return { value: `[^${literal(next)}${isEnclosed || hasSpaces ? '' : String.raw`\s`}]+`, after: '' };
}

/**
 * The patterns of the text before a value, each from one word further away.
 * @param {string} before
 */
function leftContexts(before) {
  const contexts = [];
  let pattern = '';
  for (const { 0: token, index } of [...before.matchAll(TOKEN)].slice(-MAX_CONTEXT_TOKENS).reverse()) {
    pattern = tokenPattern(token) + pattern;
    const hasBoundary = /^\w/.test(token) && !/\w/.test(before.charAt(index - 1));
    if (WORD.test(token)) contexts.push(hasBoundary ? String.raw`\b${pattern}` : pattern);
  }
  return contexts;
}

/** @param {string} after */
function rightContexts(after) {
  const contexts = [];
  let pattern = '';
  for (const token of after.match(TOKEN)?.slice(0, MAX_CONTEXT_TOKENS) ?? []) {
    pattern += tokenPattern(token);
    if (WORD.test(token)) contexts.push(/\w$/.test(token) ? String.raw`${pattern}\b` : pattern);
  }
  return contexts;
}

/**
 * The text before a value as cells of any content, as an access log has them.
 * @param {string} before
 */
function positionPattern(before) {
  const isRowOfTable = /[,;|\t]$/.test(before) && before.split(before.slice(-1)).length > 2;
  if (isRowOfTable) return `^${delimitedPattern(before)}`;

  let pattern = '^';
  for (const [cell, touching] of before.matchAll(CELL)) {
    if (touching) pattern += delimitedPattern(touching);
    else if (/^\s/.test(cell)) pattern += String.raw`\s+`;
    else if (/^"[^"]*"$/.test(cell)) pattern += '"[^"]*"';
    else if (/^\[[^\]]*\]$/.test(cell)) pattern += String.raw`\[[^\]]*\]`;
    else pattern += cell.length > 1 && cell[0] === '"' ? String.raw`"\S+` : String.raw`\S+`;
  }
  return pattern;
}

/**
 * The start of the cell that has the value. Its last sign parts the values, as in `0/0/12/`.
 * @param {string} text
 */
function delimitedPattern(text) {
  const sign = text.slice(-1);
  if (!/[,;|\t/:]/.test(sign)) return text.match(TOKEN)?.map(tokenPattern).join('') ?? '';
  return `(?:[^${literal(sign)}]*${literal(sign)}){${text.split(sign).length - 1}}`;
}

/**
 * @param {Proposal} proposal
 * @param {string} text
 * @param {Part} part
 */
function yields({ before, value, after }, text, { start, end }) {
  const source = `${before}(${value})${after}`;
  const found = source.length <= MAX_EXPRESSION_LENGTH && new RegExp(source, 'du').exec(text)?.indices?.[1];
  return Boolean(found && found[0] === start && found[1] === end);
}

/**
 * The word that names the value behind a text, or ''.
 * @param {string} before
 */
function keyOf(before) {
  const [, key, word] = NAMING.exec(stripColours(before).slice(-MAX_KEY_LENGTH)) ?? [];
  return key ?? word ?? '';
}

/**
 * The ways to find such a value in other lines, the most promising first.
 * @param {string} text
 * @param {Part} part
 * @returns {Proposal[]}
 */
export function propose(text, part) {
  const head = text.slice(0, part.start);
  const rest = text.slice(part.end);
  const own = valuePattern(head, text.slice(part.start, part.end), rest);
  const left = leftContexts(head);
  const right = rightContexts(rest);
  const opening = /["'[(<]$/.test(head) ? literal(head.slice(-1)) : '';

  /** @type {Record<Proposal['way'], { before: string, after?: string }[]>} */
  const contexts = {
    before: left.map((before) => ({ before })),
    after: right.map((after) => ({ before: opening, after })),
    around: left.flatMap((before) => right.map((after) => ({ before, after }))),
    position: [{ before: positionPattern(head) }],
  };
  /** @type {Proposal['way'][]} */
  const ways = ['position', 'before', 'after', 'around'];
  if (own.value === NUMBER && WORD_AFTER.test(rest)) ways.unshift('after');
  if (keyOf(head)) ways.unshift('before', 'around');

  /** @type {Proposal[]} */
  const proposals = [];
  for (const way of new Set(ways)) {
    const found = contexts[way].map((context) => ({ way, ...own, ...context })).find((one) => yields(one, text, part));
    const isNew = found && proposals.every((other) => expressionOf(other, '') !== expressionOf(found, ''));
    if (isNew) proposals.push(found);
  }
  return proposals;
}

/**
 * @param {Proposal} proposal
 * @param {string} name
 */
export const expressionOf = ({ before, value, after }, name) => `${before}(?P<${name}>${value})${after}`;

/**
 * A name from the words beside the value. Charts take the unit from its end.
 * @param {string} text
 * @param {Part} part
 */
export function proposeName(text, { start, end }) {
  const unit = UNIT_AFTER.exec(text.slice(end))?.[1].replace(/[µμ]/, 'u').replace(/^B$/, 'bytes');
  const key = keyOf(text.slice(0, start));
  const name = /^\w{3,}$/.test(key) ? key : 'value';
  return labelName(unit ? `${name}_${unit}` : name).toLowerCase();
}

/**
 * For a number that must have one unit behind it, the expression that takes the related units too.
 * It is '' for other expressions.
 * @param {string} regexp
 */
export function withRelatedUnits(regexp) {
  for (const units of [TIME_UNITS, SIZE_UNITS]) {
    const unit = new RegExp(String.raw`(?<=>${escapeRegex(NUMBER)}\)(?:\\s\+)?)(?:${units})(?!\w)`);
    if (unit.test(regexp)) return regexp.replace(unit, `(?:${units})`);
  }
  return '';
}
