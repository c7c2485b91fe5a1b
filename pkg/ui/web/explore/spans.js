// Spans of time: where a warning holds, and the range around a compared span.

/** @import { CompareChoice } from '../page/route.js' */
/** @import { Span } from './plot.js' */

const MAX_PROBES = 40;
/** A warning that holds for this many equal parts of the range is taken to hold for all of it. */
const PARTS_OF_ALL = 4;

/**
 * @param {Span} a
 * @param {Span} b
 */
export const overlaps = (a, b) => a.from < b.to && b.from < a.to;

/**
 * Spans in order, with those that touch as one.
 * @param {Span[]} spans
 */
export function united(spans) {
  /** @type {Span[]} */
  const result = [];
  for (const { from, to } of spans.toSorted((a, b) => a.from - b.from)) {
    const last = result.at(-1);
    if (last && from <= last.to) last.to = Math.max(last.to, to);
    else if (from < to) result.push({ from, to });
  }
  return result;
}

/**
 * Narrows down where lines are missing. Warnings name no times, but a query has none unless it
 * reads the damaged time. A span is cleared only if the warning is found beside it.
 * @param {Span} span one whose query had a warning
 * @param {number} size of a step
 * @param {(span: Span) => Promise<boolean>} warns
 */
export async function locateWarning(span, size, warns) {
  const open = [span];
  /** @type {Span[]} */
  const settled = [];
  let hasClearPart = false;
  for (let probes = 0; probes < MAX_PROBES && (hasClearPart || open.length < PARTS_OF_ALL);) {
    // The edges of what is marked matter more than gaps within it.
    const marked = [...settled, ...open];
    /** @param {Span} part */
    const isEdge = ({ from, to }) =>
      !marked.some((other) => other.to === from) || !marked.some((other) => other.from === to);
    /** @type {number} */
    const place = hasClearPart ? Math.max(0, open.findIndex(isEdge)) : 0;
    const [next] = open.splice(place, 1);
    if (!next) break;

    const middle = Math.round((next.from + next.to) / 2 / size) * size;
    if (middle <= next.from || middle >= next.to) {
      settled.push(next);
      continue;
    }

    const halves = [
      { from: next.from, to: middle },
      { from: middle, to: next.to },
    ];
    const answers = await Promise.all(halves.map(warns));
    probes += halves.length;
    hasClearPart ||= answers.includes(false);
    if (answers.includes(true)) open.push(...halves.filter((_, half) => answers[half]));
    else settled.push(next);
  }
  return united([...settled, ...open]);
}

/**
 * The range, widened if the compared span reaches beyond it, as in a link of yesterday.
 * @param {Span} range
 * @param {CompareChoice} compare
 * @returns {Span}
 */
export function rangeAround(range, { from, to = Math.max(range.to, from + 1) }) {
  if (from >= range.from && to <= range.to) return range;
  if (overlaps(range, { from, to }) && from >= range.from) return { from: range.from, to };

  const margin = Math.max(to - from, (range.to - range.from) / 2);
  return { from: Math.max(0, from - margin), to: Math.max(to, Math.min(range.to, to + margin)) };
}
