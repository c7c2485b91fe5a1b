// The table under a chart: its legend, its ranking, and the values under the cursor.

import { addTerms } from '../common/filter.js';
import { sum } from '../common/steps.js';
import { arrange, fill, h, setText, svg, update } from '../page/dom.js';
import { number, share } from '../page/format.js';
import { currentRoute, hrefOf } from '../page/route.js';
import { curveElements, stretched } from './curves.js';
import { exactTime } from './graph.js';
import { linesHref } from './links.js';
import { highest } from './plot.js';
import { formatValue } from './units.js';

/** @import { Plot, Series } from './plot.js' */

/** @typedef {'bar' | 'at' | 'last' | 'max' | 'whole' | 'share' | 'lines'} Column */

const MAX_NAME_LENGTH = 300;

/**
 * The columns after name and curve, with their styles.
 * @type {Record<Plot['kind'], Partial<Record<Column, string>>>}
 */
const COLUMNS = {
  count: { bar: 'wide', at: 'num at', share: 'num part', lines: 'num final' },
  measure: { at: 'num at', last: 'num wide', max: 'num wide', whole: 'num whole', lines: 'num final' },
  query: { at: 'num at', last: 'num last', max: 'num final' },
};
/** @type {Record<Plot['kind'], Column>} */
const RANKED_BY = { count: 'lines', measure: 'whole', query: 'max' };

/** @param {Plot['kind']} kind */
const columnsOf = (kind) => /** @type {[Column, string][]} */ (Object.entries(COLUMNS[kind]));

class Row {
  #mark = h('span', 'key');
  #name = h('a');
  #note = h('span', 'quiet');
  #spark = svg('svg', { class: 'spark', 'aria-hidden': 'true' });
  #bar = svg('rect', { height: '100%' });
  #lines = h('a');
  #only = h('a', 'offer', 'include');
  #not = h('a', 'offer', 'exclude');
  cells = {
    bar: h('td', '', svg('svg', { class: 'share', 'aria-hidden': 'true' }, this.#bar)),
    at: h('td'),
    last: h('td'),
    max: h('td'),
    whole: h('td'),
    share: h('td'),
    lines: h('td', '', this.#lines),
  };

  /** @param {Plot['kind']} kind */
  constructor(kind) {
    for (const [column, style] of columnsOf(kind)) update(this.cells[column], { class: style });
    this.element = h(
      'tr',
      '',
      h('th', { scope: 'row' }, this.#mark, this.#name, ' ', this.#note),
      h('td', 'wide middle', this.#spark),
      ...columnsOf(kind).map(([column]) => this.cells[column]),
      h('td', 'offers', this.#only, this.#not),
    );
  }

  /**
   * @param {Plot} plot
   * @param {Series} series
   * @param {number} last the newest step that is no longer filling
   */
  draw(plot, series, last) {
    const { name, points, lines, whole, filters } = series;
    const { steps, unit } = plot;
    const href = linesHref(plot, series.terms);
    const shortName = name.slice(0, MAX_NAME_LENGTH);
    update(this.element, { class: series.style });
    setText(this.#mark, series.mark);
    setText(this.#name, shortName);
    update(this.#name, { href, title: shortName });
    setText(this.#note, series.note ?? '');

    const values = points.filter((point) => point !== null);
    const top = Math.max(0, ...values);
    const extent = top - Math.min(0, ...values) || 1;
    const y = (/** @type {number} */ value) => (values.some(Boolean) ? (top - value) / extent : 1);
    const x = (/** @type {number} */ step) => (step + 0.5) / steps.length;
    fill(this.#spark, stretched(...curveElements(points, steps, x, y)));

    const wholes = plot.series.map((one) => one.whole ?? 0);
    update(this.#bar, { width: `${((100 * Math.max(0, whole ?? 0)) / (Math.max(0, ...wholes) || 1)).toFixed(2)}%` });
    setText(this.cells.share, share(whole ?? 0, sum(wholes)));
    setText(this.cells.last, formatValue(points[last] ?? null, unit));
    setText(this.cells.max, formatValue(highest(points), unit));
    setText(this.cells.whole, formatValue(whole, unit));
    setText(this.#lines, number(sum(lines ?? [])));
    update(this.#lines, { href });

    const terms = currentRoute().terms ?? [];
    update(this.#only, { hidden: !filters, href: filters && hrefOf({ terms: addTerms(terms, filters.only) }) });
    update(this.#not, { hidden: !filters, href: filters && hrefOf({ terms: addTerms(terms, filters.not) }) });
  }
}

export class Legend {
  /** @type {Map<string, Row>} */
  #rows = new Map();
  #heading = h('th', { scope: 'col' });
  #at = h('span');
  #head = h('tr');
  #body = h('tbody');
  element = h('table', { class: 'sheet legend', hidden: true }, h('thead', '', this.#head), this.#body);

  /**
   * @param {string} wholeName the heading of the values over the whole range
   * @param {(key: string | null) => void} onPoint
   */
  constructor(wholeName, onPoint) {
    this.wholeName = wholeName;
    this.onPoint = onPoint;
  }

  /** @param {Plot['kind']} kind */
  #drawHead(kind) {
    const titles = {
      at: [h('span', 'wide', 'at '), this.#at],
      last: ['last'],
      max: ['max'],
      whole: [this.wholeName],
      share: ['share'],
      lines: [h('span', 'wide', 'total '), 'lines'],
    };
    const cells = columnsOf(kind).map(([column, style]) => {
      if (column === 'bar') return h('td', style);
      const isRanked = column === RANKED_BY[kind];
      const arrow = isRanked && h('span', { 'aria-hidden': 'true' }, '↓ ');
      return h('th', { scope: 'col', class: style, 'aria-sort': isRanked && 'descending' }, arrow, ...titles[column]);
    });
    const curve = h('th', { scope: 'col', class: 'wide middle' }, 'each on its own scale');
    fill(this.#head, this.#heading, curve, ...cells, h('td', 'offers'));
  }

  /**
   * Rows stay the same elements, so that a live chart takes no focus away.
   * @param {Plot} plot
   * @param {boolean} isLive
   */
  draw(plot, isLive) {
    const { kind, steps, series } = plot;
    if (!this.#head.firstChild) this.#drawHead(kind);
    setText(this.#heading, plot.heading);
    this.element.hidden = false;

    const last = steps.length - (isLive && steps[steps.length - 1].isCut ? 2 : 1);
    const before = this.#rows;
    this.#rows = new Map();
    for (const one of series) {
      const row = before.get(one.key) ?? this.#newRow(kind, one.key);
      row.draw(plot, one, last);
      this.#rows.set(one.key, row);
    }
    arrange(
      this.#body,
      [...this.#rows.values()].map((row) => row.element),
    );
  }

  /**
   * @param {Plot['kind']} kind
   * @param {string} key
   */
  #newRow(kind, key) {
    const row = new Row(kind);
    row.element.addEventListener('mouseenter', () => this.onPoint(key));
    row.element.addEventListener('mouseleave', () => this.onPoint(null));
    return row;
  }

  /**
   * Shows the values under the cursor.
   * @param {Plot} plot
   * @param {number} step -1 without a cursor
   * @param {Series | undefined} pointed
   */
  mark({ kind, steps, series, unit }, step, pointed) {
    const time = steps[step]?.[kind === 'query' ? 'to' : 'from'];
    setText(this.#at, step < 0 ? 'cursor' : exactTime(time, time));
    this.element.classList.toggle('without-cursor', step < 0);
    for (const one of series) {
      const row = this.#rows.get(one.key);
      if (!row) continue;
      row.element.classList.toggle('pointed', one === pointed);
      setText(row.cells.at, formatValue(one.points[step] ?? null, unit));
    }
  }
}
