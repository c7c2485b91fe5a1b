// The spans that a span of the chart can be compared with: the values of `compare.with`.

import { DAY } from '../common/time.js';

/** @import { Span } from '../common/comparison.js' */

/**
 * @typedef {object} Baseline
 * @property {string} [key] the value in the address; none for the default
 * @property {string} name
 * @property {string} word heads its column
 * @property {(span: Span, range: Span) => Span} spanOf takes the span and the chart's range
 */

/**
 * @param {Span} span
 * @param {number} by
 */
const shifted = ({ from, to }, by) => ({ from: from - by, to: to - by });

/** @type {Baseline[]} */
export const BASELINES = [
  { name: 'the rest of the range', word: 'rest', spanOf: (_, range) => range },
  {
    key: 'before',
    name: 'the previous period',
    word: 'before',
    spanOf: (span) => shifted(span, span.to - span.from),
  },
  { key: 'day', name: 'the same time a day earlier', word: 'before', spanOf: (span) => shifted(span, DAY) },
  { key: 'week', name: 'the same time a week earlier', word: 'before', spanOf: (span) => shifted(span, 7 * DAY) },
];

/** @param {string | undefined} key */
export const baselineOf = (key) => BASELINES.find((baseline) => baseline.key === key) ?? BASELINES[0];
