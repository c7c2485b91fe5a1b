// The addresses to which the numbers of a chart lead.

import { hrefOf } from '../page/route.js';

/** @import { Term } from '../common/filter.js' */
/** @import { Plot } from './plot.js' */

/** @param {Plot} plot */
export const spanOfPlot = ({ steps }) => ({ from: steps[0].from, to: steps[steps.length - 1].to });

/**
 * The address of the lines behind some steps, or undefined if the chart reads no lines.
 * @param {Plot} plot
 * @param {Term[]} terms
 * @param {number} [step] all if absent
 */
export function linesHref({ steps, linesOf, searched }, terms, step) {
  const span = linesOf?.(steps[step ?? 0], steps[step ?? steps.length - 1]);
  return span && hrefOf({ view: undefined, terms, searched, ...span });
}
