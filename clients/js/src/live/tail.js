// A tail of a log query, over Loki's WebSocket with Tailwater's extensions.

import { badRequest, refusal, TailwaterError } from '../errors.js';
import { toLines } from '../query.js';
import { toIso, toNanos, toParameter } from '../time.js';
import { Feed } from './feed.js';

/** @import * as types from '../../index.js' */
/** @import { Api } from '../http/api.js' */
/** @import { ApiStream } from '../query.js' */
/** @import { Closure } from '../socket/socket.js' */

/**
 * @typedef {object} Frame
 * @property {ApiStream[]} [streams]
 * @property {{ labels: Record<string, string>, timestamp: string }[]} [dropped_entries]
 * @property {string} [resume]
 * @property {string} [query] the answer to `set_query`
 * @property {string} [error] the other answer
 */

/** @typedef {{ query: string, token?: string }} Position A token is valid only with its query. */

/** @implements {types.Tail} */
export class Tail {
  #api;
  /** @type {Feed<types.Line>} */
  #feed;
  #history;
  /** @type {Position} After the last frame that has arrived. */
  #received;
  /** @type {Position} After the last frame that the program has got. */
  #handed;
  /** @type {bigint | undefined} Time of the newest line. */
  #reached;
  /** @type {bigint | undefined} */
  #firstOpenedAt;

  /**
   * @param {Api} api
   * @param {string} query
   * @param {types.TailOptions} options
   */
  constructor(api, query, { start, limit, delayFor, resume, signal }) {
    this.#api = api;
    this.#history = { start: toParameter(start), limit, delay_for: delayFor };
    this.#received = this.#handed = { query, token: resume || undefined };
    this.#feed = new Feed(api, {
      target: () => this.#target(),
      onOpen: () => {
        this.#firstOpenedAt ??= this.#now();
      },
      onMessage: (frame) => this.#receive(frame),
      onClose: complaintOf,
      onFailure: (error) => this.#restartsAfter(error),
      expectsMessages: () => true,
      timeLeft: () => Infinity,
    });
    this.#feed.start(signal);
  }

  get resumeToken() {
    return this.#handed.token;
  }

  get query() {
    return this.#handed.query;
  }

  /** @param {string} query */
  async setQuery(query) {
    // The server ignores a message that it cannot read, so no answer would come.
    if (typeof query !== 'string') throw badRequest('a query must be a text');
    await this.#feed.change({ type: 'set_query', query });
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

  #target() {
    const { query, token } = this.#received;
    // The ledger gives a quiet tail its first token. Heartbeats stand for pings in browsers.
    const extensions = { resume: token ?? true, ledger: true, heartbeat: 1, set_query: true };
    return { path: '/loki/api/v1/tail', parameters: { query, ...this.#history, ...extensions } };
  }

  /** @param {Frame} frame */
  #receive({ streams = [], dropped_entries: dropped, resume, query, error }) {
    const feed = this.#feed;
    for (const { labels, timestamp } of dropped ?? []) {
      this.#addMissing(labels.reason ?? 'dropped', BigInt(timestamp), Number(labels.dropped_lines));
    }
    for (const line of toLines(streams)) {
      feed.addLine(line, resume !== undefined);
      if (this.#reached === undefined || line.timestamp > this.#reached) this.#reached = line.timestamp;
    }
    if (error !== undefined) feed.answer(badRequest(error));
    if (query !== undefined) feed.addEvent('query', query);
    if (resume !== undefined || query !== undefined)
      this.#advance({ query: query ?? this.#received.query, token: resume });
    if (query !== undefined) feed.answer();
  }

  /** @param {Position} position */
  #advance(position) {
    this.#received = position;
    this.#feed.repeats.cover();
    this.#feed.inbox.afterLast(() => {
      this.#handed = position;
    });
  }

  /**
   * A server without a write-ahead log does not know the tokens from before its restart.
   * @param {TailwaterError} error
   */
  #restartsAfter({ status, message }) {
    // A token that the program gave, and that never worked, is the program's mistake.
    if (status !== 400 || !message.includes('resume token') || !this.#received.token || !this.#firstOpenedAt)
      return false;
    this.#history.start = toParameter((this.#reached ?? this.#firstOpenedAt) + 1n);
    this.#addMissing('resume_refused', this.#now());
    this.#advance({ query: this.#received.query });
    this.#feed.inbox.deliver();
    return true;
  }

  /**
   * The server names no times of lost lines. They are those of the last line and of the report.
   * @param {string} reason
   * @param {bigint} to
   * @param {number} [count]
   */
  #addMissing(reason, to, count) {
    const last = this.#reached ?? this.#firstOpenedAt ?? to;
    const opened = this.#firstOpenedAt ?? last;
    // A log is given up long after its last line, while those of other logs kept coming.
    const from = reason === 'log_gone' && opened < last ? opened : last;
    this.#feed.addEvent('missing', {
      ...(count ? { count } : {}),
      from: toIso(from < to ? from : to),
      to: toIso(to),
      reason,
    });
  }

  #now() {
    return toNanos(new Date(this.#api.now()));
  }
}

/**
 * Loki's protocol refuses some tails only after the upgrade, with the status in the close reason.
 * @param {Closure} closure
 */
function complaintOf({ code, reason }) {
  if (code === 1008) {
    const cause = reason.includes('expired') ? 'token_expired' : 'token_revoked';
    return new TailwaterError(reason || 'the credential has ended', { code: cause });
  }
  if (reason === 'only log selector is supported') return refusal(400, reason);
  const [, status, text] = /^rpc error: code = Code\((\d{3})\) desc = (.*)/s.exec(reason) ?? [];
  if (!status) return undefined;
  // This limit has the status 400, although it passes.
  return refusal(text.startsWith('max concurrent tail') ? 429 : Number(status), text);
}
