// The times at which a rule would have fired.
//
// Invariants, which are those of the server:
// * Turns are multiples of the interval.
// * An alert is pending from the first turn with its series, and fires once `for` has passed.
// * Without `for`, a count above its limit fires before the turn.
// * A turn without the series ends a pending alert, and a firing one after `keep_firing_for`.

import { DAY, HOUR, SECOND, toTs } from '../common/time.js';
import { isBeyond, isFloor } from './expression.js';

/** @import { Api } from '../common/api.js' */
/** @import { Labels } from '../common/line.js' */
/** @import { Condition } from './expression.js' */

/** @typedef {{ labels: Labels, values: [time: number, value: number][] }} Series */
/**
 * The values of a query at the turns from `first` to `last`. With a warning, lines may be missing.
 * A value after `last` is what the coming turn has counted so far.
 * @typedef {{ first: number, last: number, step: number, series: Series[], warning: string }} History
 */
/** @typedef {{ condition?: Condition, pendingFor: number, keepFiringFor: number }} Policy */
/**
 * `resolvedAt` is absent while it fires. `worst` is its value that lies farthest beyond the limit.
 * @typedef {{ labels: Labels, activeAt: number, firedAt: number, resolvedAt?: number, worst: number }} Firing
 */

/** The server's bound on the steps of a range query is 11,000. */
const MAX_STEPS = 10_800;

/**
 * One range query, or one after another if the turns are too many for it.
 * @param {Api} api
 * @param {string} query
 * @param {{ from: number, to: number, step: number, hasComingTurn?: boolean }} range
 * @returns {Promise<History>}
 */
export async function loadHistory(api, query, { from, to, step, hasComingTurn }) {
  const last = Math.floor(to / step) * step;
  const first = Math.min(Math.ceil(from / step) * step, last);
  const final = hasComingTurn ? last + step : last;
  const present = Math.max(to, last + 1);
  /** @type {Map<string, Series>} */
  const found = new Map();
  let warning = '';
  for (let start = first; start <= final; start += MAX_STEPS * step) {
    const end = Math.min(final, start + (MAX_STEPS - 1) * step);
    const params = { query, start: toTs(start), end: toTs(end), step: `${step}ms` };
    const { data } = await api.json('query_range', params, (text) => (warning ||= text));
    for (const { metric, values } of /** @type {{ metric: Labels, values: [number, string][] }[]} */ (data.result)) {
      const key = JSON.stringify(Object.entries(metric).sort());
      const series = found.get(key) ?? { labels: metric, values: [] };
      for (const [time, value] of values) {
        series.values.push([Math.min(Math.round(time * SECOND), present), numberOf(value)]);
      }
      found.set(key, series);
    }
  }
  return { first, last, step, series: [...found.values()], warning };
}

/**
 * A value of the API, which writes infinity as `+Inf`.
 * @param {string} text
 */
export const numberOf = (text) => Number(text.replace('Inf', 'Infinity'));

/**
 * The firings, oldest first, and the number of alerts that ended while they were pending.
 * @param {History} history
 * @param {Policy} policy
 */
export function simulate({ series, step, last }, { condition, pendingFor, keepFiringFor }) {
  const worse = isFloor(condition) ? Math.min : Math.max;
  // The first turn without the series begins the time for which an alert is kept.
  const keptFor = step + Math.ceil(keepFiringFor / step) * step;
  /** @type {Firing[]} */
  const firings = [];
  let brief = 0;

  for (const { labels, values } of series) {
    /** @type {{ activeAt: number, seenAt: number, worst: number, firedAt?: number }[]} */
    const alerts = [];
    for (const [time, value] of values) {
      if (!isBeyond(value, condition)) continue;

      let alert = alerts.at(-1);
      if (!alert || time - alert.seenAt > (alert.firedAt === undefined ? step : keptFor)) {
        alert = { activeAt: time, seenAt: time, worst: value };
        alerts.push(alert);
      }
      alert.seenAt = time;
      alert.worst = worse(alert.worst, value);
      const mayFire = time <= last || !pendingFor;
      if (mayFire && time - alert.activeAt >= pendingFor) alert.firedAt ??= time;
    }

    for (const { activeAt, firedAt, seenAt, worst } of alerts) {
      const resolvedAt = seenAt + keptFor <= last ? seenAt + keptFor : undefined;
      if (firedAt !== undefined) firings.push({ labels, activeAt, firedAt, resolvedAt, worst });
      else if (seenAt < last) brief++;
    }
  }
  return { firings: firings.sort((a, b) => a.firedAt - b.firedAt), brief };
}

/**
 * A history without the time before its first value, but with at least an hour. A server that has
 * just got its first lines then shows them wide enough.
 * @param {History} history
 * @returns {History}
 */
export function fromFirstValue(history) {
  const { first, last, step, series } = history;
  const oldest = series.reduce((time, { values }) => Math.min(time, values[0][0]), last);
  if (!series.length || oldest - first < (last - first) / 2) return history;

  const turns = Math.ceil(Math.max(HOUR, 1.1 * (last - oldest)) / step);
  return { ...history, first: Math.max(first, last - turns * step) };
}

/**
 * The worst value of all series in each of at most `most` equal spans; null where there is none.
 * @param {History} history
 * @param {{ most: number, isLow: boolean, missing: 0 | null }} options `missing` stands for no value
 */
export function envelopeOf({ first, last, step, series }, { most, isLow, missing }) {
  const turns = (last - first) / step + 1;
  const length = Math.min(most, turns);
  const worse = isLow ? Math.min : Math.max;
  /** @type {(number | null)[]} */
  const points = Array(length).fill(null);
  for (const { values } of series) {
    for (const [time, value] of values) {
      const at = Math.floor((((time - first) / step) * length) / turns);
      if (Number.isFinite(value) && at >= 0 && at < length) points[at] = worse(points[at] ?? value, value);
    }
  }
  return points.map((point) => point ?? missing);
}

/**
 * The nearest round number at or above a value, or with `isLow` at or below it.
 * @param {number} value
 * @param {boolean} isLow
 */
export function roundLimit(value, isLow) {
  if (!(value > 0)) return 0;

  const power = 10 ** Math.floor(Math.log10(value));
  const marks = [1, 1.5, 2, 3, 5, 10].map((mark) => Number((mark * power).toPrecision(2)));
  return (isLow ? marks.findLast((mark) => mark <= value) : marks.find((mark) => mark >= value)) ?? value;
}

/**
 * A round limit that the usual values keep well, or undefined without any.
 * @param {History} history
 * @param {boolean} isLow
 */
export function proposedLimit(history, isLow) {
  const points = envelopeOf(history, { most: DAY / SECOND, isLow, missing: null });
  const values = points.flatMap((point) => point || []).sort((a, b) => a - b);
  if (!values.length) return undefined;

  const usual = values[values.length >> 1];
  return roundLimit(isLow ? usual / 2 : usual * 2, isLow);
}
