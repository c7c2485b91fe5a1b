// The values of series by step, as answers and frames of a tail bring them.

/** @import { Labels } from '../common/line.js' */
/** @import { Sample } from './plot.js' */

/** @param {Labels} labels */
export const keyOf = (labels) => JSON.stringify(Object.entries(labels).sort());

/**
 * The samples of an instant query or a frame. NaN and infinities are no values.
 * @param {{ resultType: string, result: unknown }} data
 * @returns {Sample[]}
 */
export function readVector({ resultType, result }) {
  const series = /** @type {{ metric: Labels, value: [number, string] }[]} */ (
    resultType === 'scalar' ? [{ metric: {}, value: result }] : result
  );
  return series
    .map(({ metric, value }) => ({ labels: metric, value: Number(value[1]) }))
    .filter(({ value }) => Number.isFinite(value));
}

export class Samples {
  /** @type {Map<string, { labels: Labels, values: Map<number, number> }>} */
  series = new Map();

  /**
   * @param {number} step
   * @param {Sample} sample
   * @param {(labels: Labels, before: number, added: number) => number} [merge]
   */
  add(step, { labels, value }, merge) {
    const key = keyOf(labels);
    const series = this.series.get(key) ?? { labels, values: new Map() };
    const before = series.values.get(step);
    series.values.set(step, merge && before !== undefined ? merge(labels, before, value) : value);
    this.series.set(key, series);
  }

  /**
   * Removes the steps from `first` to before `end`.
   * @param {number} first
   * @param {number} end
   */
  remove(first, end) {
    for (const [key, { values }] of this.series) {
      for (const step of values.keys()) if (step >= first && step < end) values.delete(step);
      if (!values.size) this.series.delete(key);
    }
  }

  /**
   * @param {Labels} labels
   * @param {{ index: number }[]} steps
   */
  points(labels, steps) {
    const values = this.series.get(keyOf(labels))?.values;
    return steps.map(({ index }) => values?.get(index) ?? null);
  }
}
