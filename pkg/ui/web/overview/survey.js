// The figures of the overview. After the first time, only the newest steps are counted.

import { fieldTerm, minimumLevel } from '../common/filter.js';
import { ERROR, LEVELS, rankOf } from '../common/levels.js';
import { toLogql } from '../common/logql.js';
import { boundsOf, spanOf, startOf } from '../common/range.js';
import { countSteps, errorsOf, findRise, stepSize, sum } from '../common/steps.js';
import { MINUTE, now, SECOND, toTs } from '../common/time.js';

/** @import { Api, Count } from '../common/api.js' */
/** @import { Term } from '../common/filter.js' */
/** @import { Labels } from '../common/line.js' */
/** @import { Schema } from '../common/logql.js' */
/** @import { TimeRange } from '../common/range.js' */
/** @import { Chart } from '../common/steps.js' */

/**
 * The streams with one value of the grouping label. The name is '' for those without it.
 * @typedef {{ name: string, counts: number[][], errors: number, lines: number, errorRate: number, lineRate: number }} Group
 */

const STEPS = 60;
/** Lines may arrive with any old timestamp, so every so often all steps are counted. */
const FULL_COUNT_INTERVAL = 2 * MINUTE;
const GROUPS_PER_QUERY = 50;
const MAX_GROUPS = 2000;

export class Survey {
  /** @type {(Count & { step: number })[]} */
  #counts = [];
  #last = { size: 0, at: 0, fullAt: 0 };
  #from = 0;
  /** The period of the rates: the last minute or so, or all of a past range. */
  #recent = { from: 0, to: 0 };

  /**
   * @param {Api} api
   * @param {TimeRange} range
   * @param {Schema} schema
   * @param {string} label
   */
  constructor(api, range, schema, label) {
    this.api = api;
    this.range = range;
    this.schema = schema;
    this.label = label;
  }

  get lacksLevels() {
    return this.#counts.some(({ labels }) => !labels.detected_level);
  }

  /**
   * @param {Term[]} terms
   * @param {number} limit
   */
  async newest(terms, limit) {
    const { start, end } = boundsOf(this.range);
    const query = toLogql(terms, this.schema);
    return (
      await this.api.lines({ query, start: this.#from ? toTs(this.#from) : start, end, limit, direction: 'backward' })
    ).lines;
  }

  /** @param {{ from: number, to: number, size: number }} range */
  async #countSteps(range) {
    const { api, schema, label } = this;
    /** @param {Term[]} terms */
    const count = (terms) => countSteps(api, toLogql(terms, schema), [label, 'detected_level'], range);
    try {
      return await count([]);
    } catch (error) {
      if (!/maximum .*series/.test(String(error))) throw error;
      /** @type {string[]} */
      const names = ['', ...(await api.json(`label/${label}/values`, boundsOf(this.range))).data];
      if (names.length > MAX_GROUPS) throw error;
      const parts = [];
      while (names.length) parts.push(await count([fieldTerm(label, names.splice(0, GROUPS_PER_QUERY))]));
      return parts.flat();
    }
  }

  /**
   * The counts of everything, and of each group, worst first.
   * @returns {Promise<{ chart: Chart, groups: Group[] }>}
   */
  async count() {
    const { range, label } = this;
    const time = range.to ?? now();
    const size = stepSize(spanOf(range), STEPS);
    const to = range.to ?? (Math.floor(time / size) + 1) * size;
    const first = Math.floor(startOf(range) / size);
    const from = range.from ?? first * size;
    const isFull = size !== this.#last.size || time - this.#last.fullAt >= FULL_COUNT_INTERVAL || !this.#counts.length;
    const stale = isFull ? first : Math.floor((this.#last.at - MINUTE) / size);
    const fresh = await this.#countSteps({ from: Math.max(from, stale * size), to, size });
    this.#counts = [...this.#counts.filter(({ step }) => step >= first && step < stale), ...fresh];
    this.#last = { size, at: time, fullAt: isFull ? time : this.#last.fullAt };
    this.#from = from;
    this.#recent = { from: range.to ? from : Math.max(from, Math.floor((time - MINUTE) / size) * size), to: time };

    const zeros = () => Array.from({ length: Math.ceil(to / size) - first }, () => LEVELS.map(() => 0));
    const all = zeros();
    /** @type {Map<string, number[][]>} */
    const byName = new Map();
    for (const { labels, step, count } of this.#counts) {
      const counts = byName.get(labels[label] ?? '') ?? zeros();
      byName.set(labels[label] ?? '', counts);
      for (const steps of [all, counts]) steps[step - first][rankOf(labels.detected_level)] += count;
    }
    const groups = [...byName].map(([name, counts]) => {
      const [recent, span] = [counts.slice(Math.floor(this.#recent.from / size) - first), time - this.#recent.from];
      return {
        name,
        counts,
        errors: sum(counts.map(errorsOf)),
        lines: sum(counts.flat()),
        errorRate: (sum(recent.map(errorsOf)) / span) * MINUTE,
        lineRate: (sum(recent.flat()) / span) * SECOND,
      };
    });
    groups.sort((a, b) => b.errorRate - a.errorRate || b.errors - a.errors || b.lines - a.lines);
    return { chart: { start: first * size, size, counts: all }, groups };
  }

  /** Bytes per second of the groups that have the label. */
  async byteRates() {
    const { from, to } = this.#recent;
    const query = `{${this.label}=~".+"}`;
    const body = await this.api.json('index/volume', { query, start: toTs(from), end: toTs(to), limit: 1000 });
    /** @type {{ metric: Labels, value: [number, string] }[]} */
    const series = body.data.result;
    return new Map(series.map(({ metric, value }) => [metric[this.label], (Number(value[1]) / (to - from)) * SECOND]));
  }

  /**
   * The first error of the rise, if there is one.
   * @param {Chart} chart
   * @param {Group[]} groups
   */
  async firstOfRise({ start, size, counts }, groups) {
    const step = findRise(counts.map(errorsOf));
    if (step < 0) return undefined;
    /** @param {number[][]} steps */
    const inRise = (steps) => sum(steps.slice(step, step + 4).map(errorsOf));
    // A stray error of another service is not where the rise began.
    const names = groups.filter((group) => inRise(group.counts) * 5 >= inRise(counts)).map((group) => group.name);
    const query = toLogql([minimumLevel(ERROR), ...(names.length ? [fieldTerm(this.label, names)] : [])], this.schema);
    // The rise may have begun at the end of the step before.
    const startsEarlier = errorsOf(counts[step - 1]) > 0 && (step < 2 || errorsOf(counts[step - 2]) === 0);
    const bounds = { start: toTs(start + (step - Number(startsEarlier)) * size), end: boundsOf(this.range).end };
    return (await this.api.lines({ query, ...bounds, limit: 1, direction: 'forward' })).lines[0];
  }
}
