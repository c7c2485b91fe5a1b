// One push. Entries get their times before the first attempt, so a repeated push counts once.

import { badRequest } from './errors.js';
import { MILLISECOND, toNanos } from './time.js';

/** @import { Entry } from '../index.js' */
/** @import { Api } from './http/api.js' */

/** @typedef {[timestamp: string, line: string, metadata?: Record<string, string>]} Value */

/** Keeps equal lines apart that two processes log within a millisecond. */
const OFFSET = BigInt(Math.floor(Math.random() * 100_000));
let lastTime = 0n;

/** The server takes equal lines of one time for a retry, so no two calls return the same time. */
function uniqueNow() {
  const now = BigInt(Date.now()) * MILLISECOND + OFFSET;
  // A clock that was set back by more than a second is followed.
  lastTime = now > lastTime || now < lastTime - 1000n * MILLISECOND ? now : lastTime + 1n;
  return lastTime;
}

/**
 * @param {Entry | string} entry
 * @returns {Value}
 */
export function toValue(entry) {
  /** @type {Partial<Entry>} */
  const { line, timestamp, metadata } = typeof entry === 'string' ? { line: entry } : (entry ?? {});
  if (typeof line !== 'string') throw badRequest('an entry must be a text, or have one in `line`');
  const time = String(timestamp === undefined ? uniqueNow() : toNanos(timestamp));
  if (!metadata) return [time, line];
  // A copy as texts: the caller may change the object, and one bigint would fail a whole batch.
  const fields = Object.entries(metadata).filter(([, value]) => value !== undefined);
  return [time, line, Object.fromEntries(fields.map(([name, value]) => [name, toText(value)]))];
}

/** @param {unknown} value */
const toText = (value) => (typeof value === 'object' ? JSON.stringify(value) : String(value));

/**
 * @param {Api} api
 * @param {Record<string, string>} labels
 * @param {Value[]} values
 */
export async function push(api, labels, values) {
  const json = { streams: [{ stream: labels, values }] };
  await api.request({ method: 'POST', path: '/loki/api/v1/push', json, attempts: Infinity, retriesTimeouts: true });
}
