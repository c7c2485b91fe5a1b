// The table of services, or of namespaces, workloads or pods: worst first.

import { RECORD } from '../common/fields.js';
import { ERROR, levelWord } from '../common/levels.js';
import { Line } from '../common/line.js';
import { present, withError } from '../common/runs.js';
import { errorsOf, sum } from '../common/steps.js';
import { fieldTerm, minimumLevel } from '../common/terms.js';
import { toMs } from '../common/time.js';
import { Bars } from '../page/chart.js';
import { arrange, button, closest, fill, h, setText, update } from '../page/dom.js';
import { bytes, moment, number, rate } from '../page/format.js';
import { drawRuns, levelStyle } from '../page/line-view.js';
import { labelTitle, podTreeButton, resourceLabels } from '../page/resources.js';
import { go, hrefOf } from '../page/route.js';

/** @import { Group, Survey } from './survey.js' */

const FIRST_ROWS = 12;
const MAX_ROWS = 40;

class ServiceRow {
  errors = h('a', { title: 'Open its errors' });
  lines = h('td', 'number lines');
  bytes = h('td', 'number optional');
  bars = new Bars();
  time = h('time');
  level = h('b', 'level');
  text = h('span');
  newest = h('td', 'newest', this.time, ' ', this.level, ' ', this.text);

  /**
   * @param {string} label
   * @param {Group} group
   */
  constructor(label, group) {
    const title = group.name || `without ${label}`;
    this.group = group;
    this.term = fieldTerm(label, [group.name]);
    this.box = h('input', { type: 'checkbox', 'aria-label': `Select ${title}` });
    this.link = h('a', { href: hrefOf({ terms: [this.term] }), title: `Follow ${title}`, 'data-cursor': true }, title);
    this.element = h(
      'tr',
      '',
      h('th', { scope: 'row' }, h('div', '', h('label', '', this.box), this.link)),
      h('td', 'number', this.errors),
      this.lines,
      this.bytes,
      h('td', 'curve', this.bars.element),
      this.newest,
    );
  }

  /** Its errors, or all its lines if it has none. */
  get terms() {
    return this.group.errors ? [this.term, minimumLevel(ERROR)] : [this.term];
  }

  /**
   * @param {Group} group
   * @param {number} peak errors of the highest bar of all rows
   */
  draw(group, peak) {
    const { counts, errors, errorRate, lineRate } = group;
    this.group = group;
    setText(this.errors, errors ? rate(errorRate) : '–');
    update(this.errors, { class: errorRate > 0 && 'bad', href: errors > 0 && hrefOf({ terms: this.terms }) });
    setText(this.lines, rate(lineRate));
    // The last step is not over, so it would look like a drop.
    const flow = counts.slice(0, -1).map(sum);
    const top = Math.max(1, ...flow);
    this.bars.frame(counts.length, 20, 19);
    this.bars.stack(counts, [ERROR, 0], 20, -19, peak);
    update(this.bars.line, {
      class: 'flow',
      d: flow.map((n, x) => `${x ? 'L' : 'M'}${x + 0.5} ${(19 - (n / top) * 14).toFixed(1)}`).join(''),
    });
  }

  /** @param {Line} line */
  drawNewest(line) {
    this.newest.className = `newest ${levelStyle(line.level)}`;
    setText(this.time, moment(toMs(line.ts)));
    setText(this.level, levelWord(line.level));
    // The header of a line of text would fill the cell, so the server's reading stands for it.
    const { detected_message: message, detected_error: error = '', status } = line.parsed ?? {};
    const reading = message && !RECORD.test(line.text) && withError(status ? `${message} ${status}` : message, error);
    const shown = reading ? new Line(line.ts, reading, line.stream, line.level, null) : line;
    drawRuns(
      this.text,
      present([shown], { layout: true, maxLines: 1, maxLength: 200 }).runs.map(({ text, style }) => ({ text, style })),
    );
  }
}

export class Services {
  /** @type {ServiceRow[]} */
  #rows = [];
  /** @type {{ survey: Survey, groups: Group[] } | null} */
  #drawn = null;
  #limit = FIRST_ROWS;
  #tabs = h('nav', { class: 'choices', 'aria-label': 'Group by' });
  #name = h('th', { scope: 'col' }, 'service');
  #body = h('tbody');
  #follow = button({ class: 'button edged', hidden: true }, () => this.#open());
  #more = button({ class: 'link', hidden: true }, () => this.#showMore());

  /**
   * @param {string} period
   * @param {() => void} chooseOthers
   */
  constructor(period, chooseOthers) {
    this.chooseOthers = chooseOthers;
    const titles = [
      ['errors/min', 'number'],
      ['lines/s', 'number'],
      ['bytes/s', 'number'],
      [period, 'curve'],
      ['newest error, or line', ''],
    ];
    const head = h(
      'tr',
      '',
      this.#name,
      ...titles.map(([title, style]) => h('th', { scope: 'col', class: style }, title)),
    );
    this.element = h(
      'section',
      { class: 'groups', 'aria-label': 'Services' },
      h('header', '', this.#tabs, this.#follow),
      h('table', 'services', h('thead', '', head), this.#body),
      this.#more,
    );
    this.#body.addEventListener('change', () => this.#drawSelection());
    this.#body.addEventListener('click', (event) => {
      const row = this.#rows.find(({ element }) => element === closest(event, 'tr'));
      if (!row || closest(event, 'label')) return;
      event.preventDefault();
      if (event.ctrlKey || event.metaKey) row.box.click();
      else if (closest(event, 'th') || this.#selected().length) this.#open(row);
      else if (getSelection()?.isCollapsed) go({ terms: row.terms });
    });
  }

  #selected() {
    return this.#rows.filter((row) => row.box.checked);
  }

  #focused() {
    return this.#rows.find((row) => row.element.matches(':focus-within'));
  }

  #drawSelection() {
    this.#follow.hidden = !this.#selected().length;
    setText(this.#follow, `Follow ${this.#selected().length} selected`);
  }

  /**
   * Follows the selected rows together with some more.
   * @param {ServiceRow[]} more
   */
  #open(...more) {
    const rows = [...new Set([...this.#selected(), ...more])];
    go({
      terms: [
        fieldTerm(
          rows[0].term.name,
          rows.map((row) => row.group.name),
        ),
      ],
    });
  }

  #showMore() {
    if (this.#limit === MAX_ROWS || !this.#drawn) return this.chooseOthers();
    this.#limit = MAX_ROWS;
    // The next refresh reports a failure.
    this.draw(this.#drawn.survey, this.#drawn.groups).catch(() => {});
  }

  /** @param {number} step */
  move(step) {
    const row = this.#focused();
    this.#rows[row ? this.#rows.indexOf(row) + step : 0]?.link.focus();
  }

  select() {
    const row = this.#focused() ?? this.#rows[0];
    row?.link.focus();
    row?.box.click();
  }

  /** Follows the selection or the focused row. Without either, opens the errors of the worst. */
  enter() {
    const row = this.#focused();
    if (this.#selected().length) this.#open();
    else if (row) this.#open(row);
    else if (this.#rows.length) go({ terms: this.#rows[0].terms });
  }

  /** @param {Survey} survey */
  drawTabs(survey) {
    const { label, schema } = survey;
    const labels = resourceLabels(schema);
    const tree = podTreeButton(survey.api, survey.range, schema);
    if (this.#tabs.children.length !== labels.length + (tree ? 1 : 0)) {
      fill(
        this.#tabs,
        ...labels.map((by) =>
          h(
            'a',
            { class: 'button', href: hrefOf({ by }), 'aria-current': by === label && 'true' },
            by === 'app' && labels.includes('pod') ? 'workloads' : `${labelTitle(by)}s`,
          ),
        ),
        tree,
      );
    }
  }

  /**
   * @param {Survey} survey
   * @param {Group[]} groups
   */
  async draw(survey, groups) {
    const { label } = survey;
    this.#drawn = { survey, groups };
    this.drawTabs(survey);
    setText(this.#name, labelTitle(label));

    const known = new Map(this.#rows.map((row) => [row.group.name, row]));
    // Rows do not change places under the pointer or the cursor.
    const isHeld = this.#body.matches(':hover, :focus-within');
    const order = [...known.keys()].reverse();
    // Nor do they for a small difference.
    const weight = (/** @type {Group} */ { name, errorRate }) =>
      isHeld ? order.indexOf(name) : errorRate * (1 + 1 / (order.length - order.indexOf(name)));
    const ordered = [...groups].sort((a, b) => weight(b) - weight(a));
    const shown = ordered.filter((group, index) => index < this.#limit || known.get(group.name)?.box.checked);
    const peak = Math.max(1, ...shown.flatMap((group) => group.counts.map(errorsOf)));
    this.#rows = shown.map((group) => {
      const row = known.get(group.name) ?? new ServiceRow(label, group);
      row.draw(group, peak);
      return row;
    });
    arrange(
      this.#body,
      this.#rows.map((row) => row.element),
    );
    this.element.style.setProperty(
      '--name',
      `${Math.min(38, Math.max(8, ...this.#rows.map((row) => Math.ceil(row.link.text.length * 1.15))))}ch`,
    );
    this.#drawSelection();
    const others = groups.filter((group) => !shown.includes(group));
    const failing = others.filter((group) => group.errors).length;
    this.#more.hidden = !others.length;
    setText(this.#more, `${number(others.length)} more, ${failing ? number(failing) : 'none'} with errors`);

    await Promise.all([this.#drawBytes(survey), this.#drawNewest(survey)]);
  }

  /** @param {Survey} survey */
  async #drawBytes(survey) {
    const byteRates = await survey.byteRates().catch(() => new Map());
    for (const row of this.#rows) {
      setText(row.bytes, byteRates.has(row.group.name) ? bytes(byteRates.get(row.group.name)) : '–');
    }
  }

  /** @param {Survey} survey */
  async #drawNewest(survey) {
    for (const row of this.#rows) {
      for (const line of await survey.newest(row.terms, 1, row.group.errors > 0)) row.drawNewest(line);
    }
  }
}
