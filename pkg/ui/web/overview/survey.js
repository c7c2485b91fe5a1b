// The figures of the overview. After the first time, only the newest steps are counted.

import { compare } from '../common/comparison.js';
import { ERROR, LEVELS, rankOf } from '../common/levels.js';
import { toLogql } from '../common/logql.js';
import { alignedStart, boundsOf, spanOf, startOf } from '../common/range.js';
import { detectLines, groupLines, loadShapes } from '../common/shapes.js';
import { countSteps, errorsOf, stepSize, sum } from '../common/steps.js';
import { fieldTerm, minimumLevel } from '../common/terms.js';
import { MINUTE, now, SECOND, toMs, toTs } from '../common/time.js';
import { Paced } from './paced.js';
import { Rises } from './rises.js';

/** @import { Api, Count, LinesRequest } from '../common/api.js' */
/** @import { Term } from '../common/filter.js' */
/** @import { Labels, Line } from '../common/line.js' */
/** @import { Schema } from '../common/logql.js' */
/** @import { TimeRange } from '../common/range.js' */
/** @import { Chart } from '../common/steps.js' */

/**
 * The streams with one value of the grouping label. The name is '' for those without it.
 * @typedef {{ name: string, counts: number[][], errors: number, lines: number, errorRate: number, lineRate: number }} Group
 */

/**
 * Errors with their shapes as their texts, or as they are if the server cannot tell shapes.
 * @typedef {{ lines: Line[], hasShapes: boolean }} ErrorSample
 */

/**
 * Errors that are alike. `sources` are those that are known of, the first one first.
 * @typedef {object} ErrorGroup
 * @property {string} key
 * @property {number} lines
 * @property {string} level
 * @property {string[]} sources
 * @property {number} [first]
 * @property {Line} [newest]
 */

/**
 * The groups of `total` errors, the largest first. Without shapes, each group is a service.
 * @typedef {object} ErrorGroups
 * @property {ErrorGroup[]} groups
 * @property {number} total
 * @property {boolean} isSample
 * @property {boolean} hasShapes
 */

const STEPS = 60;
const ERROR_SAMPLE = 1000;
/** Lines may arrive with any old timestamp, so every so often all steps are counted. */
const FULL_COUNT_INTERVAL = 2 * MINUTE;
/** The listed errors are chosen from this many, so that rare fatal ones are among them. */
const COUNTED_SHAPES = 200;
const GROUPS_PER_QUERY = 50;
const MAX_GROUPS = 2000;

export class Survey {
  /** @type {(Count & { step: number })[]} */
  #counts = [];
  #last = { size: 0, at: 0, fullAt: 0 };
  #from = 0;
  #newestTime = 0;
  /** The period of the rates: the last minute or so, or all of a past range. */
  #recent = { from: 0, to: 0 };
  /** @type {Paced<ErrorGroups | undefined>} */
  #allErrors = new Paced(10 * SECOND);
  rises = new Rises(this);

  /**
   * @param {Api} api
   * @param {TimeRange} range
   * @param {Schema} schema
   * @param {string} label
   */
  constructor(api, range, schema, label) {
    api.keepsParsed = true;
    this.api = api;
    this.range = range;
    this.schema = schema;
    this.label = label;
  }

  /** The span of the last count. */
  get counted() {
    return { from: this.#from, to: this.#recent.to };
  }

  get fullCountAt() {
    return this.#last.fullAt;
  }

  get lacksLevels() {
    return this.#counts.some(({ labels }) => !labels.detected_level);
  }

  /**
   * @param {Term[]} terms
   * @param {number} limit
   * @param {boolean} [detects] the lines get the labels of `| detect`, if the server can run it
   */
  async newest(terms, limit, detects) {
    const { start, end } = boundsOf(this.range);
    const query = toLogql(terms, this.schema);
    /** @type {LinesRequest} */
    const request = { query, start: this.#from ? toTs(this.#from) : start, end, limit, direction: 'backward' };
    const detected = detects && (await detectLines(this.api, { ...request, query: `${query} | detect` }));
    const lines = detected || (await this.api.lines(request)).lines;
    this.#newestTime = Math.max(this.#newestTime, ...lines.map((line) => toMs(line.ts)));
    return lines;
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
    // The clock of a sender may be a little ahead.
    const time = range.to ?? Math.max(now(), Math.min(this.#newestTime, now() + MINUTE)) + 1;
    const size = stepSize(spanOf(range), STEPS);
    const to = Math.max(time, startOf(range) + 1);
    const from = alignedStart(range, size);
    const first = Math.floor(from / size);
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
   * Groups the newest of the errors that were counted.
   * @param {number} errors the number of all
   * @returns {Promise<ErrorGroups & { newest?: Line }>}
   */
  async groupNewestErrors(errors) {
    if (!errors) return { groups: [], total: 0, isSample: false, hasShapes: true };
    const { lines, hasShapes } = await this.errors(this.#from, this.#recent.to, ERROR_SAMPLE, 'backward');
    const isSample = lines.length < errors;
    const sourceOf = (/** @type {Line} */ line) => line.stream.labels[this.label] ?? '';
    const groups = groupLines(lines, hasShapes ? undefined : sourceOf).map(([key, group]) => ({
      key,
      lines: group.length,
      level: group[0].level,
      sources: [...new Set(group.map(sourceOf))],
      first: isSample ? undefined : toMs(group[0].ts),
      newest: group.at(-1),
    }));
    return { groups, total: lines.length, isSample, hasShapes, newest: lines.at(-1) };
  }

  /**
   * Groups all errors that were counted. The result is undefined if the server cannot do that.
   * @param {ErrorGroups} sample tells the sources
   * @param {(groups: ErrorGroup[]) => ErrorGroup[]} choose the groups that will be listed
   */
  groupAllErrors(sample, choose) {
    return this.#allErrors.get('', async () => {
      const range = this.counted;
      const query = toLogql([minimumLevel(ERROR)], this.schema);
      // A baseline within the range is empty, so the server reads the range alone.
      const answer = await compare(this.api, {
        query,
        range,
        baseline: range,
        only: 'messages',
        limit: COUNTED_SHAPES,
      });
      if (answer.sample || answer.warnings.length) return undefined;

      const sampled = new Map(sample.groups.map((group) => [group.key, group]));
      const all = answer.messages.map(({ shape, lines, level, first }) => ({
        key: shape,
        lines,
        level,
        sources: sampled.get(shape)?.sources ?? [],
        first: toMs(first ?? ''),
      }));
      const groups = choose(all);
      for (const group of groups.filter(({ sources }) => !sources.length)) {
        const first = group.first ?? 0;
        const { lines } = await this.errors(first, first + 1, ERROR_SAMPLE, 'forward');
        group.sources = lines
          .filter((line) => line.text === group.key)
          .slice(0, 1)
          .map((line) => line.stream.labels[this.label] ?? '');
      }
      return { groups, total: answer.range.lines, isSample: false, hasShapes: true };
    });
  }

  /**
   * @param {number} from
   * @param {number} to
   * @param {number} limit
   * @param {'forward' | 'backward'} direction
   * @returns {Promise<ErrorSample>}
   */
  async errors(from, to, limit, direction) {
    const query = toLogql([minimumLevel(ERROR)], this.schema);
    const request = { query, start: toTs(from), end: toTs(to), limit, direction };
    const shapes = await loadShapes(this.api, request, this.label);
    return { lines: shapes ?? (await this.api.lines(request)).lines, hasShapes: shapes !== null };
  }
}
