// The screen Alerts: the rules with their states, the worst first.
//
// Invariants:
// * While the server does not answer, no rule is shown as quiet.
// * Only the first rules have elements, so that thousands cost what a hundred do.

import { ApiError, failureOf } from '../common/api.js';
import { ERROR } from '../common/levels.js';
import { startOf } from '../common/range.js';
import { minimumLevel } from '../common/terms.js';
import { HOUR, now, SECOND } from '../common/time.js';
import { ExploreStatus, failedState } from '../explore/status.js';
import { access, accessEvents } from '../page/access.js';
import { bindKeys, withCommonCommands } from '../page/commands.js';
import { arrange, button, h, icon, moveFocus, setText, textInput } from '../page/dom.js';
import { counted, moment, number, rangeName } from '../page/format.js';
import { hrefOf, lastRange, visit } from '../page/route.js';
import { loadStates, verdictOf } from '../page/rule-states.js';
import { serverFlags } from '../page/server-flags.js';
import { settingsEvents } from '../page/settings.js';
import { redraw, repeat, tools } from '../sessions/parts.js';
import { expressionOf } from './expression.js';
import { openReceivers } from './receivers.js';
import { RuleRow } from './row.js';
import { Sparks } from './sparks.js';

/** @import { Screen } from '../main.js' */
/** @import { Child } from '../page/dom.js' */
/** @import { States, Verdict } from '../page/rule-states.js' */
/** @import { Entry } from './row.js' */

const INTERVAL = 5 * SECOND;
/** The states of 1,000 rules have a megabyte, so they are loaded every 15 seconds. */
const INTERVAL_PER_RULE = 15;
/** A change is in force within moments, so the list looks more often after one. */
const AFTER_CHANGE = { interval: SECOND, length: 10 * SECOND };
const RULES_PER_PAGE = 100;
const MAX_PROBLEMS = 20;
/** @type {Verdict[]} */
const ORDER = ['firing', 'pending', 'failing', 'unknown', 'calm'];

/**
 * All rules, the worst first. A rule keeps its key while its name and expression stay.
 * @param {States} states
 * @param {boolean} isStale
 * @returns {Entry[]}
 */
function entriesOf({ groups }, isStale) {
  /** @type {Map<string, number>} */
  const repeats = new Map();
  const entries = groups.flatMap((group) =>
    group.rules.map((rule) => {
      const identity = JSON.stringify([group.file, group.name, rule.type, rule.name, expressionOf(rule)]);
      const repeat = repeats.get(identity) ?? 0;
      repeats.set(identity, repeat + 1);

      const verdict = verdictOf(rule, group);
      return { key: identity + repeat, group, rule, verdict: isStale && verdict === 'calm' ? 'unknown' : verdict };
    }),
  );
  const rankOf = (/** @type {Entry} */ { verdict, rule }) =>
    2 * ORDER.indexOf(verdict) + Number(rule.type !== 'alerting');
  return entries.sort((a, b) => rankOf(a) - rankOf(b));
}

/**
 * True if a rule has all words in its name, group, query, labels or state.
 * @param {Entry} entry
 * @param {string[]} words in lower case
 */
function matches({ rule, group, verdict }, words) {
  const labels = Object.entries(rule.labels).map(([name, value]) => `${name}=${value}`);
  const state = `${verdict === 'calm' ? 'ok' : verdict} ${rule.mutedUntil ? 'muted' : ''}`;
  const text = [rule.name, group.name, group.file, expressionOf(rule), ...labels, state].join('\n').toLowerCase();
  return words.every((word) => text.includes(word));
}

/** @param {Entry} entry */
const nameKeyOf = ({ group, rule }) => JSON.stringify([group.file, group.name, group.rules.indexOf(rule)]);

export class RuleList {
  /** @type {States} */
  states = { groups: [] };
  isStale = false;
  #input = textInput({ type: 'search', placeholder: 'Find a rule', 'aria-label': 'Find a rule' });
  #banners = h('div');
  #why = h('p', { class: 'banner error', role: 'alert', hidden: true });
  #title = h('h1', '', 'Alerts');
  #summary = h('p');
  #tools = h('div', { class: 'tools', hidden: true });
  #head = h('p', { class: 'rules-head', 'aria-hidden': 'true', hidden: true });
  #list = h('ul', { class: 'rules', 'aria-label': 'Rules' });
  #rest = h('div', 'empty');
  #main = h('main', { tabindex: -1 });
  #status = new ExploreStatus();
  /** @type {Map<string, RuleRow>} */
  #rows = new Map();
  /**
   * The rules that are open or closed by choice. They stay so when they are edited.
   * @type {Map<string, boolean>}
   */
  #chosen = new Map();
  #shown = RULES_PER_PAGE;
  #loadedAt = 0;
  #changedAt = 0;
  /** The API of rules is switched off, or a proxy keeps it back. */
  #isAbsent = false;
  #sparks;
  #refresh;

  /** @param {Screen} screen */
  constructor(screen) {
    const { route, api, signal } = screen;
    this.screen = screen;
    this.api = api;
    this.range = { since: route.since ?? HOUR, from: route.from, to: route.to };
    /** The sentence with which the dialog of a new rule has led here. */
    this.arrival = /** @type {string | undefined} */ (history.state?.context);
    this.#sparks = new Sparks(api, this.range, signal);
    this.#refresh = repeat(signal, (isCurrent) => this.#load(isCurrent));
    if (this.arrival) this.#changedAt = now();
    history.replaceState({ ...history.state, context: undefined }, '');

    const home = hrefOf({ terms: null, ...lastRange(undefined) });
    this.chartHref = hrefOf({ terms: [minimumLevel(ERROR)], view: 'chart', ...lastRange(HOUR) });
    const step = (/** @type {number} */ by) => moveFocus(this.#list, '[data-stop]', by);
    const commands = withCommonCommands(
      {
        search: { name: 'Find a rule', keys: ['/'], run: () => this.#input.focus() },
        down: { name: 'Next rule', keys: ['j', '↓'], run: () => step(1) },
        up: { name: 'Previous rule', keys: ['k', '↑'], run: () => step(-1) },
        create: { name: 'New alert from a chart', keys: ['n'], run: () => visit(this.chartHref) },
        receivers: { name: 'Receivers', run: /** @returns {unknown} */ () => openReceivers(this.states) },
        overview: { name: 'All services', keys: ['q', 'Esc'], run: () => visit(home) },
      },
      api,
      this.range,
    );
    bindKeys(Object.values(commands), signal);
    accessEvents.addEventListener('resume', this.#refresh, { signal });
    settingsEvents.addEventListener('change', () => this.#draw(), { signal });

    this.#input.value = route.rule ?? '';
    this.#input.addEventListener('input', () => this.#find(this.#input.value));
    this.#input.addEventListener('keydown', ({ key }) => {
      if (key === 'Escape') this.#find('');
      if (key === 'Escape' || key === 'Enter') this.#main.focus();
    });
    const toolbar = h(
      'header',
      'toolbar',
      h('a', { class: 'button', href: home, 'aria-label': 'All services' }, icon('back')),
      h('b', '', 'Alerts'),
      h('div', { class: 'query', role: 'search' }, icon('search'), this.#input),
      tools(
        screen,
        button('button', commands.range.run, rangeName(this.range), icon('down')),
        access.button,
        button({ class: 'button', 'aria-label': 'Shortcuts' }, commands.help.run, '?'),
      ),
    );
    this.#tools.append(
      button('button', commands.receivers.run, 'Receivers'),
      h('a', { class: 'button edged', href: this.chartHref }, icon('plus'), 'New alert rule'),
    );
    const lead = h('header', 'lead', this.#title, this.#tools, this.#summary);
    this.#main.append(this.#why, access.banner, this.#banners, lead, this.#head, this.#list, this.#rest);
    this.#status.drawState({ style: '', title: 'Loading …' });
    this.element = h('div', 'screen rule-list', toolbar, this.#main, this.#status.element);
    screen.alerts.setTitle('alerts');
  }

  start() {
    this.#main.focus({ preventScroll: true });
    this.#refresh();
  }

  /** @param {string} text */
  onChange = (text) => {
    this.#why.hidden = true;
    this.#status.say(text);
    this.#changedAt = now();
    this.arrival = undefined;
    this.#refresh();
  };

  /** @param {string} text */
  onFailure = (text) => {
    setText(this.#why, text);
    this.#why.hidden = false;
    this.#why.scrollIntoView({ block: 'nearest' });
  };

  /**
   * @param {Entry} entry
   * @param {boolean} isOpen
   */
  noteOpen(entry, isOpen) {
    this.#chosen.set(nameKeyOf(entry), isOpen);
  }

  /** @param {string} text */
  #find(text) {
    this.#input.value = text;
    this.#shown = RULES_PER_PAGE;
    this.arrival = undefined;
    history.replaceState(history.state, '', hrefOf({ rule: text.trim() }));
    this.#draw();
  }

  /**
   * Returns the time until the next load.
   * @param {() => boolean} isCurrent
   */
  async #load(isCurrent) {
    try {
      const states = await loadStates(this.api).catch((error) => {
        this.#isAbsent = error instanceof ApiError && error.status === 404;
        return this.#isAbsent ? { groups: [] } : Promise.reject(error);
      });
      if (!isCurrent()) return 0;

      this.states = states;
      this.isStale = false;
      this.#loadedAt = now();
      this.#status.drawState({ style: 'live', title: 'Live' });
    } catch (error) {
      if (!isCurrent()) return 0;

      const failure = failureOf(error);
      this.isStale = true;
      this.#status.drawState(failedState(failure, this.#refresh));
      this.#draw();
      // The server blocks an address that keeps sending a bad credential.
      return failure.kind === 'signed-out' ? 6 * INTERVAL : INTERVAL;
    }

    const rules = this.#draw();
    const usual = now() - this.#changedAt < AFTER_CHANGE.length ? AFTER_CHANGE.interval : INTERVAL;
    return Math.max(usual, rules * INTERVAL_PER_RULE * (usual / INTERVAL));
  }

  /** Returns the number of rules. */
  #draw() {
    if (!this.#loadedAt) {
      if (this.isStale) setText(this.#title, 'Alert states are unavailable');
      return 0;
    }

    const entries = entriesOf(this.states, this.isStale);
    const text = this.#input.value.trim();
    const words = text.toLowerCase().split(/\s+/);
    const matching = text ? entries.filter((entry) => matches(entry, words)) : entries;
    const named = matching.filter(({ rule }) => rule.name === text);
    const found = named.length ? [...named, ...matching.filter((entry) => !named.includes(entry))] : matching;

    const [first] = found;
    const opened = named.length ? named[0] : first?.verdict === 'firing' && !this.#chosen.size && first;
    if (opened && !this.#chosen.has(nameKeyOf(opened))) this.noteOpen(opened, true);

    this.#drawRows(found.slice(0, this.#shown));
    this.#drawLead(entries);
    this.#drawBanners(named.length > 0);
    redraw(this.#rest, ...this.#explainRest(entries.length, found.length, text));
    this.#status.drawFigures([
      { name: 'rules', text: number(entries.length) },
      { name: 'updated', text: moment(this.#loadedAt) },
    ]);
    return entries.length;
  }

  /** @param {Entry[]} entries */
  #drawRows(entries) {
    const old = this.#rows;
    const focused = document.activeElement;
    this.#rows = new Map();
    const elements = entries.map((entry) => {
      const row = old.get(entry.key) ?? new RuleRow(this, entry);
      this.#rows.set(entry.key, row);
      return row.draw(entry, this.#chosen.get(nameKeyOf(entry)) ?? false);
    });
    arrange(this.#list, elements);
    // A row that moves loses the focus.
    if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
    this.#sparks.watch([...this.#rows.values()].map((row) => row.spark));

    const end = this.range.to ?? now();
    const times = [moment(startOf(this.range), end, 5), 'dashed: threshold', moment(end, now(), 5)];
    const span = h('span', 'span', ...times.map((time) => h('span', '', time)));
    redraw(this.#head, h('span', '', 'state'), h('span', '', 'rule'), h('span', '', 'now'), span);
    this.#head.hidden = !entries.length;
    this.#list.hidden = !entries.length;
  }

  /** @param {Entry[]} entries */
  #drawLead(entries) {
    /** @param {Verdict[]} verdicts */
    const count = (...verdicts) => entries.filter(({ verdict }) => verdicts.includes(verdict)).length;
    const firing = count('firing');
    const pending = count('pending');
    const unsure = count('failing', 'unknown');

    let title = `${counted(firing, 'rule')} ${firing === 1 ? 'is' : 'are'} firing`;
    if (!firing) title = unsure ? 'No rule is known to be firing' : 'No rule is firing';
    if (!entries.length) title = 'No rules yet';
    if (this.isStale) title = `Alert states as of ${moment(this.#loadedAt)}`;
    setText(this.#title, title);
    this.screen.alerts.setTitle(firing && !this.isStale ? title : 'alerts');
    this.#tools.hidden = false;

    const about = pending > 0 && `${number(pending)}${firing ? ' more' : ''} ${pending === 1 ? 'is' : 'are'} pending`;
    const doubt = unsure > 0 && [h('b', '', `${number(unsure)} failing`), ' or unknown'];
    redraw(this.#summary, about, about && doubt && ', and ', ...(doubt || []));
  }

  /** @param {boolean} hasArrived the rule that has just been made is listed */
  #drawBanners(hasArrived) {
    const { problems = [], receivers, groups } = this.states;
    const more = problems.length - MAX_PROBLEMS;
    const hasAlerts = groups.some(({ rules }) => rules.some((rule) => rule.type === 'alerting'));
    const isUntold = hasAlerts && receivers?.length === 0 && !problems.some((problem) => /receiver/.test(problem));
    const addOne = button('', () => openReceivers(this.states), 'Add one');
    redraw(
      this.#banners,
      this.screen.problem && h('p', 'banner', this.screen.problem),
      this.arrival && h('p', 'banner', this.arrival, !hasArrived && ' It appears here when the server has loaded it.'),
      ...problems.slice(0, MAX_PROBLEMS).map((problem) => h('p', 'banner warn', h('b', '', 'Problem: '), problem)),
      more > 0 && h('p', 'banner warn', `The server’s log has ${counted(more, 'more problem')}.`),
      isUntold && h('p', 'banner warn', 'The server has no receiver, so alerts show only in the web UI.', addOne),
    );
  }

  /**
   * The text below the rows.
   * @param {number} all
   * @param {number} found
   * @param {string} text
   * @returns {Child[]}
   */
  #explainRest(all, found, text) {
    if (!all) return this.arrival ? [] : this.#explainNone();

    const showMore = () => {
      this.#shown += RULES_PER_PAGE;
      this.#draw();
      this.#list.querySelectorAll('button[data-stop]')[this.#shown - RULES_PER_PAGE]?.closest('button')?.focus();
    };
    const showAll = () => {
      this.#find('');
      this.#main.focus();
    };
    return [
      !found && !this.arrival && h('p', '', `No rule has “${text}” in its name, group, query, labels or state.`),
      found > this.#shown && button('', showMore, `Show more (${number(found - this.#shown)} remaining)`),
      found < all && button('', showAll, all === 1 ? 'Show the only rule' : `Show all ${number(all)} rules`),
    ];
  }

  #explainNone() {
    if (this.#isAbsent) {
      return [h('p', '', 'The ruler API is disabled (ruler.enable_api), or a proxy does not forward /prometheus/.')];
    }
    if (this.states.writable === undefined) {
      return [h('p', '', 'This server does not run rules. They need Tailwater 0.3.0 or later.')];
    }

    const lines = h('a', { href: hrefOf({ terms: [minimumLevel(ERROR)], ...lastRange(HOUR) }) }, 'some lines');
    const chart = h('a', { href: this.chartHref }, 'a chart');
    const files = this.states.writable
      ? 'Loki rule files work unchanged:'
      : 'This server reads rules from files, or your role lacks the “rules” permission. The dialog gives you the YAML instead.';
    return [
      h('p', '', 'An alert notifies you within seconds when matching lines appear, and shows them.'),
      h('p', '', 'Open ', lines, ' or ', chart, ', set the filters, and press ', h('b', '', 'Alert on this'), '.'),
      h('p', '', files),
      this.states.writable && h('pre', '', `tailwater rules sync${serverFlags(this.api)} FILE`),
    ];
  }
}
