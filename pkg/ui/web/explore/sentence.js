// The sentence of a chart: what it shows, of which field, by which field, and how many values.

import { labelName } from '../common/fields.js';
import { SHAPE } from '../common/shapes.js';
import { labelTitle } from '../page/resources.js';

/** @import { ChartChoice } from '../page/route.js' */

/**
 * `of` and `by` are empty if the sentence has no such field.
 * @typedef {{ show: string, of: string, by: string, top: number }} Sentence
 */

/**
 * @typedef {object} Measure
 * @property {string} title
 * @property {string} [csvTitle] the released column heading, which spreadsheets may refer to
 * @property {string} [hint]
 * @property {'lines' | 'values' | 'numbers'} reads
 * @property {string} [call] the start of its range aggregation, if it reads numbers
 * @property {(a: number, b: number) => number} [merge] the value of two spans together, if it
 *   follows
 */

/** The name of the detected level, as in filters. */
export const LEVEL = 'level';
export const DEFAULT_TOP = 8;
export const MAX_TOP = 20;

/** @type {(a: number, b: number) => number} */
export const add = (a, b) => a + b;

/**
 * @param {number} percent
 * @returns {Measure}
 */
const percentile = (percent) => ({
  title: `p${percent}`,
  hint: `${percent} of 100 are at or below`,
  reads: 'numbers',
  call: `quantile_over_time(${Number((percent / 100).toPrecision(12))}, `,
});

/** @type {Map<string, Measure>} */
export const MEASURES = new Map([
  ['count', { title: 'line count', csvTitle: 'number of lines', reads: 'lines', merge: add }],
  ['rate', { title: 'lines per second', reads: 'lines', merge: add }],
  ['distinct', { title: 'unique count', csvTitle: 'different values', hint: 'of a field', reads: 'values' }],
  ['median', { ...percentile(50), title: 'median', hint: 'the typical line' }],
  ['p90', percentile(90)],
  ['p95', percentile(95)],
  ['p99', percentile(99)],
  ['max', { title: 'max', reads: 'numbers', call: 'max_over_time(', merge: Math.max }],
  ['min', { title: 'min', reads: 'numbers', call: 'min_over_time(', merge: Math.min }],
  ['avg', { title: 'average', reads: 'numbers', call: 'avg_over_time(' }],
  ['sum', { title: 'sum', reads: 'numbers', call: 'sum_over_time(', merge: add }],
]);

/** @param {string} show */
const findMeasure = (show) =>
  MEASURES.get(show) ?? (/^p\d\d?(\.\d{1,3})?$/.test(show) ? percentile(Number(show.slice(1))) : undefined);

/** @param {Pick<Sentence, 'show'>} sentence */
export const measureOf = ({ show }) => /** @type {Measure} */ (findMeasure(show));

/** @param {string} name */
function fieldName(name) {
  if (name === 'detected_level') return LEVEL;
  return name && labelName(name);
}

/**
 * The sentence of a link, and what was wrong with it.
 * @param {ChartChoice} [choice]
 * @returns {{ sentence: Sentence, problem: string }}
 */
export function readSentence(choice = {}) {
  let problem = '';

  let show = choice.show || 'count';
  if (!findMeasure(show)) {
    problem = `Write chart.show as one of ${[...MEASURES.keys()].join(', ')}.`;
    show = 'count';
  }

  let top = Number(choice.top || DEFAULT_TOP);
  if (!Number.isInteger(top) || top < 1 || top > MAX_TOP) {
    problem = `Write chart.top as a number from 1 to ${MAX_TOP}.`;
    top = DEFAULT_TOP;
  }

  const countsLines = measureOf({ show }).reads === 'lines';
  const of = countsLines ? '' : fieldName(choice.of ?? '');
  const by = fieldName(choice.by ?? (countsLines ? LEVEL : ''));
  return {
    sentence: { show, of, by: by === of ? '' : by, top },
    problem: problem && `Part of this link was ignored. ${problem}`,
  };
}

/** @param {string} name */
export const fieldTitle = (name) => (name === SHAPE ? 'message' : labelTitle(name));

/**
 * The part before "by", such as `p95 of duration_ms`.
 * @param {Sentence} sentence
 */
export const measureTitle = (sentence, title = measureOf(sentence).title) =>
  title + (sentence.of && ` of ${fieldTitle(sentence.of)}`);

/** @param {Sentence} sentence */
export const sentenceTitle = (sentence) => measureTitle(sentence) + (sentence.by && ` by ${fieldTitle(sentence.by)}`);
