// Timestamps in nanoseconds, and waiting.

import { badRequest } from './errors.js';

const FIRST_PAUSE_MS = 500;
const LONGEST_PAUSE_MS = 15_000;
/** Timers with a longer delay fire at once. */
export const MAX_TIMER_MS = 2 ** 31 - 1;
export const MILLISECOND = 1_000_000n;

/** @param {Date | bigint} time */
export function toNanos(time) {
  if (typeof time === 'bigint') return time;
  const ms = time?.getTime?.();
  if (!Number.isFinite(ms)) throw badRequest('a time must be a valid Date, or a bigint of nanoseconds');
  return BigInt(ms) * MILLISECOND;
}

/** @param {bigint} nanos */
export const toIso = (nanos) => new Date(Number(nanos / MILLISECOND)).toISOString();

/**
 * A time as a parameter. The server takes the unit of a number from its length, so this is a date.
 * @param {Date | bigint | undefined} time
 */
export function toParameter(time) {
  if (time === undefined) return undefined;
  const nanos = toNanos(time);
  if (nanos < 0n) throw badRequest('a time must not be before 1970');
  return toIso(nanos).replace('Z', `${String(nanos % MILLISECOND).padStart(6, '0')}Z`);
}

/**
 * Milliseconds to wait after a failure. The jitter spreads clients that failed together.
 * @param {number} failures 1 after the first
 * @param {{ retryAfterMs?: number }} error
 */
export function pauseAfter(failures, { retryAfterMs }) {
  // A server that is going down says 0, which is meant for clients that have another address.
  if (retryAfterMs) return Math.min(retryAfterMs, MAX_TIMER_MS);
  return Math.min(FIRST_PAUSE_MS * 2 ** (failures - 1), LONGEST_PAUSE_MS) * (0.75 + Math.random() / 4);
}

/**
 * Resolves after the time, or when the signal aborts.
 * @param {number} ms
 * @param {AbortSignal} [signal]
 * @returns {Promise<void>}
 */
export function sleep(ms, signal) {
  return new Promise((resolve) => {
    const timer = setTimeout(() => {
      forget();
      resolve();
    }, ms);
    const forget = onAbort(signal, () => {
      clearTimeout(timer);
      resolve();
    });
  });
}

/**
 * Calls the listener when the signal aborts, or at once if it has. The result removes the listener.
 * @param {AbortSignal | undefined} signal
 * @param {() => void} listener
 */
export function onAbort(signal, listener) {
  if (signal?.aborted) listener();
  else signal?.addEventListener('abort', listener, { once: true });
  return () => signal?.removeEventListener('abort', listener);
}
