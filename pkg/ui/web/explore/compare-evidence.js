// The first lines of a row of the comparison.

import { conditionsTitle } from '../common/comparison.js';
import { SERVICE_NAME } from '../common/logql.js';
import { overlay, present, textOf } from '../common/runs.js';
import { toMs, toTs } from '../common/time.js';
import { fill, h, setText, update } from '../page/dom.js';
import { clock, number } from '../page/format.js';
import { LineView, levelStyle, MAX_SOURCE_LENGTH } from '../page/line-view.js';
import { settings } from '../page/settings.js';
import { failureText, shapeParts } from './compare-rows.js';

/** @import { Api } from '../common/api.js' */
/** @import { Row } from '../common/comparison.js' */
/** @import { Line } from '../common/line.js' */
/** @import { Run } from '../common/runs.js' */
/** @import { Links } from './compare-rows.js' */

const LINES = 5;
const MAX_LINE_LENGTH = 400;

/** @param {Line} line */
const sourceOf = ({ stream: { labels } }) => labels[SERVICE_NAME] ?? labels.app ?? labels.job ?? '';

/**
 * Marks the fields of a row where the text shows them.
 * @param {Run[]} runs
 * @param {Row} row
 */
function marked(runs, row) {
  const text = textOf(runs);
  let result = runs;
  for (const { name, value } of 'conditions' in row ? row.conditions : []) {
    // A label has `_` where the name of its field has any other sign.
    const found = new RegExp(String.raw`(?<!\S)${name.replace(/[\W_]/g, '\\S')}=("[^"]*"|\S*)`).exec(text);
    // A row begins with the values of its request, without their names.
    const shown = found?.[0] ?? value;
    const start = found?.index ?? ` ${text} `.indexOf(` ${value} `);
    if (start >= 0) result = overlay(result, [start, start + shown.length], { found: true });
  }
  return result;
}

/**
 * @param {Line} line
 * @param {Row} row
 */
function lineElement(line, row) {
  const view = new LineView();
  const { runs } = present([line], { layout: settings.layout, maxLines: 1, maxLength: MAX_LINE_LENGTH });
  view.element.className = `line ${levelStyle(line.level)}`;
  setText(view.time, clock(toMs(line.ts), 12));
  view.draw({ level: line.level, source: sourceOf(line), runs: marked(runs, row) });
  return view.element;
}

export class Evidence {
  element = h('section', { class: 'evidence', 'aria-label': 'First lines', hidden: true });
  /** @type {Row | undefined} */
  #row;
  /** @type {WeakMap<Row, Line[]>} */
  #loaded = new WeakMap();
  #isLoading = false;
  #link = h('a', 'offer');

  /**
   * @param {Api} api
   * @param {(row: Row) => { links: Links, isHere: boolean }} placeOf
   */
  constructor(api, placeOf) {
    this.api = api;
    this.placeOf = placeOf;
  }

  /**
   * One request runs at a time, so rows that are passed over meanwhile cost nothing.
   * @param {Row} row
   */
  async show(row) {
    this.#row = row;
    if (this.#isLoading) return;

    this.#isLoading = true;
    const { links, isHere } = this.placeOf(row);
    const body = await this.#load(row, links).catch((error) => h('p', 'why', failureText(error, 'list lines')));
    this.#isLoading = false;
    if (this.#row !== row) return void this.show(this.#row);

    const subject = 'shape' in row ? shapeParts(row) : [conditionsTitle(row)];
    const title = `The first lines ${isHere ? 'here' : 'in the baseline'} ${'shape' in row ? 'like' : 'with'} `;
    const all = isHere ? `Show all ${number(row.lines)}` : 'Show them';
    const header = h('header', '', h('h2', '', title, h('span', 'mono', ...subject)), fill(this.#link, all));
    this.updateLink();
    fill(this.element, header, body).hidden = false;
  }

  updateLink() {
    const row = this.#row;
    if (row && !this.#isLoading) update(this.#link, { href: this.placeOf(row).links.lines(row) });
  }

  /**
   * @param {Row} row
   * @param {Links} links
   */
  async #load(row, { range }) {
    const request = { query: row.query, start: toTs(range.from), end: toTs(range.to), limit: LINES };
    const lines = this.#loaded.get(row) ?? (await this.api.lines({ ...request, direction: 'forward' })).lines;
    this.#loaded.set(row, lines);

    const list = h('ol', 'log', ...lines.map((line) => lineElement(line, row)));
    const width = Math.max(0, ...lines.map((line) => sourceOf(line).length));
    list.style.setProperty('--source', `${Math.min(MAX_SOURCE_LENGTH, width)}ch`);
    return list;
  }
}
