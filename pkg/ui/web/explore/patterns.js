// The messages of a range.

import { h } from '../page/dom.js';

/** @import { Screen } from '../main.js' */

/** @typedef {{ from: number, to: number }} Span */

/**
 * @param {Screen} _context
 * @param {{ query: string, range: Span }} _request
 */
export function patterns(_context, _request) {
  return { element: h('div'), status: h('footer', 'status') };
}
