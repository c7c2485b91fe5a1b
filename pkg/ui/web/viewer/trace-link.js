// Links to the trace viewer of `server.trace_url`, which the server writes into the document.

import { HOUR } from '../common/time.js';
import { h } from '../page/dom.js';

const TEMPLATE = document.querySelector('meta[name="trace-url"]')?.getAttribute('content') ?? '';
/** A trace viewer that needs a range gets this much around the line. */
const MARGIN = HOUR / 2;

export const hasTraceViewer = /^https?:\/\//i.test(TEMPLATE);

/**
 * Unlike `encodeURIComponent`, this accepts half of a surrogate pair.
 * @param {string} text
 */
const encode = (text) => `${new URLSearchParams({ '': text })}`.slice(1).replaceAll('+', '%20');

/**
 * The link to a trace, or false without a trace or a viewer.
 * @param {string} id
 * @param {number} ms the time of a line of the trace
 */
export function traceLink(id, ms) {
  if (!id || !hasTraceViewer) return false;

  const href = TEMPLATE.replaceAll('{from}', `${ms - MARGIN}`)
    .replaceAll('{to}', `${ms + MARGIN}`)
    .replaceAll('{trace_id}', encode(id));
  return h('a', { class: 'link', href, target: '_blank', rel: 'noopener noreferrer' }, 'Open the trace');
}
