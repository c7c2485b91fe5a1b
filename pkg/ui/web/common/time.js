// Timestamps, durations and the server's clock.

/**
 * Unix nanoseconds as 19 digits. They do not fit into a number, and `<` compares them as strings.
 * @typedef {string} Ts
 */

export const SECOND = 1000;
export const MINUTE = 60 * SECOND;
export const HOUR = 60 * MINUTE;
export const DAY = 24 * HOUR;

/** @type {Record<string, number>} */
const UNITS = { w: 7 * DAY, d: DAY, h: HOUR, m: MINUTE, s: SECOND };

let clockSkew = 0;

/** Unix milliseconds by the server's clock, because the browser's may be wrong. */
export const now = () => Date.now() + clockSkew;

/**
 * Corrects the clock by the `Date` header of a response, which has whole seconds.
 * @param {number} date
 * @param {number} sentAt time of the request by the browser's clock
 */
export function adjustClock(date, sentAt) {
  if (date > now()) clockSkew = date - Date.now();
  else if (date + 2 * SECOND < sentAt + clockSkew) clockSkew = date + SECOND - sentAt;
}

/**
 * @param {number} ms
 * @returns {Ts}
 */
export const toTs = (ms) => `${Math.max(0, Math.floor(ms))}000000`.padStart(19, '0');

/** @param {Ts} ts */
export const toMs = (ts) => Number(ts.slice(0, 13));

/**
 * The timestamp one nanosecond later.
 * @param {Ts} ts
 * @returns {Ts}
 */
export const nextTs = (ts) => String(BigInt(ts) + 1n).padStart(19, '0');

/**
 * @param {Ts} a
 * @param {Ts} b
 */
export const earlier = (a, b) => (a < b ? a : b);

/**
 * @param {Ts} a
 * @param {Ts} b
 */
export const later = (a, b) => (a > b ? a : b);

/**
 * Milliseconds of `1h30m`, or NaN.
 * @param {string} text
 */
export function parseDuration(text) {
  if (!/^(\d{1,6}[wdhms])+$/.test(text)) return Number.NaN;
  return [...text.matchAll(/(\d+)(.)/g)].reduce((sum, [, count, unit]) => sum + Number(count) * UNITS[unit], 0);
}

/**
 * The inverse of `parseDuration`.
 * @param {number} ms
 */
export function writeDuration(ms) {
  const unit = ['d', 'h', 'm'].find((name) => ms % UNITS[name] === 0) ?? 's';
  return `${Math.round(ms / UNITS[unit])}${unit}`;
}

/**
 * @param {number} ms
 * @returns {Promise<void>}
 */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * The pause after which a repeated query has taken a tenth of the time.
 * @param {number} took
 */
export const restAfter = (took) => 9 * took;
