// The screen Sessions: who looks at what and at which cost, and the agents that can be asked.

import { now, SECOND } from '../common/time.js';
import { access, accessEvents } from '../page/access.js';
import { bindKeys, withCommonCommands } from '../page/commands.js';
import { arrange, button, h, icon, moveFocus, setText, update } from '../page/dom.js';
import { bytes, counted, moment, number } from '../page/format.js';
import { openTenant, signIn } from '../page/pickers.js';
import { go, hrefOf } from '../page/route.js';
import { Agents } from './agents.js';
import { isRunning, problemOf } from './client.js';
import { confirmStop, openExtend, openStart } from './dialogs.js';
import { redraw, repeat, table, tools } from './parts.js';
import { countdown, filterText, oneLine, subjectOf } from './words.js';

/** @import { Context } from '../sessions.js' */
/** @import { Problem, Session } from './client.js' */

const INTERVAL = 3 * SECOND;
/** The list of 10,000 agents has megabytes, so it is loaded once a minute. */
const INTERVAL_PER_AGENT = 6;
const MAX_ROWS = 200;

class Row {
  #name = h('th', { scope: 'row' });
  #owner = h('td', 'owner');
  #reason = h('td', 'reason');
  #left = h('td', 'left number');
  #figures = ['viewers', 'lines', 'so far', 'per hour'].map((unit) => h('td', { class: 'number', 'data-unit': unit }));

  /**
   * @param {SessionList} list
   * @param {Session} session
   */
  constructor(list, session) {
    this.session = session;
    this.join = h('a', { class: 'button edged', href: hrefOf({ session: session.id }), 'data-stop': true });
    /** @param {number} seconds */
    const extend = (seconds) => list.change('extend', this.session, seconds);
    const stop = () => confirmStop(this.session, this.session.viewers, () => list.change('stop', this.session));
    this.changes = [
      button('button', (anchor) => openExtend(anchor, this.#timeLeft(), extend), 'Extend'),
      button('button', stop, 'Stop'),
    ];
    const actions = h('td', 'actions', ...this.changes, this.join);
    this.element = h('tr', '', this.#name, this.#owner, this.#reason, this.#left, ...this.#figures, actions);
  }

  #timeLeft() {
    return Date.parse(this.session.expires_at) - now();
  }

  /** @param {Session} session */
  draw(session) {
    this.session = session;
    const { status, viewers, lines, bytes: size, bytes_per_hour: hourly } = session;
    const runs = isRunning(session);
    const filter = filterText(session.filters ?? {});
    update(this.element, { class: !runs && 'ended' });
    redraw(
      this.#name,
      subjectOf(session),
      status === 'waiting' && h('p', 'warnings', 'waiting for the agent'),
      filter && h('p', 'hint', filter),
    );
    redraw(this.#owner, oneLine(session.owner ?? ''));
    redraw(this.#reason, oneLine(session.reason ?? ''));
    const figures = [
      runs && number(viewers),
      lines !== undefined && number(lines),
      size !== undefined && bytes(size),
      runs && hourly !== undefined && bytes(hourly),
    ];
    for (const [index, cell] of this.#figures.entries()) redraw(cell, figures[index]);
    update(this.#figures[0], { 'data-unit': viewers === 1 ? 'viewer' : 'viewers' });
    update(this.#figures[1], { 'data-unit': lines === 1 ? 'line' : 'lines' });
    setText(this.join, runs ? 'Join' : 'Open');
    for (const change of this.changes) change.hidden = !runs || !session.can_change;
    this.tick();
    return this.element;
  }

  tick() {
    const { status, ended_at: end } = this.session;
    const left = this.#timeLeft();
    setText(this.#left, end ? `${status} ${moment(Date.parse(end), undefined, 5)}` : countdown(left));
    update(this.#left, { 'data-unit': !end && 'left' });
    this.#left.classList.toggle('bad', !end && left <= 30 * SECOND);
  }
}

export class SessionList {
  #title = h('h1', '', 'Sessions');
  #summary = h('p', 'hint');
  #withEnded = h('input', { type: 'checkbox' });
  #body = h('tbody');
  #table = table(
    'running',
    'Sessions',
    [
      ['agent or selector', 'name'],
      ['owner', 'owner'],
      ['reason', 'reason'],
      ['time left', 'left number'],
      ['viewers', 'number'],
      ['lines', 'number'],
      ['bytes', 'number'],
      ['per hour', 'number'],
      ['actions', 'actions'],
    ],
    this.#body,
  );
  #note = h('p', 'hint note');
  #why = h('p', { class: 'why', role: 'alert' });
  #banner = h('p', { class: 'banner error', role: 'status', hidden: true });
  #controls = h('div', { class: 'tools', hidden: true });
  /** @type {Map<string, Row>} */
  #rows = new Map();
  /** @type {{ sessions?: Problem, agents?: Problem }} */
  #problems = {};
  #refreshSessions;
  #refreshAgents;

  /** @param {Context} context */
  constructor(context) {
    const { api, alerts, signal } = context;
    this.context = context;
    this.agents = new Agents(context);
    this.#refreshSessions = repeat(signal, (isCurrent) => this.#load('sessions', isCurrent));
    this.#refreshAgents = repeat(signal, (isCurrent) => this.#load('agents', isCurrent));
    const main = h('main');
    const commands = withCommonCommands(
      {
        search: { name: 'Find an agent', keys: ['/'], run: () => this.agents.input.focus() },
        down: { name: 'Next session or agent', keys: ['j', '↓'], run: () => moveFocus(main, '[data-stop]', 1) },
        up: { name: 'Previous session or agent', keys: ['k', '↑'], run: () => moveFocus(main, '[data-stop]', -1) },
        ended: { name: 'Show or hide ended sessions', keys: ['e'], run: () => this.#withEnded.click() },
        selector: { name: 'Start a session on a selector', keys: ['n'], run: () => openStart(context, {}) },
        overview: { name: 'All services', keys: ['q', 'Esc'], run: () => go({ terms: null }) },
      },
      api,
      null,
    );
    bindKeys(Object.values(commands), signal);
    this.#withEnded.addEventListener('change', this.#refreshSessions);
    accessEvents.addEventListener('resume', () => this.start(), { signal });
    const timer = setInterval(() => {
      for (const row of this.#rows.values()) row.tick();
    }, SECOND);
    signal.addEventListener('abort', () => clearInterval(timer));

    this.#controls.append(
      h('label', 'tick', this.#withEnded, 'Show ended'),
      button('button', commands.selector.run, icon('plus'), 'Start on a selector'),
    );
    const header = h('header', '', this.#title, this.#summary, this.#controls);
    const sessions = h('section', { 'aria-label': 'Sessions' }, header, this.#why, this.#table, this.#note);
    main.append(this.#banner, access.banner, sessions, this.agents.element);
    const home = h('a', { class: 'brand', href: hrefOf({ terms: null }) }, icon('mark'), 'Tailwater');
    const overview = h('a', { class: 'button', href: hrefOf({ terms: null }) }, 'Overview');
    const help = button({ class: 'button', 'aria-label': 'Shortcuts' }, commands.help.run, '?');
    const toolbar = h('header', 'toolbar', home, overview, tools(context, access.button, help));
    this.element = h('div', 'first sessions', toolbar, main);
    alerts.setTitle('sessions');
  }

  start() {
    this.#refreshSessions();
    this.#refreshAgents();
  }

  /**
   * @param {'extend' | 'stop'} action
   * @param {Session} session
   * @param {number} [seconds]
   */
  async change(action, { id }, seconds) {
    setText(this.#why, '');
    await this.context.client
      .change(action, { session_id: id, timeout_seconds: seconds })
      .catch((error) => setText(this.#why, oneLine(problemOf(error).text)));
    await this.#refreshSessions();
  }

  /**
   * Returns the time until the next load.
   * @param {'sessions' | 'agents'} part
   * @param {() => boolean} isCurrent
   */
  async #load(part, isCurrent) {
    const { client } = this.context;
    let [delay, problem] = [INTERVAL, /** @type {Problem | undefined} */ (undefined)];
    try {
      if (part === 'sessions') {
        const sessions = await client.sessions(this.#withEnded.checked);
        if (isCurrent()) this.#draw(sessions);
      } else {
        const agents = await client.agents();
        if (isCurrent()) this.agents.show(agents);
        delay = Math.max(INTERVAL, agents.length * INTERVAL_PER_AGENT);
      }
    } catch (error) {
      problem = problemOf(error);
      // The server blocks an address that keeps sending a bad credential.
      if (problem.kind !== 'lost') delay = 10 * INTERVAL;
    }
    if (isCurrent()) this.#problems[part] = problem;
    this.#drawBanner();
    return delay;
  }

  /** @param {Session[]} sessions */
  #draw(sessions) {
    const running = sessions.filter(isRunning);
    const shown = [...running, ...sessions.filter((session) => !isRunning(session))].slice(0, MAX_ROWS);
    const old = this.#rows;
    this.#rows = new Map();
    const elements = shown.map((session) => {
      const row = old.get(session.id) ?? new Row(this, session);
      this.#rows.set(session.id, row);
      return row.draw(session);
    });
    arrange(this.#body, elements);
    this.#controls.hidden = false;
    this.#table.hidden = !shown.length;
    const hasOwners = shown.some((session) => session.owner);
    this.#table.classList.toggle('no-owners', !hasOwners);
    const hourly = running.reduce((sum, session) => sum + (session.bytes_per_hour ?? 0), 0);
    setText(this.#summary, running.length ? `${number(running.length)} running, ${bytes(hourly)} per hour` : '');
    const none = `No session is running${this.#withEnded.checked ? ', and none has ended in the last hour' : ''}.`;
    const more = sessions.length - shown.length;
    redraw(
      this.#note,
      more > 0 && `${counted(more, 'older session')} not listed.`,
      !shown.length && `${none} A session streams an agent’s logs for a limited time, then ends automatically.`,
    );
  }

  #drawBanner() {
    const problem = this.#problems.sessions ?? this.#problems.agents;
    this.#banner.hidden = !problem;
    redraw(
      this.#banner,
      problem && oneLine(problem.text),
      problem?.kind === 'lost' && ' Retrying; the data may be stale.',
      problem?.kind === 'signed-out' && button('', signIn, 'Sign in'),
      problem?.kind === 'no-tenant' && button('', openTenant, 'Choose a tenant'),
    );
  }
}
