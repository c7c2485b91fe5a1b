// The filter language: text to terms and back. docs/web-page.md describes it.

import { labelName, unquote } from './fields.js';
import { INFO, LEVELS, rankOf, UNKNOWN } from './levels.js';

/** @typedef {{ kind: 'text' | 'regex', value: string, anyCase: boolean, not: boolean }} TextTerm */
/** @typedef {{ kind: 'field', name: string, op: string, values: string[] }} FieldTerm */
/**
 * @typedef {TextTerm | FieldTerm
 *   | { kind: 'level', ranks: number[] }
 *   | { kind: 'id' | 'like' | 'logql', value: string, not: boolean }} Term
 */

const QUOTED = String.raw`"(?:[^"\\]|\\.)*"`;
const VALUE = String.raw`(?:${QUOTED}|[^\s,"]+)`;
const FORMS = [
  `(?<prefix>id|like|logql):(?<operand>${VALUE})`,
  String.raw`(?<name>[A-Za-z_][\w.-]*) ?(?<op>=~|!~|!=|>=|<=|==?|>|<)(?:(?<= \S+) )?(?<values>${VALUE}(?:,${VALUE})*)`,
  String.raw`(?:(?<quoted>${QUOTED})|/(?<regex>(?:[^/\\]|\\.)+)/)(?<anyCase>i)?`,
  String.raw`\S+`,
];
const TERM = new RegExp(String.raw`(?<not>[-!](?=[^\s-]))?(?:${FORMS.join('|')})(?!\S)`, 'g');
const METRIC_FUNCTIONS = String.raw`sum|avg|min|max|count|std(?:dev|var)|topk|bottomk|sort(?:_desc)?|vector|label_replace|\w*rate\w*|\w+_over_time`;
const METRIC_START = new RegExp(
  String.raw`^(?:#.*\n|[\s\d.(*/%^+-])*(?:${METRIC_FUNCTIONS})\s*(?:\(|(?:by|without)\s*\()`,
  'i',
);

/** @type {Record<string, string>} */
const OPPOSITES = { '=': '!=', '!=': '=', '=~': '!~', '!~': '=~', '>': '<=', '<=': '>', '<': '>=', '>=': '<' };
const ALL_RANKS = [...LEVELS.keys()];

/**
 * @param {string} name
 * @param {string[]} values
 * @returns {FieldTerm}
 */
export const fieldTerm = (name, values, op = '=') => ({ kind: 'field', name, op, values });

/**
 * The rank by which filters compare a level. Lines without a level count as info.
 * @param {number} rank
 */
const severityOf = (rank) => (rank === UNKNOWN ? INFO : rank);

/** @param {number} rank */
const ranksDownTo = (rank) => ALL_RANKS.filter((other) => severityOf(other) <= rank);

/**
 * The level of this rank and worse ones.
 * @param {number} rank
 * @returns {Term}
 */
export const minimumLevel = (rank) => ({ kind: 'level', ranks: ranksDownTo(rank) });

/**
 * Ranks of the levels that pass all terms.
 * @param {Term[]} terms
 */
export const ranksOf = (terms) =>
  ALL_RANKS.filter((rank) => terms.every((term) => term.kind !== 'level' || term.ranks.includes(rank)));

/**
 * @param {string} op
 * @param {string[]} values
 * @returns {Term | null}
 */
function levelTerm(op, values) {
  const names = values.map((value) => value.toLowerCase().replace(/ing$/, ''));
  if (names.some((name) => rankOf(name) === UNKNOWN && name !== LEVELS[UNKNOWN]) || op.includes('~')) return null;
  const named = names.map(rankOf);
  const first = severityOf(named[0]);
  /** @param {number} rank */
  const passes = (rank) => {
    const severity = severityOf(rank);
    const isNamed = named.includes(rank) || named.includes(severity);
    if (!/[<>]/.test(op)) return isNamed === (op === '=');
    return isNamed || severity === first ? op.includes('=') : op[0] === (severity < first ? '>' : '<');
  };
  return { kind: 'level', ranks: ALL_RANKS.filter(passes) };
}

/**
 * @param {RegExpMatchArray} match
 * @returns {Term}
 */
function readTerm({ 0: whole, groups = {} }) {
  const [not, anyCase] = [Boolean(groups.not), Boolean(groups.anyCase)];
  if (groups.prefix) {
    const kind = /** @type {'id' | 'like' | 'logql'} */ (groups.prefix);
    return { kind, value: unquote(groups.operand), not };
  }
  if (groups.name) {
    const written = groups.op.replace('==', '=');
    const op = not ? OPPOSITES[written] : written;
    const values = (op.includes('~') ? [groups.values] : (groups.values.match(new RegExp(VALUE, 'g')) ?? [])).map(
      unquote,
    );
    const level = groups.name === 'level' && levelTerm(op, values);
    if (level) return level;
    // Only numbers, durations and sizes have an order: `List<String>` is a word.
    if (!/[<>]/.test(op) || /^-?\d[\w.µ]*$/.test(groups.values)) return fieldTerm(labelName(groups.name), values, op);
  }
  if (groups.quoted) return { kind: 'text', value: unquote(groups.quoted), anyCase, not };
  if (groups.regex) return { kind: 'regex', value: groups.regex, anyCase, not };
  return { kind: 'text', value: whole.slice(Number(not)), anyCase: true, not };
}

/**
 * True for LogQL that calculates numbers. A selector tells it from text such as `count(*)`.
 * @param {string} text
 */
export const isMetricQuery = (text) => METRIC_START.test(text) && /\(\s*\{\s*\w+\s*[=!]/.test(text);

/**
 * The metric query among the terms, or ''.
 * @param {Term[]} terms
 */
export const metricQueryOf = (terms) =>
  terms.flatMap((term) => (term.kind === 'logql' && isMetricQuery(term.value) ? term.value : []))[0] ?? '';

/**
 * Every text is a valid filter.
 * @param {string} text
 * @returns {Term[]}
 */
export function parseFilter(text) {
  const trimmed = text.trim();
  if (trimmed.startsWith('{') || isMetricQuery(trimmed)) return [{ kind: 'logql', value: trimmed, not: false }];
  return [...trimmed.matchAll(TERM)].map(readTerm);
}

/** @param {string} value */
const writeValue = (value) => (/^[\p{L}\d_][\p{L}\d_.-]*$/u.test(value) ? value : JSON.stringify(value));

/** @param {number[]} ranks */
function writeLevels(ranks) {
  if (!ranks.length) return 'level>fatal';
  const lowest = Math.max(...ranks.map(severityOf));
  if (ranks.length === ranksDownTo(lowest).length) return `level>=${LEVELS[lowest]}`;
  // The name `info` includes the lines without a level.
  const hasInfo = ranks.includes(INFO);
  if (hasInfo && !ranks.includes(UNKNOWN)) return `level!=${LEVELS.filter((_, rank) => !ranks.includes(rank))}`;
  return `level=${LEVELS.filter((_, rank) => ranks.includes(rank) && !(hasInfo && rank === UNKNOWN))}`;
}

/**
 * @param {Term} term
 * @returns {string}
 */
export function writeTerm(term) {
  if (term.kind === 'field') return term.name + term.op + term.values.map(/[<>]/.test(term.op) ? String : writeValue);
  if (term.kind === 'level') return writeLevels(term.ranks);
  const sign = term.not ? '-' : '';
  if (!('anyCase' in term)) return `${sign}${term.kind}:${writeValue(term.value)}`;
  if (term.kind === 'text' && term.anyCase && writeValue(term.value) === term.value) return sign + term.value;
  return sign + (term.kind === 'regex' ? `/${term.value}/` : JSON.stringify(term.value)) + (term.anyCase ? 'i' : '');
}

/**
 * The inverse of `parseFilter`.
 * @param {Term[]} terms
 */
export function writeFilter(terms) {
  return terms.length === 1 && terms[0].kind === 'logql' ? terms[0].value : terms.map(writeTerm).join(' ');
}

/**
 * Adds terms. Each replaces the one that it would contradict or repeat.
 * @param {Term[]} terms
 * @param {Term[]} added
 */
export function addTerms(terms, added) {
  /** @param {Term} term */
  const slot = (term) => {
    if (term.kind === 'field' && term.op === '=') return `${term.name}=`;
    return term.kind === 'level' ? '=' : writeTerm(term);
  };
  const slots = added.map(slot);
  const kept = added[0]?.kind === 'logql' ? [] : terms.filter((term) => !slots.includes(slot(term)));
  return [...kept, ...added].filter((term) => term.kind !== 'level' || term.ranks.length < LEVELS.length);
}

/**
 * The search term of a text in the query field, or null if it is a filter.
 * @param {string} text
 * @returns {TextTerm | null}
 */
export function searchOf(text) {
  const terms = parseFilter(text);
  const [first] = terms;
  if (!first || /^\s*=/.test(text) || !('anyCase' in first) || first.not) return null;
  if (terms.length === 1) return first.value ? first : null;
  const isPhrase = terms.every((term) => term.kind === 'text' && term.anyCase && !term.not);
  return isPhrase ? { kind: 'text', value: text.trim(), anyCase: true, not: false } : null;
}

/**
 * The filter that a text of the query field adds: `=text` keeps, `!text` hides.
 * @param {string} text
 * @returns {Term[]}
 */
export function filterOf(text) {
  const [, sign, rest] = /^\s*([=!]?)(.*)$/s.exec(text) ?? [];
  const search = searchOf(rest);
  return search ? [{ ...search, not: sign === '!' }] : parseFilter(sign === '=' ? rest : text);
}
