// What is different in a span of time.

import { h } from '../page/dom.js';

/** @import { Screen } from '../main.js' */

/** @typedef {{ from: number, to: number }} Span */

/**
 * @param {Screen} _context
 * @param {{ query: string, range: Span, baseline: Span, exclude: Span[] }} _request
 */
export function comparison(_context, _request) {
  return { element: h('div'), status: h('footer', 'status') };
}
