// A chart as CSV. Numbers have all their digits, in the unit that their heading names.

import { csvCell } from '../common/csv.js';
import { sum } from '../common/steps.js';
import { highest } from './plot.js';

/** @import { Plot } from './plot.js' */

/**
 * Only text is guarded, since a negative number begins like a formula.
 * @param {(string | number | null)[][]} rows
 */
const csvOf = (rows) =>
  rows.map((cells) => `${cells.map((cell) => (typeof cell === 'string' ? csvCell(cell) : (cell ?? '')))}\r\n`).join('');

/**
 * @param {string} heading
 * @param {Plot} plot
 */
function withUnit(heading, { unit }) {
  const name = unit.isEstimate ? 'estimated' : unit.name + (unit.suffix ?? '');
  return name ? `${heading} (${name})` : heading;
}

/**
 * One row for each step, and one column for each series.
 * @param {Plot} plot
 */
export function pointsCsv(plot) {
  const series = [...plot.series, ...plot.undrawn];
  const rows = plot.steps.map(({ from, to, isIncomplete }, step) => [
    new Date(from).toISOString(),
    new Date(to).toISOString(),
    ...series.map(({ points }) => points[step]),
    String(!isIncomplete),
  ]);
  return csvOf([['from', 'to', ...series.map(({ name }) => withUnit(name, plot)), 'complete'], ...rows]);
}

/**
 * One row for each series, with its numbers over the whole range.
 * @param {Plot} plot
 */
export function tableCsv(plot) {
  const isComplete = String(plot.steps.every((step) => !step.isIncomplete));
  const headings = {
    count: ['lines'],
    measure: [withUnit('whole range', plot), withUnit('max', plot), 'lines'],
    query: [withUnit('max', plot)],
  };
  const rows = [...plot.series, ...plot.undrawn].map(({ name, points, lines, whole }) => {
    const cells = { count: [whole], measure: [whole, highest(points), sum(lines ?? [])], query: [highest(points)] };
    return [name, ...cells[plot.kind], isComplete];
  });
  return csvOf([[plot.csvHeading ?? plot.heading, ...headings[plot.kind], 'complete'], ...rows]);
}
