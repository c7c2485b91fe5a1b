// Ranges of time, in Unix milliseconds.

import { HOUR, now, SECOND, toTs } from './time.js';

/**
 * Without `from`, the range is the last `since` milliseconds. Without `to`, it is live.
 * @typedef {{ since: number, from?: number, to?: number }} TimeRange
 */

/** @param {TimeRange} range */
export const startOf = (range) => range.from ?? (range.to ?? now()) - range.since;

/** @param {TimeRange} range */
export const spanOf = (range) => (range.from === undefined ? range.since : (range.to ?? now()) - range.from);

/**
 * A live range reaches into the future, because the clocks of senders may be ahead.
 * @param {TimeRange} range
 */
export const boundsOf = (range) => ({ start: toTs(startOf(range)), end: toTs(range.to ?? now() + HOUR / 4) });

/**
 * A range without a fixed start begins with a whole step.
 * @param {TimeRange} range
 * @param {number} size
 */
export const alignedStart = (range, size) => range.from ?? Math.floor(startOf(range) / size) * size;

/**
 * A range by its end and length. One that reaches the present is live, and has whole seconds.
 * @param {number} end
 * @param {number} span
 * @returns {TimeRange}
 */
function endingAt(end, span) {
  const since = Math.max(1, Math.round(Math.min(span, now()) / SECOND)) * SECOND;
  if (end >= now()) return { since, from: undefined, to: undefined };
  return { since, from: Math.max(0, end - span), to: Math.max(end, span) };
}

/**
 * The range that ends where this one begins, or with 1 the one that begins where it ends.
 * @param {TimeRange} range
 * @param {1 | -1} step
 */
export function shifted(range, step) {
  const span = range.to === undefined ? Math.ceil(spanOf(range) / SECOND) * SECOND : spanOf(range);
  if (step > 0) return endingAt((range.to ?? now()) + span, span);
  const start = range.to === undefined ? (range.from ?? Math.ceil(startOf(range) / SECOND) * SECOND) : startOf(range);
  return endingAt(start, span);
}

/**
 * The range of twice the length around the same middle.
 * @param {TimeRange} range
 */
export function zoomedOut(range) {
  const span = spanOf(range);
  return endingAt((range.to ?? Infinity) + Math.ceil(span / 2), 2 * span);
}
