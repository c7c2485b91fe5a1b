// An opened entry: its fields, each with what can be done with it, and its raw text.

import { fieldTerm } from '../common/filter.js';
import { toMs } from '../common/time.js';
import { button, h } from '../page/dom.js';
import { dateTime, duration, zoneName } from '../page/format.js';
import { requestHref } from '../page/line-view.js';
import { chartHref, visit } from '../page/route.js';
import { toggleColumn } from '../page/settings.js';
import { openCountBy } from './reports.js';

/** @import { Details } from '../window/navigation.js' */
/** @import { Viewer } from './viewer.js' */

const MAX_RAW_LENGTH = 16_384;
const MAX_VALUE_LENGTH = 500;
/** A value with several lines is a stack trace, which is read whole. */
const MAX_TRACE_LENGTH = 16_384;

/**
 * @param {string} text
 * @param {number} length
 */
const cut = (text, length) => (text.length > length ? `${text.slice(0, length)}…` : text);

/**
 * @param {Viewer} viewer
 * @param {Details} details
 */
export function entryElement(viewer, { ts, text, fields, delay, id, reference }) {
  // One set of buttons moves to the row in use.
  let [name, value] = ['', ''];
  const offers = h(
    'span',
    'offers',
    button('link', () => viewer.addFilter([fieldTerm(name, [value])]), 'only this'),
    button('link', () => viewer.addFilter([fieldTerm(name, [value], '!=')]), 'not this'),
    button('link', () => openCountBy(viewer, name), 'count by'),
    button('link', () => visit(chartHref(name, value)), 'chart'),
    button('link', () => toggleColumn(name), 'column'),
  );
  const rows = fields.map((field, index) => {
    const maxLength = field[1].includes('\n') ? MAX_TRACE_LENGTH : MAX_VALUE_LENGTH;
    const shown = id && field[1] === id ? h('a', { href: requestHref(id) }, id) : cut(field[1].trimEnd(), maxLength);
    const slot = h('td');
    const row = h('tr', { tabindex: 0 }, h('th', { scope: 'row' }, field[0]), h('td', '', shown), slot);
    const offer = () => {
      [name, value] = field;
      if (offers.parentNode !== slot) slot.append(offers);
    };
    for (const type of ['mouseenter', 'focusin']) row.addEventListener(type, offer);
    if (index === 0) offer();
    return row;
  });
  const arrival = delay === null ? '' : `; arrived ${duration(Math.abs(delay))} ${delay < 0 ? 'earlier' : 'later'}`;
  const time = `${dateTime(toMs(ts)).slice(0, 19)}.${ts.slice(10)}, ${zoneName()}${arrival}`;
  const raw = h(
    'details',
    { open: text.length < 1000 && !text.trimEnd().includes('\n') },
    h('summary', '', 'Raw text'),
    h('pre', '', cut(text, MAX_RAW_LENGTH)),
  );
  const link = button('link', () => viewer.copyLink(ts, reference), 'Copy link');
  const copy = button('link', () => viewer.copy(text, 'the raw text'), 'Copy raw text');
  return h(
    'div',
    'entry',
    h('table', 'fields', h('tbody', '', ...rows)),
    h('div', 'raw', h('p', '', time), raw, h('div', 'offers', copy, link)),
  );
}
