// Dialogs that summarize the lines.

import { countQuery, failureOf } from '../common/api.js';
import { LEVEL_TITLES } from '../common/levels.js';
import { toLogql } from '../common/logql.js';
import { loadSchema, NO_REQUESTS } from '../common/schema.js';
import { sum } from '../common/steps.js';
import { fieldTerm } from '../common/terms.js';
import { toTs } from '../common/time.js';
import { levelTotals } from '../page/chart.js';
import { openDialog } from '../page/dialog.js';
import { button, fill, h } from '../page/dom.js';
import { counted, moment, number, rangeName, share } from '../page/format.js';

/** @import { Term } from '../common/filter.js' */
/** @import { Labels } from '../common/line.js' */
/** @import { Viewer } from './viewer.js' */

const TOP_VALUES = 30;
const MAX_TABLE_ROWS = 31;

/**
 * A list of counts, each with the filters that keep and hide its lines.
 * @param {Viewer} viewer
 * @param {number} total
 * @param {{ lines: number, text: string, term: (not: boolean) => Term }[]} items
 */
function ranking(viewer, total, items) {
  return h(
    'ol',
    'ranking',
    ...items.map(({ lines, text, term }) =>
      h(
        'li',
        '',
        h('b', '', number(lines)),
        h('span', 'hint', share(lines, total)),
        h('code', '', text.slice(0, 300)),
        button({ class: 'link', 'data-stop': true }, () => viewer.addFilter([term(false)]), 'only'),
        button('link', () => viewer.addFilter([term(true)]), 'hide'),
      ),
    ),
  );
}

/**
 * Counts the lines of the whole range by the values of a field.
 * @param {Viewer} viewer
 * @param {string} name
 */
export async function openCountBy(viewer, name) {
  const { api } = viewer.screen;
  const body = h('div', '', h('p', 'hint', 'Counting …'));
  openDialog(`Lines by ${name}`, 'broad', body);
  const terms = [...viewer.terms, fieldTerm(name, [''], '!=')];
  const { from, to } = viewer.fixedRange();
  try {
    const schema = await loadSchema(api, toTs(from), toTs(to), terms, viewer.screen.route.searched);
    const query = toLogql(terms, schema);
    const [total, top] = await Promise.all([
      api.count(query, toTs(from), toTs(to)),
      api.json('query', {
        query: `topk(${TOP_VALUES}, ${countQuery(query, [name], `${to - from}ms`)})`,
        time: toTs(to),
      }),
    ]);
    /** @type {{ metric: Labels, value: [number, string] }[]} */
    const series = top.data.result;
    const items = series.map(({ metric, value }) => ({
      lines: Number(value[1]),
      text: metric[name],
      term: (/** @type {boolean} */ not) => fieldTerm(name, [metric[name]], not ? '!=' : '='),
    }));
    const others = total - sum(items.map((item) => item.lines));
    fill(
      body,
      h('p', 'hint', `${rangeName(viewer.range)}: ${counted(total, 'line')} with this field`),
      schema.accessLines === 'unread' && h('p', 'why', `Lines may be missing: ${NO_REQUESTS}.`),
      ranking(
        viewer,
        total,
        items.sort((a, b) => b.lines - a.lines),
      ),
      items.length === TOP_VALUES && others > 0 && h('p', 'hint', `${counted(others, 'line')} with other values`),
    );
  } catch (error) {
    fill(body, h('p', 'why', `Server response: ${failureOf(error).text}`));
  }
}

/**
 * The histogram for screen readers.
 * @param {Viewer} viewer
 */
export function openChartTable({ status }) {
  if (!status?.chart) return;
  const { start, size, counts } = status.chart;
  const width = Math.ceil(counts.length / MAX_TABLE_ROWS);
  const rows = [];
  for (let step = 0; step < counts.length; step += width) {
    const cells = levelTotals(counts.slice(step, step + width)).map((count) => h('td', '', number(count)));
    rows.push(h('tr', '', h('th', { scope: 'row' }, moment(start + step * size)), ...cells));
  }
  const head = h('tr', '', ...['from', ...LEVEL_TITLES].map((name) => h('th', { scope: 'col' }, name)));
  openDialog('Lines by time and level', 'broad', h('table', 'figures', h('thead', '', head), h('tbody', '', ...rows)));
}

/**
 * A plain list that holds still, for screen readers.
 * @param {Viewer} viewer
 */
export async function openReader(viewer) {
  const lines = await viewer.call('newestLines', 100);
  openDialog(
    `The newest ${counted(lines.length, 'line')}`,
    'wide',
    h('ol', 'plain', ...lines.map((line) => h('li', '', line))),
  );
}
