// A viewer of a session.

import { aborted, isTransient, TailwaterError } from '../errors.js';
import { extendSession, findSession, isRunning, socketPath, stopSession } from '../sessions.js';
import { Feed } from './feed.js';

/** @import * as types from '../../index.js' */
/** @import { Api } from '../http/api.js' */
/** @import { Closure } from '../socket/socket.js' */

/** After `stop`, the server sends the last lines and closes the socket. */
const STOP_WAIT_MS = 5000;
/** Keeps the attempts around the end of a session apart. */
const MIN_PAUSE_MS = 250;

/** @implements {types.Stream} */
export class Stream {
  #api;
  #session;
  /** @type {Feed<types.LogMessage>} */
  #feed;
  /** @type {string | undefined} It also carries the filter. */
  #token;
  /** @type {string | undefined} Time of the last line. */
  #reached;
  /** @type {string | undefined} The reason of the end, as soon as it is known. */
  #endReason;

  /**
   * Waits for the first attempt to connect, so that a refusal reaches the caller.
   * @param {Api} api
   * @param {types.Session} session
   * @param {AbortSignal} [signal]
   */
  static async open(api, session, signal) {
    const stream = new Stream(api, session);
    stream.#feed.start(signal);
    await stream.#feed.attempted;
    const error = signal?.aborted ? aborted() : stream.#feed.inbox.takeError();
    if (error) throw error;
    return stream;
  }

  /**
   * @param {Api} api
   * @param {types.Session} session
   */
  constructor(api, session) {
    this.#api = api;
    this.#session = session;
    this.#feed = new Feed(api, {
      // Not `websocketUrl`: behind a proxy, the server may not know its own scheme and prefix.
      target: () => ({
        path: socketPath(session.id),
        parameters: { batch: true, resume: this.#token ?? true, events: 'all' },
      }),
      onOpen: this.#refreshOnReopening(),
      onMessage: (frame) => this.#receive(Array.isArray(frame) ? frame : [frame]),
      onClose: (closure) => this.#onClose(closure),
      onFailure: (error) => this.#onFailure(error),
      expectsMessages: () => this.#timeLeft() <= 0,
      timeLeft: () => Math.max(this.#timeLeft(), MIN_PAUSE_MS),
    });
  }

  get session() {
    return this.#session;
  }

  /** @param {types.Filters} filters */
  setFilter(filters) {
    return this.#feed.change({ type: 'set_filter', filter: filters ?? {} });
  }

  /** @param {number} [timeout] */
  async extend(timeout) {
    const error = this.#feed.inbox.takeError();
    if (error) throw error;
    this.#update(await extendSession(this.#api, this.#session.id, timeout));
    return this.#session;
  }

  async stop() {
    try {
      if (this.#endReason) return;
      this.#update(await stopSession(this.#api, this.#session.id));
      this.#endReason ??= reasonOf(this.#session);
      await this.#feed.finish(this.#endReason, STOP_WAIT_MS);
    } catch (error) {
      throw this.#feed.inbox.takeError() ?? error;
    }
    // The session is stopped first: a program that stops in `finally` must not leave it running.
    const error = this.#feed.inbox.takeError();
    if (error) throw error;
  }

  close() {
    this.#feed.close();
  }

  /**
   * @param {string} event
   * @param {Function} listener
   */
  on(event, listener) {
    this.#feed.on(event, listener);
    return this;
  }

  /**
   * @param {string} event
   * @param {Function} listener
   */
  off(event, listener) {
    this.#feed.inbox.events.remove(event, listener);
    return this;
  }

  [Symbol.asyncIterator]() {
    return this.#feed.iterate();
  }

  /** @param {any[]} messages */
  #receive(messages) {
    const lastToken = messages.findLastIndex((message) => message.resume);
    for (const [index, { resume, ...message }] of messages.entries()) {
      if (message.type === 'log') {
        this.#feed.addLine(message, index <= lastToken);
        this.#reached = message.timestamp;
      } else if (message.type === 'control') this.#control(message);
      if (resume) this.#advance(resume);
    }
  }

  /** @param {string | undefined} token */
  #advance(token) {
    if (!token) return;
    this.#token = token;
    this.#feed.repeats.cover();
  }

  /** @param {any} message */
  #control({ event, ...fields }) {
    const feed = this.#feed;
    switch (event) {
      case 'session_ending':
        // A warning must not wait behind lines.
        return feed.inbox.events.emit('ending', fields.seconds_remaining);
      case 'session_extended':
        feed.inbox.events.forget('ending');
        return this.#update({ ...this.#session, expiresAt: new Date(fields.expires_at) });
      case 'agent_online':
        return this.#update({ ...this.#session, status: 'active' });
      case 'lines_missing': {
        const { count, from, to, reason } = fields;
        return feed.addEvent('missing', { ...(count !== undefined && { count }), from, to, reason });
      }
      case 'filter_changed':
        this.#advance(fields.position);
        if (fields.complete === false) this.#addMissing('filter_incomplete');
        feed.addEvent('filter', fields.filter);
        return feed.answer();
      case 'error':
        return feed.answer(new TailwaterError(fields.message, { code: fields.code }));
      case 'session_ended':
        return this.#end(fields.reason);
    }
  }

  /** @param {Closure} closure */
  #onClose({ code, reason }) {
    if (code === 1008) this.#end('revoked');
    // A proxy may close with 1000 too.
    else if (code === 1000 && (reason === 'timeout' || reason === 'stopped')) this.#end(reason);
    return undefined;
  }

  /** @param {TailwaterError} error */
  async #onFailure(error) {
    if (this.#endReason) this.#end(this.#endReason);
    else if (error.status === 410) {
      await this.#refresh();
      this.#endUnseen(isRunning(this.#session) && this.#timeLeft() > 0 ? 'stopped' : reasonOf(this.#session));
    } else if (isTransient(error) && this.#timeLeft() <= 0) {
      // Somebody may have extended it meanwhile.
      await this.#refresh();
      if (!isRunning(this.#session) || this.#timeLeft() <= 0) this.#endUnseen(reasonOf(this.#session));
    }
    return false;
  }

  /** The server does not repeat the events that came while no socket was open. */
  #refreshOnReopening() {
    let sockets = 0;
    return () => {
      if (sockets++) this.#refresh();
    };
  }

  async #refresh() {
    const before = this.#session;
    const session = await findSession(this.#api, before.id, { attempts: 1 }).catch(() => undefined);
    // An event that came meanwhile is newer.
    if (session && before === this.#session) this.#update(session);
  }

  /**
   * Ends a session whose end came while no socket was open. Its last lines cannot be asked for.
   * @param {string} reason
   */
  #endUnseen(reason) {
    if (this.#feed.isOver) return;
    if (!this.#endReason) this.#addMissing('session_ended');
    this.#end(reason);
  }

  /** @param {string} reason */
  #end(reason) {
    this.#endReason = reason;
    this.#update({ ...this.#session, status: reason === 'timeout' ? 'expired' : reason });
    this.#feed.end(reason);
  }

  /** @param {types.Session} session */
  #update(session) {
    if (isRunning(this.#session) || !isRunning(session)) this.#session = session;
  }

  /** @param {string} reason */
  #addMissing(reason) {
    const from = this.#reached ?? this.#session.startedAt.toISOString();
    this.#feed.addEvent('missing', { from, to: new Date(this.#api.now()).toISOString(), reason });
  }

  #timeLeft() {
    return this.#session.expiresAt.getTime() - this.#api.now();
  }
}

/** @param {types.Session} session */
const reasonOf = ({ status }) => (status === 'stopped' || status === 'revoked' ? status : 'timeout');
