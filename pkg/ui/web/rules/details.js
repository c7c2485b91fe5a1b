// An opened rule: its alerts with their lines, its definition, and what can be done with it.

import { SECOND } from '../common/time.js';
import { formatValue } from '../explore/units.js';
import { arrange, button, h, icon, setText, update } from '../page/dom.js';
import { counted, moment, number } from '../page/format.js';
import { hrefOf, lastRange } from '../page/route.js';
import { redraw } from '../sessions/parts.js';
import { numberOf } from './backtest.js';
import { confirmDelete, openEdit, openMute } from './changes.js';
import { writeLabels } from './draft.js';
import { Evidence, linesHref, logqlTerms } from './evidence.js';
import { expressionOf, isFloor, lengthName } from './expression.js';

/** @import { Child } from '../page/dom.js' */
/** @import { Alert } from '../page/rule-states.js' */
/** @import { RuleRow } from './row.js' */

const ALERTS_PER_PAGE = 10;
const MAX_ANNOTATION_LENGTH = 6000;
/** The template of an annotation that only repeats the lines. */
const ONLY_LINES = /^\s*\{\{-?\s*\$labels\.__lines?__\s*-?\}\}\s*$/;

/** @param {Alert} alert */
const keyOf = ({ labels }) => JSON.stringify(labels);

/** @param {[name: string, value: Child][]} pairs */
const facts = (pairs) =>
  pairs.flatMap(([name, value]) => (value ? h('div', '', h('dt', '', name), h('dd', '', value)) : []));

class AlertItem {
  #labels = h('code');
  #state = h('span', 'quiet');
  #annotations = h('dl', 'keyed');
  #link = h('a', 'offer', 'Show lines');
  #head = h('p', '', this.#labels, this.#state, this.#link);
  #actions = h('div', 'actions');
  element = h('li');
  /** @type {Evidence | undefined} */
  evidence;

  /**
   * @param {RuleRow} row
   * @param {Alert} alert
   * @param {boolean} isFirst only that one shows its lines
   */
  draw(row, alert, isFirst) {
    const { linesQuery, state, firedAt, activeAt } = alert;
    const labels = Object.entries(alert.labels).filter(([name]) => name !== 'alertname');
    const value = formatValue(numberOf(alert.value), row.spark.meaning.unit);
    setText(this.#labels, writeLabels(Object.fromEntries(labels)));
    setText(this.#state, `${value}, ${state} since ${moment(Date.parse(firedAt ?? activeAt))}`);
    update(this.#link, { href: linesQuery && linesHref(alert), hidden: !linesQuery || isFirst });
    // The row has said it all.
    this.#head.hidden = !labels.length && isFirst;

    if (!isFirst || !linesQuery) this.evidence = undefined;
    else if (this.evidence?.query !== linesQuery) this.evidence = new Evidence(row.list.api, linesQuery);
    const drawAnnotations = () => {
      const isRepeated = (/** @type {string} */ name) =>
        linesQuery && (!isFirst || this.evidence?.hasLines) && ONLY_LINES.test(row.rule.annotations?.[name] ?? '');
      const shown = Object.entries(alert.annotations ?? {}).filter(([name]) => !isRepeated(name));
      const cut = (/** @type {string} */ text) =>
        text.length > MAX_ANNOTATION_LENGTH ? `${text.slice(0, MAX_ANNOTATION_LENGTH)}…` : text.trim();
      redraw(this.#annotations, ...facts(shown.map(([name, text]) => [name, cut(text)])));
    };
    drawAnnotations();
    this.evidence?.refresh(alert, drawAnnotations);

    const { evidence } = this;
    // Below several alerts, its buttons would seem to belong to all of them.
    const hasButtons = evidence && row.rule.alerts?.length !== 1;
    if (hasButtons) arrange(this.#actions, [evidence.all, evidence.different]);
    const parts = [this.#head, this.#annotations, evidence?.element, hasButtons && this.#actions];
    arrange(
      this.element,
      parts.flatMap((part) => part || []),
    );
    return this.element;
  }
}

export class RuleDetails {
  /** @type {Map<string, AlertItem>} */
  #items = new Map();
  #shown = ALERTS_PER_PAGE;
  #alerts = h('ul', { class: 'alerts', 'aria-label': 'Alerts' });
  #more = button('offer', () => {
    this.#shown += 5 * ALERTS_PER_PAGE;
    this.draw();
  });
  #definition = h('dl', 'keyed definition');
  #chart = h('a', 'button edged');
  #mute = button(
    { class: 'button', 'aria-haspopup': 'menu' },
    (anchor) => openMute(this.row.list, anchor, this.row.rule),
    'Mute',
    icon('down'),
  );
  #edit = button('button', () => openEdit(this.row.list, this.row.group, this.row.rule), 'Edit');
  #delete = button('button', () => confirmDelete(this.row.list, this.row.group), 'Delete');
  #footer = h('div', 'actions');
  element = h('div', 'because', this.#alerts, this.#more, this.#footer, this.#definition);

  /** @param {RuleRow} row */
  constructor(row) {
    /** @type {RuleRow} */
    this.row = row;
  }

  draw() {
    const { rule, group, list, spark } = this.row;
    const evidence = this.#drawAlerts();
    this.#drawDefinition();

    const { states, range } = list;
    const terms = logqlTerms(spark.measured);
    const view = spark.isLog ? undefined : 'chart';
    update(this.#chart, { href: hrefOf({ terms, view, ...lastRange(range.since), ...range }) });
    setText(this.#chart, spark.isLog ? 'Lines' : 'Chart');
    setText(this.#mute, rule.mutedUntil ? 'Muted' : 'Mute');
    setText(this.#delete, group.rules.length > 1 ? 'Delete group' : 'Delete');
    arrange(this.#footer, [
      ...(evidence && rule.alerts?.length === 1 ? [evidence.all, evidence.different] : []),
      ...(spark.measured.includes('{') && !(evidence && spark.isLog) ? [this.#chart] : []),
      ...(states.mayMute && rule.type === 'alerting' ? [this.#mute] : []),
      ...(states.writable ? [this.#edit, this.#delete] : []),
    ]);
  }

  /** Draws the alerts, the firing ones first. Each keeps its place, and new ones go by value. */
  #drawAlerts() {
    const { row } = this;
    const old = this.#items;
    const places = new Map([...old.keys()].map((key, place) => [key, place]));
    const sign = isFloor(row.spark.condition) ? 1 : -1;
    const alerts = (row.rule.alerts ?? []).map((alert) => ({ alert, key: keyOf(alert) }));
    alerts.sort(
      (a, b) =>
        Number(b.alert.state === 'firing') - Number(a.alert.state === 'firing') ||
        (places.get(a.key) ?? old.size) - (places.get(b.key) ?? old.size) ||
        sign * (numberOf(a.alert.value) - numberOf(b.alert.value)),
    );

    this.#items = new Map();
    const elements = alerts.slice(0, this.#shown).map(({ alert, key }, place) => {
      const item = old.get(key) ?? new AlertItem();
      this.#items.set(key, item);
      return item.draw(row, alert, place === 0);
    });
    arrange(this.#alerts, elements);
    this.#alerts.hidden = !elements.length;
    this.#more.hidden = alerts.length <= this.#shown;
    setText(this.#more, `Show more of the ${number(alerts.length)} alerts`);
    return this.#items.get(alerts[0]?.key)?.evidence;
  }

  #drawDefinition() {
    const { rule, group, list } = this.row;
    const { lateLines = 0, suggestedQueryOffset = 0, keepFiringFor = 0 } = rule;
    const length = (/** @type {number} */ seconds) => lengthName(Math.ceil(seconds * SECOND));
    const checkedAt = Date.parse(rule.lastEvaluation);
    const checks = [
      `every ${length(group.interval)}`,
      checkedAt > 0 && `last at ${moment(checkedAt)}`,
      group.queryOffset && `query offset ${length(group.queryOffset)}`,
      group.member && `by ${group.member}`,
      group.role && `under the role ${group.role}`,
      keepFiringFor && `keeps firing for ${length(keepFiringFor)}`,
      rule.polled && 'by querying the full window',
    ];
    const offset = Math.ceil(suggestedQueryOffset);
    const remedy =
      offset > (group.queryOffset ?? 0) ? ` With query_offset: ${offset}s, its group would wait for 99 % of them.` : '';
    const exception = list.states.receivers?.includes('Alertmanager') ? '; Alertmanager still gets its alerts' : '';
    const labels = writeLabels(rule.labels);
    const hasAlerts = Boolean(rule.alerts?.length);
    redraw(
      this.#definition,
      ...facts([
        [
          'muted',
          rule.mutedUntil && `until ${moment(Date.parse(rule.mutedUntil))}, for Slack and webhooks${exception}`,
        ],
        ['query', h('code', '', expressionOf(rule).trim())],
        ['labels', !hasAlerts && labels && h('code', '', labels)],
        ...(hasAlerts ? [] : Object.entries(rule.annotations ?? {})),
        ['group', `${group.name}, in ${group.file}`],
        ['evaluated', checks.filter(Boolean).join(', ')],
        ['late', lateLines > 0 && `${counted(lateLines, 'line')} arrived too late for evaluation.${remedy}`],
      ]),
    );
  }
}
