// The figures of the overview. After the first time, only the newest steps are counted.

import { fieldTerm, minimumLevel } from '../common/filter.js';
import { ERROR, LEVELS, rankOf } from '../common/levels.js';
import { toLogql } from '../common/logql.js';
import { alignedStart, boundsOf, spanOf, startOf } from '../common/range.js';
import { detectLines, groupLines, loadShapes } from '../common/shapes.js';
import { countSteps, errorsOf, findRise, stepSize, sum } from '../common/steps.js';
import { MINUTE, now, SECOND, toMs, toTs } from '../common/time.js';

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

const STEPS = 60;
/** Lines may arrive with any old timestamp, so every so often all steps are counted. */
const FULL_COUNT_INTERVAL = 2 * MINUTE;
/** A rise may begin this many steps before its counts stand out. */
const LEAD_STEPS = 3;
const RISE_SAMPLE = 300;
/** An error belongs to a rise if fewer stray errors than this are expected so shortly before it. */
const MAX_CHANCE = 0.05;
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
   * The newest of the errors that were counted, so that both agree.
   * @param {number} limit
   */
  countedErrors(limit) {
    return this.#errors(this.#from, this.#recent.to, limit, 'backward');
  }

  /**
   * @param {number} from
   * @param {number} to
   * @param {number} limit
   * @param {'forward' | 'backward'} direction
   * @returns {Promise<ErrorSample>}
   */
  async #errors(from, to, limit, direction) {
    const query = toLogql([minimumLevel(ERROR)], this.schema);
    const request = { query, start: toTs(from), end: toTs(to), limit, direction };
    const shapes = await loadShapes(this.api, request, this.label);
    return { lines: shapes ?? (await this.api.lines(request)).lines, hasShapes: shapes !== null };
  }

  /**
   * The first error of the rise, if there is one. Stray errors do not count.
   * @param {Chart} chart
   */
  async firstOfRise({ start, size, counts }) {
    const step = findRise(counts.map(errorsOf));
    if (step < 0) return undefined;
    const begin = start + step * size;
    const samples = await Promise.all([
      this.#errors(begin - 2 * LEAD_STEPS * size, begin, RISE_SAMPLE, 'backward'),
      this.#errors(begin, begin + LEAD_STEPS * size, RISE_SAMPLE, 'forward'),
    ]);
    const [before, during] = samples.map((sample) => sample.lines);
    if (!samples.every((sample) => sample.hasShapes)) return during[0];
    const shapes = new Set(
      groupLines(during).flatMap(([shape, lines]) => (lines.length * 10 >= during.length ? shape : [])),
    );
    // A shape that occurred well before the rise does not tell when that began.
    for (const line of before) if (line.ts < toTs(begin - LEAD_STEPS * size)) shapes.delete(line.text);
    const lines = [...(before.length < RISE_SAMPLE ? before : []), ...during];
    const frequent = lines.find((line) => shapes.has(line.text)) ?? during[0];
    // A cause is often logged once. It counts if it is new, and too close to them to be chance.
    const calm = counts.slice(0, Math.max(1, step - 1));
    const strayRate = sum(calm.map(errorsOf)) / (calm.length * size);
    const earliest = Math.max(begin - size, frequent ? toMs(frequent.ts) - MAX_CHANCE / strayRate : Infinity);
    const known = new Set(before.filter((line) => toMs(line.ts) < earliest).map((line) => line.text));
    return lines.find((line) => line === frequent || (toMs(line.ts) >= earliest && !known.has(line.text)));
  }
}
