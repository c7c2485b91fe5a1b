// Units of fields, and numbers with their units as a chart writes them.

import { VALUE_FORMS, wordsOf } from '../common/measures.js';
import { number } from '../page/format.js';

/** @import { ValueForm } from '../common/measures.js' */

/**
 * `factor` turns a value into seconds or bytes. `name` is the unit of the values themselves.
 * @typedef {{ kind: keyof typeof SCALES, factor: number, name: string, suffix?: string, isEstimate?: boolean }} Unit
 */

/** @typedef {{ size: number, name: string }} Scale */

const MAX_AXIS_MARKS = 6;
const AMOUNT = /^(-?(?:[1-9]\d{0,2}(?:,\d{3})+|\d+|(?=\.))(?:\.\d+)?(?:e[-+]?\d+)?) ?([a-zµμ%]*)$/i;
const UNIT_SPELLINGS = new Map(Object.entries({ us: 'µs', μs: 'µs', sec: 's', m: 'min' }));

/** @type {(sizes: Record<string, number>) => Scale[]} */
const scales = (sizes) => Object.entries(sizes).map(([name, size]) => ({ name, size }));

const SCALES = {
  count: scales({ '': 1, k: 1e3, M: 1e6, G: 1e9, T: 1e12 }),
  // Beside a number of unknown unit, `k` would read as that unit.
  plain: scales({ '': 1, M: 1e6, G: 1e9, T: 1e12 }),
  percent: scales({ '%': 1 }),
  time: scales({ ns: 1e-9, µs: 1e-6, ms: 1e-3, s: 1, min: 60, h: 3600 }),
  size: scales({ B: 1, KB: 1e3, MB: 1e6, GB: 1e9, TB: 1e12 }),
};

/** @type {Unit} */
export const COUNT = { kind: 'count', factor: 1, name: '' };
/** @type {Unit} */
export const PLAIN = { kind: 'plain', factor: 1, name: '' };
/** @type {Unit} */
const SECONDS = { kind: 'time', factor: 1, name: 's' };
/** @type {Unit} */
const MILLISECONDS = { kind: 'time', factor: 1e-3, name: 'ms' };
/** @type {Unit} */
export const BYTES = { kind: 'size', factor: 1, name: 'B' };

/**
 * The words that name a unit, matched against the end of a name with `_` between its words.
 * @type {{ words: string, unit: Unit }[]}
 */
const NAMED_UNITS = [
  { words: 'ns|nanos|nanoseconds?', unit: { kind: 'time', factor: 1e-9, name: 'ns' } },
  { words: 'us|usecs?|micros|microseconds?', unit: { kind: 'time', factor: 1e-6, name: 'µs' } },
  { words: 'ms|msecs?|millis|milliseconds?', unit: MILLISECONDS },
  // The times without a unit in their names are those of nginx.
  { words: 's|secs?|seconds|detected_duration|request_time|upstream_(response|connect|header)_time', unit: SECONDS },
  { words: 'minutes|mins', unit: { kind: 'time', factor: 60, name: 'min' } },
  { words: 'bytes(_[a-z]+)?|(content|request|response|body|file|payload)_(size|length)', unit: BYTES },
  { words: 'kb', unit: { kind: 'size', factor: 1e3, name: 'KB' } },
  { words: 'mb', unit: { kind: 'size', factor: 1e6, name: 'MB' } },
  { words: 'gb', unit: { kind: 'size', factor: 1e9, name: 'GB' } },
  { words: 'kib', unit: { kind: 'size', factor: 2 ** 10, name: 'KiB' } },
  { words: 'mib', unit: { kind: 'size', factor: 2 ** 20, name: 'MiB' } },
  { words: 'gib', unit: { kind: 'size', factor: 2 ** 30, name: 'GiB' } },
  { words: 'percent|percentage|pct', unit: { kind: 'percent', factor: 1, name: '%' } },
];

/**
 * The form that most of the values have, or null if none is a number, a duration or a size.
 * @param {string[]} values
 * @returns {ValueForm | null}
 */
export function formOf(values) {
  let best = null;
  let most = 0;
  for (const form of /** @type {ValueForm[]} */ (Object.keys(VALUE_FORMS))) {
    const pattern = new RegExp(`^(?:${VALUE_FORMS[form]})$`);
    const matching = values.filter((value) => pattern.test(value)).length;
    if (matching > most) {
      best = form;
      most = matching;
    }
  }
  return best;
}

/**
 * @param {string} name
 * @param {ValueForm} form LogQL converts durations to seconds, and sizes to bytes
 * @returns {Unit}
 */
export function unitOf(name, form) {
  if (form !== 'number') return form === 'duration' ? SECONDS : BYTES;

  // These are the names of nginx and pino. Other spellings come in any unit.
  if (/^(rt|urt|uct|uht)$/.test(name)) return SECONDS;
  if (name === 'responseTime') return MILLISECONDS;

  const words = wordsOf(name);
  if (words.includes('per')) return PLAIN;
  return NAMED_UNITS.find((named) => new RegExp(`(^|_)(${named.words})$`).test(words.join('_')))?.unit ?? PLAIN;
}

/**
 * The largest scale in which a value is at least 1. Minutes and hours begin at 2.
 * @param {number} value in seconds or bytes
 * @param {Unit} unit
 */
function scaleOf(value, { kind }) {
  const rounded = Math.abs(Number(value.toPrecision(3)));
  const isReached = (/** @type {Scale} */ { size }) => rounded >= (kind === 'time' && size > 1 ? 2 * size : size);
  return SCALES[kind].findLast(isReached) ?? SCALES[kind][0];
}

/**
 * @param {number} value
 * @param {Scale} scale
 * @param {Unit} unit
 */
function inScale(value, { size, name }, { suffix = '' }) {
  const rounded = Number((value / size).toPrecision(3)) || 0;
  const magnitude = Math.abs(rounded);
  const isExtreme = magnitude >= 1e6 || (magnitude > 0 && magnitude < 1e-9);
  const digits = isExtreme ? rounded.toExponential() : rounded.toLocaleString('en', { maximumSignificantDigits: 3 });
  return (name && rounded ? `${digits} ${name}` : digits) + suffix;
}

/**
 * A count exactly, and any other value with three digits.
 * @param {number | null} value
 * @param {Unit} unit
 */
export function formatValue(value, unit) {
  if (value === null) return '–';
  if (unit.kind === 'count') return (unit.isEstimate ? '≈ ' : '') + number(value);
  return inScale(value * unit.factor, scaleOf(value * unit.factor, unit), unit);
}

/**
 * The value of `1.5 s` or `2,000`, or NaN. A bare number is in the unit of the values.
 * @param {string} text
 * @param {Unit} unit
 */
export function parseValue(text, unit) {
  const [, digits, written] = AMOUNT.exec(text.trim().replace(/ ?\/s$/, '')) ?? [];
  if (!digits) return Number.NaN;

  const amount = Number(digits.replaceAll(',', ''));
  if (!written) return Number.isFinite(amount) ? amount : Number.NaN;

  const name = UNIT_SPELLINGS.get(written) ?? written;
  const scale = SCALES[unit.kind].find((one) => one.name.toLowerCase() === name.toLowerCase());
  return scale ? Number(((amount * scale.size) / unit.factor).toPrecision(12)) : Number.NaN;
}

/**
 * A value as `formatValue` writes it, or with all its digits if that would round it.
 * @param {number} value
 * @param {Unit} unit
 */
export function formatExactly(value, unit) {
  const text = formatValue(value, unit);
  return parseValue(text, unit) === value ? text : String(value);
}

/**
 * The round marks of an axis that includes zero and all values, from the lowest up.
 * @param {number} lowest
 * @param {number} highest
 * @param {Unit} unit
 * @returns {{ value: number, text: string }[]}
 */
export function axisMarks(lowest, highest, unit, most = MAX_AXIS_MARKS) {
  const low = Math.min(0, lowest) * unit.factor;
  const high = Math.max(0, highest) * unit.factor || (low ? 0 : unit.factor);
  const scale = scaleOf(Math.max(high, -low), unit);
  const smallest = Math.max((high - low) / (most - 1), unit.kind === 'count' ? 1 : 0) / scale.size;
  const power = 10 ** Math.floor(Math.log10(smallest));

  // Division leaves errors in the last digits, which must not add a mark.
  /** @type {(value: number, gap: number) => number} */
  const gapsTo = (value, gap) => Math.ceil(Number((value / gap).toPrecision(12)));
  const gaps = [1, 2, 5, 10, 20, 50].map((multiple) => multiple * power * scale.size);
  const gap = gaps.find((size) => gapsTo(high, size) + gapsTo(-low, size) < most) ?? gaps[5];
  const below = gapsTo(-low, gap);
  return Array.from({ length: below + gapsTo(high, gap) + 1 }, (_, index) => {
    const value = (index - below) * gap;
    return { value: value / unit.factor, text: value ? inScale(value, scale, unit) : '0' };
  });
}
