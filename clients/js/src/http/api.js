// Requests to the server, with credentials, time limits and retries.

import {
  aborted,
  badResponse,
  hasStatus,
  isTransient,
  networkError,
  parseJson,
  refusal,
  TailwaterError,
} from '../errors.js';
import { onAbort, pauseAfter, sleep } from '../time.js';
import { Credential } from './credential.js';
import { settingsOf } from './settings.js';

/** @import { ClientOptions } from '../../index.js' */

/** @typedef {Record<string, string | number | boolean | undefined>} Parameters */

/**
 * @typedef {object} Request
 * @property {'GET' | 'POST'} method
 * @property {string} path
 * @property {Parameters} [parameters] the query string of a GET, or the form of a POST
 * @property {object} [json]
 * @property {number} [attempts] the most; further limited by `timeoutMs`
 * @property {boolean} [retriesTimeouts] repeating a slow query would only add load
 * @property {AbortSignal} [signal]
 */

const DEFAULT_ATTEMPTS = 4;

export class Api {
  #credential;
  #fetch;
  /** The server's clock minus this one, to about a second. */
  #clockOffset = 0;

  /** @param {ClientOptions} options */
  constructor(options) {
    const { token, base, tenant, timeoutMs } = settingsOf(options);
    this.#credential = new Credential(token);
    this.#fetch = options.fetch;
    this.base = base;
    this.tenant = tenant;
    this.timeoutMs = timeoutMs;
    this.WebSocket = options.WebSocket;
  }

  /** Milliseconds since 1970 by the server's clock. */
  now() {
    return Date.now() + this.#clockOffset;
  }

  /**
   * @param {string} path
   * @param {Parameters} [parameters]
   */
  url(path, parameters = {}) {
    const query = String(encode(parameters));
    return `${this.base}${path}${query && `?${query}`}`;
  }

  /**
   * @param {string | undefined} token
   * @returns {Record<string, string>}
   */
  headers(token) {
    return { ...(token && { authorization: `Bearer ${token}` }), ...(this.tenant && { 'x-scope-orgid': this.tenant }) };
  }

  /**
   * Sends a request, repeats it after errors that may pass, and returns the JSON of the answer.
   * @param {Request} request
   */
  async request(request) {
    const { attempts = DEFAULT_ATTEMPTS, retriesTimeouts, signal } = request;
    const deadline = performance.now() + this.timeoutMs;
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.withToken((token) => this.send(request, token), signal);
      } catch (error) {
        if (!(error instanceof TailwaterError) || !isTransient(error) || attempt >= attempts) throw error;
        if (error.code === 'timeout' && !retriesTimeouts) throw error;
        const pause = pauseAfter(attempt, error);
        if (attempt === 1 ? pause > this.timeoutMs : performance.now() + pause > deadline) throw error;
        await sleep(pause, signal);
      }
    }
  }

  /**
   * Runs an action with the token. After a 401, it runs once more if a function has another token.
   * @template T
   * @param {(token: string | undefined) => Promise<T>} action
   * @param {AbortSignal} [signal]
   */
  async withToken(action, signal) {
    const token = await this.#token(signal);
    try {
      return await action(token);
    } catch (error) {
      if (!hasStatus(error, 401) || !this.#credential.reject(token)) throw error;
      const next = await this.#token(signal);
      if (next === token) throw error;
      return action(next);
    }
  }

  /**
   * Sends a request once, and returns the JSON of the answer.
   * @param {Request} request
   * @param {string | undefined} token
   * @returns {Promise<any>}
   */
  async send({ method, path, parameters, json, signal }, token) {
    const url = this.url(path, method === 'GET' ? parameters : {});
    const headers = { ...this.headers(token), ...(json && { 'content-type': 'application/json' }) };
    const form = method === 'POST' && parameters ? encode(parameters) : undefined;
    const body = json ? JSON.stringify(json) : form;
    // Browsers refuse a call of `fetch` as a method of another object.
    const send = this.#fetch ?? fetch;
    const [response, text] = await this.#limited(signal, async (signal) => {
      try {
        // A redirect would turn a push into a GET, whose success means nothing.
        const response = await send(url, { method, headers, body, signal, redirect: 'manual' });
        this.#readClock(response);
        return /** @type {const} */ ([response, await response.text()]);
      } catch (error) {
        throw networkError(error, token);
      }
    });
    if (!response.ok) throw refusal(response.status, text, response.headers, token);
    const answer = text ? parseJson(text) : {};
    if (!answer) throw badResponse(`the answer of ${path} is no JSON`);
    return answer;
  }

  /** @param {AbortSignal} [signal] */
  async #token(signal) {
    try {
      return await this.#limited(signal, () => this.#credential.get());
    } catch (error) {
      if (!(error instanceof TailwaterError) || error.code !== 'timeout') throw error;
      this.#credential.abandon();
      throw new TailwaterError('the token function did not return', { code: 'token_unavailable' });
    }
  }

  /**
   * Ends an action after `timeoutMs`, or when the signal aborts.
   * @template T
   * @param {AbortSignal | undefined} signal
   * @param {(signal: AbortSignal) => Promise<T>} action
   * @returns {Promise<T>}
   */
  #limited(signal, action) {
    if (signal?.aborted) return Promise.reject(aborted());
    const controller = new AbortController();
    return new Promise((resolve, reject) => {
      const finish = () => {
        clearTimeout(timer);
        forget();
      };
      /** @param {TailwaterError} error */
      const cancel = (error) => {
        finish();
        reject(error);
        controller.abort();
      };
      const expire = () => cancel(new TailwaterError(`no answer within ${this.timeoutMs} ms`, { code: 'timeout' }));
      const timer = setTimeout(expire, this.timeoutMs);
      const forget = onAbort(signal, () => cancel(aborted()));
      action(controller.signal).then(resolve, reject).finally(finish);
    });
  }

  /** @param {Response} response */
  #readClock(response) {
    // The header has whole seconds. Pages of other origins do not see it.
    const offset = Date.parse(response.headers.get('date') ?? '') + 500 - Date.now();
    if (!Number.isNaN(offset)) this.#clockOffset = Math.abs(offset) > 2000 ? offset : 0;
  }
}

/** @param {Parameters} parameters */
function encode(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value !== undefined);
  return new URLSearchParams(given.map(([name, value]) => [name, String(value)]));
}
