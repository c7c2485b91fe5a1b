// Lines per step and level, for the histogram and the totals.
//
// The tail delivers every line of a step that began after it opened, so those steps need no query.
// The server counts the others, again whenever one of them gets a line.

import { failureOf } from '../common/api.js';
import { LEVELS, rankOf } from '../common/levels.js';
import { alignedStart, spanOf } from '../common/range.js';
import { countSteps, HISTOGRAM_STEPS, stepSize } from '../common/steps.js';
import { now, restAfter, SECOND } from '../common/time.js';

/** @import { Api } from '../common/api.js' */
/** @import { TimeRange } from '../common/range.js' */
/** @import { Chart } from '../common/steps.js' */

const LATENESS = 10 * SECOND;
const POLL_INTERVAL = 5 * SECOND;

/**
 * @param {Map<number, number[]>} steps
 * @param {number} step
 * @param {string} level
 * @param {number} count
 */
function increment(steps, step, level, count) {
  let counts = steps.get(step);
  if (!counts) {
    counts = LEVELS.map(() => 0);
    steps.set(step, counts);
  }
  counts[rankOf(level)] += count;
}

export class Counts {
  /** Error of the last query. */
  failure = '';
  /** @type {Map<number, number[]>} */
  #queried = new Map();
  /** @type {Map<number, number[]>} */
  #tailed = new Map();
  #firstTailedStep = Infinity;
  #firstStaleStep = 0;
  #queriedAt = 0;
  #answeredAt = Infinity;
  #nextQueryAt = 0;

  /**
   * @param {Api} api
   * @param {string} query without the level filter
   * @param {TimeRange} range
   */
  constructor(api, query, range) {
    this.api = api;
    this.query = query;
    this.range = range;
    this.size = stepSize(spanOf(range), HISTOGRAM_STEPS);
  }

  get from() {
    return alignedStart(this.range, this.size);
  }

  get to() {
    return this.range.to ?? (Math.floor(now() / this.size) + 1) * this.size;
  }

  /** Discards the counts of the tail, because another one begins. */
  restart() {
    this.#firstStaleStep = 0;
    this.#firstTailedStep = Math.floor((now() + 2 * SECOND) / this.size) + 1;
    this.#tailed.clear();
  }

  /**
   * Counts a line of the tail.
   * @param {number} ms
   * @param {string} level
   */
  add(ms, level) {
    const step = Math.floor(ms / this.size);
    if (step >= this.#firstTailedStep) increment(this.#tailed, step, level, 1);
    else if (step < this.#firstStaleStep && ms >= this.from) this.#firstStaleStep = step;
    // Until the next query, lines that are younger than its last answer add to it.
    if (step < this.#firstTailedStep && ms > this.#answeredAt) increment(this.#queried, step, level, 1);
  }

  /**
   * Queries the stale steps. Returns whether it did.
   * @param {boolean} polls the tail does not deliver all lines
   */
  async refresh(polls) {
    const begin = now();
    if (begin < this.#nextQueryAt) return false;
    if (this.size !== stepSize(spanOf(this.range), HISTOGRAM_STEPS)) {
      this.size = stepSize(spanOf(this.range), HISTOGRAM_STEPS);
      this.#queried.clear();
      this.#queriedAt = 0;
      this.restart();
    }
    const { size, to } = this;
    for (const steps of [this.#queried, this.#tailed]) {
      for (const step of steps.keys()) if ((step + 1) * size <= this.from) steps.delete(step);
    }
    const isDue = polls && begin - this.#queriedAt >= POLL_INTERVAL;
    const stale = this.#firstStaleStep;
    if (stale === Infinity && !isDue) return false;
    const first = polls ? Math.min(stale, Math.floor((this.#queriedAt - LATENESS) / size)) : stale;
    [this.#firstStaleStep, this.#nextQueryAt] = [Infinity, Infinity];
    try {
      const from = Math.min(Math.max(this.from, first * size), to);
      const counts = await countSteps(this.api, this.query, ['detected_level'], { from, to, size });
      for (const step of this.#queried.keys()) if (step >= first) this.#queried.delete(step);
      for (const { step, labels, count } of counts) increment(this.#queried, step, labels.detected_level, count);
      [this.#queriedAt, this.#answeredAt, this.failure] = [begin, now(), ''];
    } catch (error) {
      this.#firstStaleStep = Math.min(this.#firstStaleStep, first);
      this.failure = failureOf(error).text;
    }
    // A slow count of the whole range says nothing about the cost of the next one.
    this.#nextQueryAt =
      now() +
      Math.max(
        this.failure ? POLL_INTERVAL : SECOND,
        Math.min(restAfter(now() - begin), first > 0 || this.failure ? Infinity : POLL_INTERVAL),
      );
    return true;
  }

  /** @returns {Chart | null} */
  chart() {
    if (!this.#queriedAt) return null;
    const { size } = this;
    const first = Math.floor(this.from / size);
    // A range that begins at a fixed time outgrows its step size until the next refresh.
    const length = Math.min(Math.ceil(this.to / size) - first, 10 * HISTOGRAM_STEPS);
    const counts = Array.from({ length }, (_, index) => {
      const [queried, tailed] = [this.#queried.get(first + index), this.#tailed.get(first + index)];
      return LEVELS.map((_level, rank) => Math.max(queried?.[rank] ?? 0, tailed?.[rank] ?? 0));
    });
    return { start: first * size, size, counts };
  }
}
