// Ranges of time, in Unix milliseconds.

import { HOUR, now, toTs } from './time.js';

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
