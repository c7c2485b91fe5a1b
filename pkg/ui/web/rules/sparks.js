// The small curves of the list. Only rows in view have their curves loaded, and few at a time.

import { countable } from '../common/api.js';
import { spanOf, startOf } from '../common/range.js';
import { stepSize } from '../common/steps.js';
import { DAY, now, restAfter, SECOND, toTs, writeDuration } from '../common/time.js';
import { leavesOf, meaningOf } from '../explore/metric-text.js';
import { COUNT } from '../explore/units.js';
import { fill, svg, update } from '../page/dom.js';
import { envelopeOf, loadHistory, numberOf } from './backtest.js';
import { reasonOf } from './client.js';
import { curveWithLimit } from './curve.js';
import { expressionOf, isBeyond, isFloor, isLogQuery, split, withoutZero } from './expression.js';

/** @import { Api } from '../common/api.js' */
/** @import { TimeRange } from '../common/range.js' */
/** @import { Rule } from '../page/rule-states.js' */
/** @import { History } from './backtest.js' */

const POINTS = 120;
/** Up to this many steps, they are as short as the window, so that no peak lies between them. */
const MAX_STEPS = 1500;
const MAX_LOADING = 2;
const MIN_REST = 30 * SECOND;
/** Rows that only scroll past ask for nothing. */
const SETTLING = 150;
/** The limit keeps this share of the height away from the top. */
const HEADROOM = 1.15;

export class Spark {
  element = svg('svg', { class: 'spark', role: 'img', 'aria-label': 'The chart is not loaded yet' });
  dueAt = 0;
  /**
   * The value of the present. The end of the curve can be minutes older.
   * @type {number | null}
   */
  latest = null;
  /** The rule has had a turn since the value was loaded. */
  isOutdated = false;
  #valueRestsUntil = 0;

  /**
   * @param {Rule} rule
   * @param {() => unknown} onLoad
   */
  constructor(rule, onLoad) {
    const expression = expressionOf(rule);
    const { measured, condition } = split(expression);
    this.isLog = isLogQuery(expression);
    this.isAlerting = rule.type === 'alerting';
    this.measured = this.isAlerting || !condition ? measured : expression;
    this.condition = this.isAlerting ? condition : undefined;
    this.meaning = this.isLog ? { unit: COUNT, countsLines: true } : meaningOf(withoutZero(measured));
    this.onLoad = onLoad;
  }

  /**
   * The query of the worst of all series, which no limit on series refuses, and its step.
   * @param {number} span
   */
  #request(span) {
    const { measured, condition } = this;
    const usual = Math.max(SECOND, stepSize(span, POINTS));
    if (this.isLog)
      return { query: `sum(count_over_time(${countable(measured)}[${writeDuration(usual)}]))`, step: usual };

    const leaves = leavesOf(measured);
    const window = Math.min(...leaves.map((leaf) => leaf.window));
    // Steps of a day or more would not be multiples of their length.
    const step = Math.min(usual, Math.max(window, stepSize(span, MAX_STEPS)), DAY / 2);
    return { query: leaves.length ? `${isFloor(condition) ? 'min' : 'max'}(${measured}\n)` : measured, step };
  }

  /** The time from which its curve or its value needs loading. */
  get nextAt() {
    return Math.min(this.dueAt, this.isOutdated ? this.#valueRestsUntil : Infinity);
  }

  /**
   * @param {Api} api
   * @param {TimeRange} range
   */
  async load(api, range) {
    this.isOutdated = false;
    this.#valueRestsUntil = Infinity;
    if (this.dueAt <= now()) await this.#loadCurve(api, range);

    const begin = now();
    if (!this.isLog) this.latest = await this.#loadValue(api, range).catch(() => null);
    this.#valueRestsUntil = now() + restAfter(now() - begin);
    this.onLoad();
  }

  /**
   * @param {Api} api
   * @param {TimeRange} range
   */
  async #loadValue(api, range) {
    const params = { query: this.#request(spanOf(range)).query, time: toTs(now()) };
    let isIncomplete = false;
    const { data } = await api.json('query', params, () => (isIncomplete = true));
    if (isIncomplete) return null;

    const sample = data.resultType === 'scalar' ? data.result : data.result[0]?.value;
    return sample ? numberOf(sample[1]) : this.#missing;
  }

  /** The number that stands for no value. */
  get #missing() {
    const { condition, meaning, isLog, isAlerting } = this;
    return meaning.countsLines && !isFloor(condition) && (condition || isLog || !isAlerting) ? 0 : null;
  }

  /**
   * @param {Api} api
   * @param {TimeRange} range
   */
  async #loadCurve(api, range) {
    const begin = now();
    const { query, step } = this.#request(spanOf(range));
    this.dueAt = Infinity;
    try {
      const history = await loadHistory(api, query, { from: startOf(range), to: range.to ?? begin, step });
      this.#draw(history);
    } catch (error) {
      const reason = `No chart. ${reasonOf(error)}`;
      update(this.element, { 'aria-label': reason });
      fill(this.element, svg('title', {}, reason), svg('text', { y: '50%', dy: 4 }, 'no chart'));
    }

    const rest = Math.max(MIN_REST, spanOf(range) / POINTS, restAfter(now() - begin));
    if (range.to === undefined) this.dueAt = now() + rest;
  }

  /** @param {History} history */
  #draw(history) {
    const { condition } = this;
    const isLow = isFloor(condition);
    const points = envelopeOf(history, { most: POINTS + 1, isLow, missing: this.#missing });
    const values = points.filter((point) => point !== null);

    const lowest = Math.min(0, condition?.limit ?? 0, ...values);
    const highest = Math.max(0, (condition?.limit ?? 0) * HEADROOM, ...values) || (lowest ? 0 : 1);
    const y = (/** @type {number} */ point) => (highest - point) / (highest - lowest);
    const judged = this.isLog ? { op: /** @type {const} */ ('>'), limit: 0 } : condition;
    const curve = { points, condition: judged, isColoured: this.isAlerting, isIncomplete: history.warning !== '' };
    fill(this.element, history.warning && svg('title', {}, history.warning), ...curveWithLimit(curve, y));

    const wasMet = this.isAlerting && values.some((point) => isBeyond(point, judged));
    const verdict = this.isAlerting
      ? `The condition was ${wasMet ? '' : 'not '}met in this range`
      : 'The recorded values';
    update(this.element, { 'aria-label': history.warning ? `${verdict}; lines may be missing` : verdict });
  }
}

export class Sparks {
  /** @type {Map<Element, Spark>} */
  #watched = new Map();
  /** @type {Set<Element>} */
  #visible = new Set();
  #loading = 0;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;
  #observer = new IntersectionObserver((entries) => {
    for (const { target, isIntersecting } of entries) {
      if (isIntersecting) this.#visible.add(target);
      else this.#visible.delete(target);
    }
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.loadDue(), SETTLING);
  });

  /**
   * @param {Api} api
   * @param {TimeRange} range
   * @param {AbortSignal} signal
   */
  constructor(api, range, signal) {
    this.api = api;
    this.range = range;
    signal.addEventListener('abort', () => this.#observer.disconnect());
  }

  /**
   * Replaces the curves that are loaded when they come into view.
   * @param {Spark[]} sparks
   */
  watch(sparks) {
    const watched = new Map(sparks.map((spark) => [/** @type {Element} */ (spark.element), spark]));
    for (const element of this.#watched.keys()) {
      if (watched.has(element)) continue;
      this.#observer.unobserve(element);
      this.#visible.delete(element);
    }
    for (const element of watched.keys()) this.#observer.observe(element);
    this.#watched = watched;
    this.loadDue();
  }

  loadDue() {
    if (this.api.closed || document.hidden) return;

    const due = [...this.#watched.values()].filter(
      (spark) => this.#visible.has(spark.element) && spark.nextAt <= now(),
    );
    due.sort((a, b) => a.nextAt - b.nextAt);
    for (const spark of due.slice(0, MAX_LOADING - this.#loading)) {
      this.#loading++;
      spark.load(this.api, this.range).then(() => {
        this.#loading--;
        this.loadDue();
      });
    }
  }
}
