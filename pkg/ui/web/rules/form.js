// The dialog "Alert on this", which also edits the rules that it has made.

import { Api } from '../common/api.js';
import { masked } from '../common/stages.js';
import { DAY, MINUTE, now, SECOND } from '../common/time.js';
import { formatExactly, parseValue } from '../explore/units.js';
import { copyText } from '../page/clipboard.js';
import { openDialog } from '../page/dialog.js';
import { button, fill, form, h, setText, textInput, update } from '../page/dom.js';
import { parseLength } from '../page/format.js';
import { rulesHref, visit } from '../page/route.js';
import { loadStates } from '../page/rule-states.js';
import { redraw } from '../sessions/parts.js';
import { loadHistory, proposedLimit } from './backtest.js';
import { BacktestView } from './backtest-view.js';
import { reasonOf, saveGroup } from './client.js';
import {
  annotationsFor,
  expressionFor,
  fileYaml,
  groupNameOf,
  groupYaml,
  intervalFor,
  LINE_ALERT_LENGTH,
  MAX_NAME_LENGTH,
  MIN_WINDOW,
  measuredBy,
  NAMESPACE,
  parseLabels,
  proposedName,
  receiversFor,
  templateText,
  writeLabels,
} from './draft.js';
import { COMPARISONS, isFloor, lengthName } from './expression.js';
import { receiversHelp } from './receivers.js';
import { expectationOf } from './zeros.js';

/** @import { Labels } from '../common/line.js' */
/** @import { Child } from '../page/dom.js' */
/** @import { States } from '../page/rule-states.js' */
/** @import { History } from './backtest.js' */
/** @import { Choice, Draft } from './draft.js' */
/** @import { Comparison } from './expression.js' */
/** @import { Subject } from './subject.js' */

/**
 * A rule that exists, with the YAML of its group.
 * @typedef {{ draft: Draft, seen: string, onSaved: () => unknown, editYaml: () => unknown }} Edited
 */
/** @typedef {{ text: string, input: HTMLElement }} Fault */
/** @typedef {{ key: string, api: Api, history?: History, failure?: string }} Loading */

const ANY_LINE = 'any';
const TYPING_PAUSE = 300;
const MAX_LENGTH = 30 * DAY;

/**
 * @param {string} name
 * @param {Child[]} children
 */
const row = (name, ...children) => h('div', 'field', h('span', '', name), h('div', '', ...children));

/**
 * @param {string} label
 * @param {string} value
 */
const amountInput = (label, value) => textInput({ class: 'input amount', 'aria-label': label, value });

/** @param {string} text */
const lengthOf = (text) => (/^\s*0?\s*$/.test(text) ? 0 : parseLength(text.trim().toLowerCase()));

/** @param {Labels} labels */
const asTemplates = (labels) =>
  Object.fromEntries(Object.entries(labels).map(([name, value]) => [name, templateText(value)]));

class RuleForm {
  #op = h('select', { class: 'input', 'aria-label': 'Comparison' });
  #limit = amountInput('Threshold', '');
  #window = amountInput('Window', '');
  #pendingFor = amountInput('Duration', '0');
  #isSplit = h('input', { type: 'checkbox' });
  #name = textInput({ class: 'input', maxlength: MAX_NAME_LENGTH });
  #labels = textInput({ class: 'input', placeholder: 'optional: severity=page' });
  #amounts = h('span', 'amounts');
  #caveat = h('p', 'hint');
  #receivers = h('div', 'told', h('p', 'hint', '…'));
  #yaml = h('pre', { tabindex: 0, role: 'group', 'aria-label': 'Rule file' });
  #yamlNote = h('p', 'hint');
  #file = h('details');
  #why = h('p', { class: 'why', role: 'alert' });
  #hint = h('p', { role: 'status' });
  #action = h('button', 'button main');
  #backtest = new BacktestView({
    setLimit: (limit) => this.#setLimit(limit),
    setSpan: (span) => {
      this.#span = span;
      this.#limit.focus();
      this.#draw();
    },
  });
  #span = DAY;
  /** @type {States | undefined} */
  #states;
  /** @type {Loading | undefined} */
  #loading;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;
  /** A query with too many series for one answer. Only those beyond the limit are asked for. */
  #crowded = '';
  /** The result of the last copy. It shows while the form still gives that rule file. */
  #copied = { yaml: '', text: '' };
  #isNamed = false;
  #isLimited = false;
  #isSaving = false;

  /**
   * @param {Api} api
   * @param {Subject} subject
   * @param {Edited} [edited]
   */
  constructor(api, subject, edited) {
    this.api = api;
    this.subject = subject;
    this.edited = edited;
    this.#fillIn();

    const { title, scope, by, window } = subject;
    const within = window === undefined && h('span', '', 'in ', this.#window);
    fill(this.#amounts, this.#limit, within, h('span', '', 'for ', this.#pendingFor));
    const copy = button('button edged', () => this.#copy(), 'Copy YAML');
    fill(this.#file, h('summary', '', 'As a rule file'), this.#yaml, this.#yamlNote, copy);
    const element = form(
      () => this.#submit(),
      row(
        'When',
        h('p', '', title && h('b', '', title), title ? h('span', 'quiet', ` in ${scope}`) : h('code', '', scope)),
      ),
      row('Is', this.#op, this.#amounts, by && h('label', 'tick', this.#isSplit, `for any ${by.title}`), this.#caveat),
      h('label', 'field', h('span', '', 'Name'), this.#name),
      h('label', 'field', h('span', '', 'Labels'), this.#labels),
      row('Notifies', this.#receivers),
      this.#backtest.element,
      edited ? button('offer', edited.editYaml, 'Edit as YAML') : this.#file,
      this.#why,
      h('footer', '', this.#hint, this.#action),
    );
    element.addEventListener('input', ({ target }) => {
      this.#isNamed ||= target === this.#name;
      this.#isLimited ||= target === this.#limit;
      setText(this.#why, '');
      this.#draw();
    });

    this.dialog = openDialog(edited ? 'Edit the alert' : 'Alert on this', 'broad alerting', element);
    this.dialog.addEventListener('close', () => this.#stopLoading());
    this.#limit.select();
    this.#limit.focus();
    this.#draw();
    this.#loadStates();
  }

  #fillIn() {
    const { subject, edited } = this;
    const { condition, unit } = subject;
    const options = Object.entries(COMPARISONS).map(([value, { title }]) => h('option', { value }, title));
    fill(this.#op, ...options, subject.log && h('option', { value: ANY_LINE }, 'any matching line'));
    this.#op.value = condition?.op ?? '>';
    this.#limit.value = condition ? formatExactly(condition.limit, unit) : '';
    this.#isLimited = condition !== undefined;
    this.#window.value = lengthName(subject.proposedWindow ?? MINUTE);
    this.#isSplit.checked = subject.by?.isDefault ?? false;
    // A measure such as a percentile jumps with single lines.
    const pendingFor = edited?.draft.pendingFor ?? (subject.countsLines ? 0 : 2 * MINUTE);
    this.#pendingFor.value = lengthName(pendingFor);
    if (!edited) return;

    this.#isNamed = true;
    this.#name.value = edited.draft.name;
    this.#labels.value = writeLabels(edited.draft.labels);
  }

  async #loadStates() {
    // The filter keeps the answer small, since the dialog needs no rules.
    this.#states = await loadStates(this.api, `?file=${NAMESPACE}&type=record`).catch((error) => {
      if (error.status === 404) return { groups: [] };
      fill(this.#receivers, h('p', 'hint', `The receivers could not be loaded. ${reasonOf(error)}`));
      return undefined;
    });
    if (!this.#isWritable) this.#file.open = true;
    this.#draw();
  }

  /** A rule is offered while that is unknown, and the server then says why it refuses one. */
  get #isWritable() {
    return this.#states === undefined || this.#states.writable === true;
  }

  /**
   * The choice without its name. A limit that cannot be read is NaN.
   * @returns {Choice}
   */
  get #choice() {
    if (this.#op.value === ANY_LINE) return { window: intervalFor(0), pendingFor: 0, isSplit: false };
    return {
      condition: {
        op: /** @type {Comparison} */ (this.#op.value),
        limit: parseValue(this.#limit.value, this.subject.unit),
      },
      window: this.subject.window ?? lengthOf(this.#window.value),
      pendingFor: lengthOf(this.#pendingFor.value),
      isSplit: this.#isSplit.checked,
    };
  }

  /**
   * @param {Choice} choice
   * @returns {Fault | undefined}
   */
  #faultOf({ condition, window, pendingFor }) {
    if (this.subject.window === undefined && !(window >= MIN_WINDOW && window <= MAX_LENGTH)) {
      return { text: 'Enter the window after “in” as 30 s, 5 min or 1 h, from 10 s to 30 d.', input: this.#window };
    }
    if (!(pendingFor <= MAX_LENGTH)) {
      return { text: 'Enter the duration after “for” as 0, 2 min or 1 h, up to 30 d.', input: this.#pendingFor };
    }
    if (!Number.isNaN(condition?.limit)) return undefined;

    /** @type {Record<string, string>} */
    const examples = { time: '1.5 s or 200 ms', size: '500 KB', percent: '90 %' };
    return {
      text: `Enter the threshold as a number, such as ${examples[this.subject.unit.kind] ?? 5}.`,
      input: this.#limit,
    };
  }

  /**
   * The rule, or what is wrong with the form.
   * @returns {Draft | Fault}
   */
  #read() {
    const { subject, edited } = this;
    const choice = this.#choice;
    const fault = this.#faultOf(choice);
    if (fault) return fault;

    const name = this.#name.value.trim();
    if (!name) return { text: 'Give the alert a name.', input: this.#name };

    const labels = parseLabels(this.#labels.value);
    if (!labels) return { text: 'Enter labels as team=shop severity="very high".', input: this.#labels };

    const chosen = {
      name,
      expr: expressionFor(subject, choice),
      pendingFor: choice.pendingFor,
      labels: asTemplates(labels),
    };
    if (edited) return { ...edited.draft, ...chosen };
    const annotations = annotationsFor(subject, choice);
    return { ...chosen, group: groupNameOf(name), interval: intervalFor(choice.window), keepFiringFor: 0, annotations };
  }

  /** @param {number} limit */
  #setLimit(limit) {
    this.#limit.value = formatExactly(limit, this.subject.unit);
    this.#isLimited = true;
    this.#limit.focus();
    this.#draw();
  }

  #draw() {
    const { subject, edited } = this;
    const choice = this.#choice;
    if (!this.#isNamed) this.#name.value = proposedName(subject, choice);
    this.#amounts.hidden = !choice.condition;
    if (this.#isSplit.parentElement) this.#isSplit.parentElement.hidden = !choice.condition;
    this.#test(choice);
    setText(this.#caveat, this.#caveatOf(this.#choice));

    const draft = this.#read();
    const isValid = 'expr' in draft;
    const needsDetect = isValid && /\|\s*detect\b/.test(masked(draft.expr));
    const yaml = isValid ? fileYaml(draft) : draft.text;
    setText(this.#yaml, yaml);
    setText(this.#yamlNote, needsDetect ? 'Loki does not have the stage “detect”, which these filters need.' : '');
    setText(this.#action, edited ? 'Save' : this.#isWritable ? 'Create alert' : 'Copy YAML');
    update(this.#file.lastElementChild ?? this.#file, { hidden: !this.#isWritable });
    setText(this.#hint, yaml === this.#copied.yaml ? this.#copied.text : this.#refusal);
    if (this.#states) this.#drawReceivers(this.#states);
  }

  /** Why the rule cannot be saved from here, or nothing. */
  get #refusal() {
    if (this.#isWritable) return '';

    const hasRuler = this.#states?.writable !== undefined;
    return hasRuler
      ? 'This server reads rules from files, or your role lacks the “rules” permission. Put the YAML into a rule file.'
      : 'This server does not accept rules from the web UI. Put the YAML into a rule file.';
  }

  /** @param {Choice} choice */
  #caveatOf(choice) {
    const { unit, by } = this.subject;
    const { condition } = choice;
    if (!condition || this.#faultOf(choice)) return '';

    const isBare = unit.name !== '' && condition.limit !== 0 && /\d\s*$/.test(this.#limit.value);
    const isLowCount = isFloor(condition) && this.subject.countsLines;
    const expected = isLowCount && expectationOf(this.subject.measured(choice.window, choice.isSplit));
    const lacksZero = isFloor(condition) && !expected && !/\bvector\b/.test(masked(measuredBy(this.subject, choice)));
    return [
      isBare && `The threshold is in ${unit.name}.`,
      expected &&
        `A ${by?.title ?? 'series'} counts as 0 for ${lengthName(expected.span)} after its last line${expected.isOfPods ? ', unless its workload has a new pod' : ''}.`,
      lacksZero &&
        `If there are no lines${choice.isSplit ? ` for a ${by?.title}` : ''}, the query returns no data and no alert fires.`,
    ]
      .filter(Boolean)
      .join(' ');
  }

  /** @param {States} states */
  #drawReceivers(states) {
    const labels = parseLabels(this.#labels.value) ?? {};
    const { told, others } = receiversFor(states, { ...labels, alertname: this.#name.value.trim() });
    const offers = others.map(({ name, needed }) => {
      const add = () => {
        this.#labels.value = writeLabels({ ...parseLabels(this.#labels.value), ...needed });
        this.#labels.focus();
        this.#draw();
      };
      return button('offer', add, `Notify ${name}: ${writeLabels(needed)}`);
    });
    if (told.length) {
      const isSure = states.receiverLabels !== undefined || `${told}` === 'Alertmanager';
      const proviso = !isSure && h('span', 'quiet', ', unless a receiver’s “match” requires other labels');
      return redraw(this.#receivers, h('p', '', told.join(', '), proviso), ...offers);
    }

    const reason = others.length ? 'No receiver matches these labels' : 'The server has no receiver';
    const warning = h('p', 'warnings', h('b', '', 'Nobody.'), ` ${reason}, so the alert shows only in the web UI.`);
    const help =
      !others.length && h('details', '', h('summary', '', 'Send alerts to Slack or a webhook'), ...receiversHelp());
    redraw(this.#receivers, warning, ...offers, help);
  }

  /**
   * Draws the backtest. Only another query is loaded; other changes use the values that are there.
   * @param {Choice} choice
   */
  #test(choice) {
    const { subject, edited } = this;
    const fault = this.#faultOf(choice);
    const measured = fault?.input === this.#window ? '' : measuredBy(subject, choice);
    const isOnlyBeyond = measured === this.#crowded;
    if (!measured || (fault && isOnlyBeyond)) return this.#backtest.say(fault?.text);

    const step = edited?.draft.interval ?? intervalFor(choice.window);
    const query = isOnlyBeyond ? expressionFor(subject, choice) : measured;
    const { history, failure } = this.#load(query, step, subject.countsLines && !isFloor(choice.condition));
    if (failure) {
      const again = button('offer', () => this.#retry(), 'Try again');
      return this.#backtest.say(h('b', '', 'The rule could not be tested.'), ` ${failure} `, again);
    }
    if (!history) return this.#backtest.sayTesting(this.#span);
    if (choice.condition && !this.#isLimited && !isOnlyBeyond) this.#propose(history, isFloor(choice.condition));

    const { condition, pendingFor, window } = this.#choice;
    const remaining = this.#faultOf(this.#choice);
    if (remaining) return this.#backtest.say(remaining.text);

    const policy = condition
      ? { condition, pendingFor, keepFiringFor: edited?.draft.keepFiringFor ?? 0 }
      : { condition: { op: /** @type {const} */ ('>'), limit: 0 }, pendingFor, keepFiringFor: LINE_ALERT_LENGTH };
    const { unit, countsLines } = subject;
    const span = this.#span;
    this.#backtest.draw({
      history,
      span,
      policy,
      measured,
      window,
      unit,
      countsLines,
      isPerStream: !condition,
      isOnlyBeyond,
    });
  }

  /**
   * Fills in a limit, which typing replaces.
   * @param {History} history
   * @param {boolean} isLow
   */
  #propose(history, isLow) {
    const { unit, countsLines } = this.subject;
    const limit = proposedLimit(history, isLow) ?? (countsLines ? Number(isLow) : undefined);
    const text = limit === undefined ? '' : formatExactly(unit.kind === 'count' ? Math.ceil(limit) : limit, unit);
    if (text === this.#limit.value) return;

    this.#limit.value = text;
    if (this.#limit === document.activeElement) this.#limit.select();
  }

  /**
   * The state of a query's history. Another query cancels the last, and waits for more typing.
   * @param {string} query
   * @param {number} step
   * @param {boolean} hasComingTurn true if further lines cannot take back a value beyond the limit
   */
  #load(query, step, hasComingTurn) {
    const key = JSON.stringify([query, step, hasComingTurn, this.#span]);
    if (this.#loading?.key === key) return this.#loading;

    const delay = this.#loading ? TYPING_PAUSE : 0;
    const { page, tenant, onAccess } = this.api;
    /** @type {Loading} */
    const loading = { key, api: new Api(page, tenant, onAccess) };
    const run = async () => {
      const to = now() - SECOND;
      try {
        loading.history = await loadHistory(loading.api, query, { from: to - this.#span, to, step, hasComingTurn });
      } catch (error) {
        loading.failure = reasonOf(error);
        const isMeasured = query === measuredBy(this.subject, this.#choice);
        if (isMeasured && loading.failure.includes('maximum number of series')) this.#crowded = query;
      }
      if (!loading.api.closed) this.#draw();
    };
    this.#stopLoading();
    this.#loading = loading;
    this.#timer = setTimeout(run, delay);
    return loading;
  }

  #retry() {
    this.#loading = undefined;
    this.#op.focus();
    this.#draw();
  }

  #stopLoading() {
    clearTimeout(this.#timer);
    this.#loading?.api.close();
  }

  /** The rule, or null after its fault has been shown. */
  #validDraft() {
    const draft = this.#read();
    if ('expr' in draft) return draft;

    setText(this.#why, draft.text);
    draft.input.focus();
    return null;
  }

  async #copy() {
    const draft = this.#validDraft();
    if (!draft) return;

    const yaml = fileYaml(draft);
    const isCopied = await copyText(yaml);
    this.#copied = { yaml, text: isCopied ? 'Copied the rule file.' : 'The browser blocked clipboard access.' };
    this.#draw();
  }

  async #submit() {
    const { api, edited } = this;
    if (!this.#isWritable) return this.#copy();

    const draft = this.#validDraft();
    if (!draft || this.#isSaving) return;

    this.#isSaving = true;
    try {
      await saveGroup(
        api,
        { namespace: NAMESPACE, group: draft.group },
        { seen: edited?.seen ?? null, yaml: groupYaml(draft) },
      );
      this.dialog.close();
      if (edited) edited.onSaved();
      else visit(rulesHref(draft.name), `Created “${draft.name}”.`);
    } catch (error) {
      setText(this.#why, reasonOf(error));
    }
    this.#isSaving = false;
  }
}

/**
 * @param {Api} api
 * @param {Subject} subject
 * @param {Edited} [edited]
 */
export function openRuleForm(api, subject, edited) {
  new RuleForm(api, subject, edited);
}
