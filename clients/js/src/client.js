// The entry point of the library. Each method hands over to the module that does the work.

import { Api } from './http/api.js';
import { Stream } from './live/stream.js';
import { Tail } from './live/tail.js';
import { expectLines, takeMark } from './marks.js';
import { push, toValue } from './push.js';
import { Pusher } from './pusher.js';
import { queryLabels, queryLines, queryMetrics } from './query.js';
import { findRunningSession, listAgents, listSessions, startSession, stopSession } from './sessions.js';

/** @import * as types from '../index.js' */

/** @implements {types.TailwaterClient} */
export class TailwaterClient {
  #api;

  /** @param {types.ClientOptions} [options] */
  constructor(options = {}) {
    this.#api = new Api(options);
  }

  /** @param {types.StreamOptions} options */
  async startStream(options) {
    const session = await startSession(this.#api, options);
    try {
      return await Stream.open(this.#api, session, options.signal);
    } catch (error) {
      // The caller gets no stream, and so could not stop the session.
      await stopSession(this.#api, session.id, 1).catch(() => {});
      throw error;
    }
  }

  /** @param {string} sessionId */
  async joinStream(sessionId) {
    return Stream.open(this.#api, await findRunningSession(this.#api, sessionId));
  }

  sessions() {
    return listSessions(this.#api);
  }

  agents() {
    return listAgents(this.#api);
  }

  /**
   * @param {string} query
   * @param {types.TailOptions} [options]
   */
  tail(query, options = {}) {
    return new Tail(this.#api, query, options);
  }

  /**
   * @param {string} query
   * @param {types.QueryOptions} [options]
   */
  query(query, options = {}) {
    return { [Symbol.asyncIterator]: () => queryLines(this.#api, query, options) };
  }

  /**
   * @param {string} query
   * @param {types.QueryOptions & { step?: number }} [options]
   */
  metrics(query, options = {}) {
    return queryMetrics(this.#api, query, options);
  }

  /** @param {types.QueryOptions} [options] */
  labels(options = {}) {
    return queryLabels(this.#api, 'labels', options);
  }

  /**
   * @param {string} name
   * @param {types.QueryOptions} [options]
   */
  labelValues(name, options = {}) {
    return queryLabels(this.#api, `label/${encodeURIComponent(name)}/values`, options);
  }

  /** @param {{ signal?: AbortSignal }} [options] */
  mark({ signal } = {}) {
    return takeMark(this.#api, { signal });
  }

  /**
   * @param {string} query
   * @param {types.ExpectOptions} [options]
   */
  expect(query, options = {}) {
    return expectLines(this.#api, query, options);
  }

  /**
   * @param {Record<string, string>} labels
   * @param {(types.Entry | string)[]} entries
   */
  async push(labels, entries) {
    if (entries.length) await push(this.#api, labels, entries.map(toValue));
  }

  /**
   * @param {Record<string, string>} labels
   * @param {types.PusherOptions} [options]
   */
  pusher(labels, options = {}) {
    return new Pusher(this.#api, labels, options);
  }
}
