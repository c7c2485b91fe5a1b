// Counts of lines per step of time. Step n covers the milliseconds from n * size to (n + 1) * size.

import { countQuery } from './api.js';
import { DAY, HOUR, MINUTE, SECOND, toTs } from './time.js';

/** @import { Api, Count } from './api.js' */
/** @import { Labels } from './line.js' */

/**
 * @typedef {object} Chart
 * @property {number} start of the first step
 * @property {number} size of a step
 * @property {number[][]} counts by step, then by rank of the level
 */

export const HISTOGRAM_STEPS = 120;

const SIZES = [
  ...[10, 20, 50, 100, 200, 500],
  // Without 10 s, overview and viewer have the same steps for 15 minutes, and so the same counts.
  ...[1, 2, 5, 15, 30].map((n) => n * SECOND),
  ...[1, 2, 5, 10, 15, 30].map((n) => n * MINUTE),
  ...[1, 2, 3, 6, 12].map((n) => n * HOUR),
];

/**
 * The smallest round size that divides `span` into at most `steps`.
 * @param {number} span
 * @param {number} steps
 */
export const stepSize = (span, steps) =>
  SIZES.find((size) => size * steps >= span) ?? Math.ceil(span / steps / DAY) * DAY;

/** @param {number[]} numbers */
export const sum = (numbers) => numbers.reduce((total, n) => total + n, 0);

/**
 * Fatal and error lines.
 * @param {number[]} byRank
 */
export const errorsOf = (byRank) => byRank[0] + byRank[1];

/**
 * Counts the lines from `from` to before `to`. Partial steps at the ends are exact too.
 * @param {Api} api
 * @param {string} query
 * @param {string[]} by
 * @param {{ from: number, to: number, size: number }} range
 * @returns {Promise<(Count & { step: number })[]>}
 */
export async function countSteps(api, query, by, { from, to, size }) {
  const wholeFrom = Math.min(Math.ceil(from / size) * size, to);
  const wholeTo = Math.max(Math.floor(to / size) * size, wholeFrom);
  /**
   * @param {number} start
   * @param {number} end
   */
  const one = async (start, end) =>
    (await api.countBy(query, by, toTs(start), toTs(end))).map((count) => ({
      ...count,
      step: Math.floor(start / size),
    }));
  const whole = async () => {
    if (wholeTo - wholeFrom <= size) return one(wholeFrom, wholeTo);
    const range = { start: toTs(wholeFrom + size), end: toTs(wholeTo), step: `${size}ms` };
    /** @type {{ metric: Labels, values: [number, string][] }[]} */
    const series = (await api.json('query_range', { query: countQuery(query, by, range.step), ...range })).data.result;
    return series.flatMap(({ metric, values }) =>
      values.map(([end, count]) => ({
        labels: metric,
        count: Number(count),
        step: Math.round((end * SECOND) / size) - 1,
      })),
    );
  };
  return (await Promise.all([one(from, wholeFrom), whole(), one(wholeTo, to)])).flat();
}
