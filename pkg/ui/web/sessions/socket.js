// The WebSocket of a session. It continues with its resume token, and finds out why it cannot.
//
// Each attempt begins by asking for the session, because a script does not see why an upgrade was
// refused.

import { SECOND } from '../common/time.js';
import { isRunning, problemOf, sentence } from './client.js';

/** @import { Client, Filter, Problem, Session } from './client.js' */

/** @typedef {{ type: 'log', timestamp: string, level: string, source: string, message: string }} LogMessage */

/**
 * @typedef {object} Control
 * @property {'control'} type
 * @property {string} event
 * @property {string} [reason]
 * @property {number} [count]
 * @property {number} [seconds_remaining]
 * @property {Filter} [filter]
 * @property {boolean} [complete]
 * @property {string} [message]
 * @property {string} [expires_at]
 * @property {number} [viewers]
 * @property {string} [log]
 * @property {string} [member]
 */

/** @typedef {{ kind: Problem['kind'] | 'connecting' | 'open' | 'ended' | 'unknown', text: string }} SocketState */

/**
 * @typedef {object} Listener
 * @property {(session: Session) => void} onSession
 * @property {(isResumed: boolean) => void} onOpen if not, the session comes from its beginning
 * @property {(message: LogMessage | Control) => void} onMessage
 * @property {() => void} onChange
 */

const CONNECT_TIMEOUT = 10 * SECOND;
/** A connection that ends sooner does not reset the delay between attempts. */
const STABLE_TIME = 2 * SECOND;
/** Time after which the record of a session must agree with an open socket. */
const SETTLE_TIME = 8 * SECOND;
const INTERNAL_ERROR = 1011;
const BLOCKED = 'The session or the tenant has too many viewers, or a proxy does not forward WebSockets.';

export class SessionSocket {
  /** @type {SocketState} */
  state = { kind: 'connecting', text: '' };
  #token = '';
  /** @type {WebSocket | null} */
  #socket = null;
  #attempt = 0;
  #failures = 0;
  #refusedUpgrades = 0;
  #openedAt = 0;
  /** Time since which the record contradicts the open socket. */
  #doubtedAt = 0;
  /**
   * Filters without an answer, oldest first.
   * @type {Filter[]}
   */
  #asked = [];
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;

  /**
   * @param {Client} client
   * @param {string} id
   * @param {Listener} listener
   */
  constructor(client, id, listener) {
    this.client = client;
    this.id = id;
    this.listener = listener;
  }

  get isOver() {
    return this.state.kind === 'ended' || this.state.kind === 'unknown';
  }

  get isSwitching() {
    return this.#asked.length > 0;
  }

  /** Connects now, also in place of an open connection. */
  start() {
    if (this.isOver) return;
    this.#failures = 0;
    if (this.state.kind === 'open') this.#report({ kind: 'connecting', text: '' });
    this.#connect();
  }

  close() {
    this.#attempt++;
    clearTimeout(this.#timer);
    this.#socket?.close();
    this.#socket = null;
  }

  /** @param {Filter} filter */
  setFilter(filter) {
    this.#asked.push(filter);
    if (this.state.kind === 'open') this.#send(filter);
  }

  /**
   * A quiet session sends nothing, so only its record shows that a connection has died silently.
   * @param {Session} session
   */
  compare(session) {
    const time = performance.now();
    if (this.state.kind !== 'open' || (isRunning(session) && session.viewers > 0)) this.#doubtedAt = 0;
    else if (!this.#doubtedAt) this.#doubtedAt = time;
    else if (time - this.#doubtedAt > SETTLE_TIME) this.start();
  }

  /** @param {Filter} filter */
  #send(filter) {
    this.#socket?.send(JSON.stringify({ type: 'set_filter', filter }));
  }

  /** @param {SocketState} state */
  #report(state) {
    this.state = state;
    this.listener.onChange();
  }

  /** @param {'ended' | 'unknown'} kind */
  #finish(kind) {
    this.close();
    this.#asked = [];
    this.#report({ kind, text: '' });
  }

  /** @param {SocketState} state */
  #retry(state) {
    this.close();
    const isOutage = state.kind === 'connecting' || state.kind === 'lost';
    const [first, longest] = isOutage ? [50, 5 * SECOND] : [SECOND, 30 * SECOND];
    this.#timer = setTimeout(() => this.#connect(), Math.min(first * 2 ** this.#failures++, longest));
    this.#report(state);
  }

  async #connect() {
    this.close();
    const { client, id } = this;
    const { api } = client;
    const attempt = this.#attempt;
    const isCurrent = () => attempt === this.#attempt;
    this.#timer = setTimeout(() => this.#retry({ kind: 'lost', text: '' }), CONNECT_TIMEOUT);
    let [pass, ticket] = ['', ''];
    try {
      const session = await client.session(id);
      if (!isCurrent()) return;
      this.listener.onSession(session);
      if (!isRunning(session)) return this.#finish('ended');
      pass = await api.pass();
      // A proxy may add the credential to requests and not to upgrades.
      if (this.#refusedUpgrades && api.hasAccessControl) ticket = await api.ticket(pass);
    } catch (error) {
      if (!isCurrent()) return;
      const problem = problemOf(error);
      return problem.code === 'session_unknown' ? this.#finish('unknown') : this.#retry(problem);
    }
    if (!isCurrent()) return;
    const url = client.url(`stream/ws/${id}`, {
      batch: 'true',
      resume: this.#token || 'true',
      events: 'all',
      pass,
      ...(api.tenant && { tenant: api.tenant }),
    });
    const socket = new WebSocket(url.href.replace(/^http/, 'ws') + (ticket && `&${new URLSearchParams({ ticket })}`));
    this.#socket = socket;
    socket.onopen = () => isCurrent() && this.#onOpen(ticket !== '');
    socket.onmessage = ({ data }) => isCurrent() && this.#receive(JSON.parse(data));
    socket.onclose = async ({ code, reason }) => {
      if (!isCurrent()) return;
      if (this.state.kind === 'open') {
        if (performance.now() - this.#openedAt > STABLE_TIME) this.#failures = 0;
        const isError = code === INTERNAL_ERROR && reason;
        return this.#retry(isError ? { kind: 'refused', text: sentence(reason) } : { kind: 'connecting', text: '' });
      }
      // A plain request gets the same answer as the upgrade, up to the check of the handshake.
      const refusal = await client.request(url).catch((error) => error);
      if (isCurrent()) this.#retry(this.#diagnose(refusal instanceof Error ? problemOf(refusal) : null));
    };
  }

  /** @param {boolean} hasTicket */
  #onOpen(hasTicket) {
    clearTimeout(this.#timer);
    [this.#openedAt, this.#doubtedAt, this.#refusedUpgrades] = [performance.now(), 0, Number(hasTicket)];
    // The answer was lost with the connection, so the token still has the filter before it.
    this.#asked = this.#asked.slice(-1);
    for (const filter of this.#asked) this.#send(filter);
    this.listener.onOpen(this.#token !== '');
    this.#report({ kind: 'open', text: '' });
  }

  /**
   * @param {Problem | null} problem
   * @returns {SocketState}
   */
  #diagnose(problem) {
    if (problem && problem.kind !== 'refused') return problem;
    if (this.#token && problem?.text.includes('resume token')) this.#token = '';
    // One refused upgrade may be a restart, or the end of the session.
    else if (++this.#refusedUpgrades >= 3) {
      const isExplained = problem?.code && !/websocket|upgrade|^Bad Request/i.test(problem.text);
      return isExplained ? problem : { kind: 'refused', text: BLOCKED };
    }
    return { kind: 'connecting', text: '' };
  }

  /** @param {((LogMessage | Control) & { resume?: string })[]} messages */
  #receive(messages) {
    // Lines still arrive, so the connection is slow and not dead.
    this.#doubtedAt = 0;
    for (const message of messages) {
      const event = message.type === 'control' && message.event;
      if (event === 'filter_changed' || event === 'error') this.#asked.shift();
      this.listener.onMessage(message);
      this.#token = message.resume ?? this.#token;
      if (event === 'session_ended') return this.#finish('ended');
    }
  }
}
