// The table of agents. There may be 10,000, so it has the first rows of what a search finds.

import { ERROR, rankOf, WARN } from '../common/levels.js';
import { access } from '../page/access.js';
import { arrange, button, form, h, icon, setText, textInput, update } from '../page/dom.js';
import { bytes, counted, moment, number, rate } from '../page/format.js';
import { sourceStyle } from '../page/line-view.js';
import { serverFlags } from '../page/server-flags.js';
import { openStart } from './dialogs.js';
import { redraw, table } from './parts.js';
import { oneLine } from './words.js';

/** @import { Context } from '../sessions.js' */
/** @import { Agent } from './client.js' */

/**
 * Rates are per second.
 * @typedef {{ name: string, lines: number, errors: number, warnings: number, bytes: number }} Source
 */
/** @typedef {{ agent: Agent, sources: Source[], errors: number, words: string }} Entry */

const MAX_ROWS = 50;
const MAX_SOURCES = 4;

const byName = new Intl.Collator('en', { numeric: true }).compare;

/**
 * @param {Agent} agent
 * @returns {Entry}
 */
function entryOf(agent) {
  const sources = (agent.rates ?? []).map(({ source, lines_per_second: levels, bytes_per_second: size }) => {
    /** @param {(rank: number) => boolean} counts */
    const sum = (counts) =>
      Object.entries(levels).reduce((n, [level, own]) => n + (counts(rankOf(level)) ? own : 0), 0);
    const [errors, warnings] = [sum((rank) => rank <= ERROR), sum((rank) => rank === WARN)];
    return { name: source, lines: sum(() => true), errors, warnings, bytes: size };
  });
  sources.sort((a, b) => b.errors - a.errors || b.lines - a.lines);
  const words = [
    agent.name,
    agent.id,
    agent.status,
    agent.on_demand ? 'on demand' : 'always',
    ...Object.entries(agent.labels ?? {}).map((pair) => pair.join('=')),
    ...sources.map(({ name }) => name),
  ];
  const errors = agent.status === 'online' ? sources.reduce((sum, source) => sum + source.errors, 0) : 0;
  return { agent, sources, errors, words: words.join(' ').toLowerCase() };
}

/** @param {Source} source */
const sourceItem = ({ name, lines, errors, warnings, bytes: size }) =>
  h(
    'li',
    '',
    h('i', { class: sourceStyle(name), title: oneLine(name) }, oneLine(name)),
    h('span', '', `${rate(lines)} lines/s`),
    h('span', 'hint', `${bytes(size)}/s`),
    errors > 0 && h('span', 'bad', `${rate(errors * 60)} errors/min`),
    warnings > 0 && h('span', 'warnings', `${rate(warnings * 60)} warnings/min`),
  );

class Row {
  #name = h('th', { scope: 'row' });
  #status = h('td', 'presence');
  #mode = h('td', 'mode');
  #rates = h('td', 'rates');

  /**
   * @param {Context} context
   * @param {Entry} entry
   */
  constructor(context, entry) {
    this.context = context;
    this.entry = entry;
    this.start = button({ class: 'button edged', 'data-stop': true }, () => this.openStart(), 'Start session');
    const actions = h('td', 'actions', this.start);
    this.element = h('tr', '', this.#name, this.#status, this.#mode, this.#rates, actions);
  }

  openStart() {
    const { agent, sources } = this.entry;
    const isOffline = agent.status !== 'online';
    openStart(this.context, { agent: { ...agent, isOffline, sources: sources.map(({ name }) => name) } });
  }

  /**
   * @param {Entry} entry
   * @param {boolean} isAmbiguous another agent has this name
   */
  draw(entry, isAmbiguous) {
    this.entry = entry;
    const { agent, sources, errors } = entry;
    const isOnline = agent.status === 'online';
    update(this.element, { class: errors > 0 ? 'error' : agent.status });
    update(this.#name, { title: agent.id });
    update(this.start, { title: `Start a session on ${oneLine(agent.name)}` });
    redraw(this.#name, oneLine(agent.name), isAmbiguous && h('p', 'hint', agent.id));
    const since = moment(Date.parse(agent.last_seen), undefined, 5);
    update(this.#status, { class: `presence ${agent.status}` });
    setText(this.#status, isOnline ? 'online' : `offline since ${since}`);
    setText(this.#mode, agent.on_demand ? 'on demand' : 'always');
    const shown = isOnline ? sources.slice(0, MAX_SOURCES) : [];
    const more = isOnline ? sources.length - shown.length : 0;
    redraw(
      this.#rates,
      shown.length > 0 && h('ul', '', ...shown.map(sourceItem)),
      more > 0 && h('p', 'hint', `and ${counted(more, 'more source')}`),
      isOnline && !!agent.queue_bytes && h('p', 'hint', `${bytes(agent.queue_bytes)} queued`),
      isOnline && !!agent.drops_per_second && h('p', 'bad', `drops ${rate(agent.drops_per_second)} lines/s`),
      isOnline && !sources.length && h('p', 'hint', 'No counts yet. Agents report them every few minutes.'),
    );
    return this.element;
  }
}

export class Agents {
  input = textInput({ type: 'search', placeholder: 'Name, label or source', 'aria-label': 'Find an agent' });
  #summary = h('p', 'hint');
  #body = h('tbody');
  #table = table(
    'agents',
    'Agents',
    [
      ['agent', 'name'],
      ['status', 'presence'],
      ['sends', 'mode'],
      ['sources', 'rates'],
      ['actions', 'actions'],
    ],
    this.#body,
  );
  #note = h('p', { class: 'hint note', role: 'status' });
  #empty = h('div', { class: 'empty', hidden: true });
  /** @type {Entry[]} */
  #entries = [];
  /** @type {Set<string>} */
  #repeatedNames = new Set();
  /** @type {Map<string, Row>} */
  #rows = new Map();

  /** @param {Context} context */
  constructor(context) {
    this.context = context;
    const startFirst = () => this.input.value.trim() && [...this.#rows.values()][0]?.openStart();
    this.search = form(startFirst, icon('search'), this.input, h('kbd', 'optional', '/'));
    update(this.search, { class: 'query', hidden: true });
    this.input.addEventListener('input', () => this.#draw());
    this.input.addEventListener('keydown', (event) => {
      if (event.key === 'Escape') this.input.blur();
      if (event.key === 'ArrowDown') this.#body.querySelector('button')?.focus();
    });
    const header = h('header', '', h('h2', '', 'Agents'), this.#summary, this.search);
    this.element = h('section', { 'aria-label': 'Agents', hidden: true }, header, this.#table, this.#note, this.#empty);
  }

  /** @param {Agent[]} agents */
  show(agents) {
    /** @param {Entry} entry */
    const rank = ({ agent, errors }) => (errors > 0 ? 0 : agent.status === 'online' ? 1 : 2);
    this.#entries = agents.map(entryOf);
    this.#entries.sort((a, b) => rank(a) - rank(b) || b.errors - a.errors || byName(a.agent.name, b.agent.name));
    const names = new Set();
    this.#repeatedNames.clear();
    for (const { name } of agents) (names.has(name) ? this.#repeatedNames : names).add(name);
    const counts = [0, 0, 0];
    for (const entry of this.#entries) counts[rank(entry)]++;
    const [failing, quiet, offline] = counts;
    redraw(
      this.#summary,
      agents.length > 0 && `${number(failing + quiet)} online`,
      offline > 0 && `, ${number(offline)} offline`,
      failing > 0 && ', ',
      failing > 0 && h('b', 'bad', `${number(failing)} with errors`),
    );
    this.element.hidden = false;
    this.search.hidden = !agents.length;
    this.#empty.hidden = agents.length > 0;
    if (!agents.length) this.#explain();
    this.#draw();
  }

  #explain() {
    const { api } = this.context;
    redraw(
      this.#empty,
      h('h3', '', access.control?.limits ? 'No agents are visible to your role' : 'No agent has connected yet'),
      h('p', '', 'An on-demand agent sends only counts until somebody starts a session. Run it where the logs are:'),
      h('pre', '', `tailwater agent --on-demand${serverFlags(api)} '/var/log/*.log'`),
      api.hasAccessControl &&
        h('p', '', 'It needs a token: ', h('code', '', 'tailwater token create NAME --role agent')),
    );
  }

  #draw() {
    const text = this.input.value.trim().toLowerCase();
    const words = text.split(/\s+/);
    const found = this.#entries.filter((entry) => words.every((word) => entry.words.includes(word)));
    // Enter takes the first row, and edge-1 must not lose that place to edge-10.
    const exact = found.findIndex(({ agent }) => agent.name.toLowerCase() === text);
    if (exact > 0) found.unshift(...found.splice(exact, 1));
    const old = this.#rows;
    this.#rows = new Map();
    const elements = found.slice(0, MAX_ROWS).map((entry) => {
      const row = old.get(entry.agent.id) ?? new Row(this.context, entry);
      this.#rows.set(entry.agent.id, row);
      return row.draw(entry, this.#repeatedNames.has(entry.agent.name));
    });
    arrange(this.#body, elements);
    this.#table.hidden = !found.length;
    const more = found.length - elements.length;
    const none = this.#entries.length && !found.length ? 'No matching agents.' : '';
    setText(this.#note, more ? `${counted(more, 'more agent')}. Type to filter the list.` : none);
  }
}
